"""The common part of verbs that show a page."""

from __future__ import annotations

import contextlib
import webbrowser
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

import click

if TYPE_CHECKING:
    from starlette.applications import Starlette

F = TypeVar("F", bound=Callable[..., None])

browser_option = click.option(
    "--no-browser", is_flag=True, help="Print the address and open nothing."
)


def port_option(usual: int) -> Callable[[F], F]:
    """Declare the option for the page's port: links keep working while the port stays the same."""
    return click.option(
        "--port", type=click.IntRange(1, 65535), help=f"[default: {usual} or a free one]"
    )


def serve(
    app: Starlette, says: str, port: int | None, usual: int, browser: bool, path: str = "/"
) -> None:
    """Print the address of the page, open it and serve it until Ctrl-C. Raises ClickException."""
    from comitia.explorer.server import listen_with_default, server

    try:
        listener = listen_with_default(port, usual)
    except OSError as error:
        raise click.ClickException(f"port {port} cannot be had: {error.strerror}") from error
    address = f"http://127.0.0.1:{listener.getsockname()[1]}{path}"
    click.echo(f"{says} {address}\nCtrl-C ends the page.")
    if browser:
        webbrowser.open(address)
    with contextlib.suppress(KeyboardInterrupt):
        server(app).run(sockets=[listener])
