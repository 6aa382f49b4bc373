"""`comitia explore`: shows a protocol, a specification or a trace on an interactive web page."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from comitia.cli.support.object_loader import protocol_named, with_refinement
from comitia.cli.support.specification_options import (
    load_specification,
    specification_options,
    specification_settings,
)
from comitia.cli.support.web_pages import browser_option, port_option, serve
from comitia.text_files import TextError, lines_in, text_in

if TYPE_CHECKING:
    from starlette.applications import Starlette

    from comitia.tla.step_navigation import SavedBehaviour

DEFAULT_PORT = 8137
"""A fixed port, so that saved links keep working."""


@click.command()
@click.argument("what", metavar="[PROTOCOL | FILE]", default="raft")
@port_option(DEFAULT_PORT)
@click.option(
    "--seed",
    type=click.IntRange(0),
    default=1,
    show_default=True,
    help="The seed of the simulated run.",
)
@click.option(
    "--refines",
    is_flag=False,
    flag_value="",
    metavar="[FILE]",
    help="Show the state of this TLA+ specification beside that of PROTOCOL, and stop at a step "
    "that it does not allow.  [default: the one that comes with PROTOCOL]",
)
@specification_options
@browser_option
def command(
    what: str,
    port: int | None,
    seed: int,
    refines: str | None,
    config: str | None,
    constants: tuple[str, ...],
    invariants: tuple[str, ...],
    properties: tuple[str, ...],
    no_browser: bool,
) -> None:
    """Run and break a protocol in your browser, step by step.

    PROTOCOL is a built-in protocol, or MODULE:NAME for your own.  FILE is a TLA+ specification, or
    a trace that `comitia sim` or `comitia check` has written.

    Example: comitia explore raft
    """
    if refines is not None and (what.endswith(".tla") or _is_file(what)):
        raise click.UsageError(f"--refines wants a protocol, and {what} is a file")
    if refines and not refines.endswith(".tla"):
        raise click.UsageError(f"write the protocol first: comitia explore {refines} --refines")
    if what.endswith(".tla"):
        wanted = specification_settings(what, config, constants, invariants, properties)
        app = _specification_app(wanted)
    else:
        if config or constants or invariants or properties:
            raise click.UsageError(f"{what} is not a TLA+ specification that could be configured")
        app = _counterexample_app(what) or _protocol_app(what, seed, refines)
    serve(app, f"{what} is at", port, DEFAULT_PORT, not no_browser)


def _specification_app(wanted: SavedBehaviour) -> Starlette:
    from comitia.explorer.specification_page import SpecificationPage

    return SpecificationPage(wanted, load_specification(wanted)).app()


def _counterexample_app(what: str) -> Starlette | None:
    """Return the app for the file `what` if it is a counterexample of a TLA+ specification."""
    from comitia.tla import SpecError
    from comitia.tla.step_navigation import decode_behaviour

    try:
        text = text_in(Path(what).read_bytes()).encode() if what.endswith(".json") else b""
        return _specification_app(decode_behaviour(text)) if b'"specification"' in text else None
    except OSError as error:
        raise click.ClickException(f"{what} cannot be read: {error.strerror}") from error
    except (SpecError, TextError) as error:
        raise click.ClickException(f"{what}: {error}") from error


def _protocol_app(what: str, seed: int, refines: str | None) -> Starlette:
    from comitia.explorer.page import protocols_data
    from comitia.explorer.server import Explorer

    own = None
    if _is_file(what):
        about: dict[str, Any] = _read_trace(Path(what))
    else:
        own = protocol_named(what)
        if refines is not None:
            own = with_refinement(own, refines)
        about = {**protocols_data(own), "scenario": {"protocol": own.name, "seed": seed}}
        if ":" in what:  # the module and name from which a generated test imports it
            path, _, name = what.rpartition(":")
            about["own"] = [Path(path).stem if path.endswith(".py") else path, name]
    return Explorer(about, own).app()


def _is_file(what: str) -> bool:
    return what.endswith((".jsonl", ".json")) or ("/" in what and ":" not in what)


def _read_trace(path: Path) -> dict[str, Any]:
    from comitia.explorer.page import trace_data
    from comitia.history.trace import TraceError, read_trace

    try:
        with path.open("rb") as file:
            return trace_data(*read_trace(lines_in(file)))
    except OSError as error:
        raise click.ClickException(f"{path} cannot be read: {error.strerror}") from error
    except (TraceError, TextError) as error:
        raise click.ClickException(f"{path} is not a trace: {error}") from error
