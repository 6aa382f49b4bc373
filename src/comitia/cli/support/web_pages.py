"""The options and the web server of the subcommands that show a page in the browser."""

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
    "--no-browser", is_flag=True, help="Only print the address; do not open a browser."
)


def port_option(usual: int) -> Callable[[F], F]:
    """Return the option `--port`, which defaults to `usual` if that port is free."""
    return click.option(
        "--port", type=click.IntRange(1, 65535), help=f"[default: {usual} or a free one]"
    )


def serve(
    app: Starlette, label: str, port: int | None, usual: int, browser: bool, path: str = "/"
) -> None:
    """Serve `app` until Ctrl-C; print its address after `label`, and open it if `browser` is set.

    Raises ClickException if `port` is not available.
    """
    from comitia.explorer.server import listen_with_default, server

    try:
        listener = listen_with_default(port, usual)
    except OSError as error:
        raise click.ClickException(f"port {port} is not available: {error.strerror}") from error
    address = f"http://127.0.0.1:{listener.getsockname()[1]}{path}"
    click.echo(f"{label} {address}\nCtrl-C ends the page.")
    if browser:
        webbrowser.open(address)
    with contextlib.suppress(KeyboardInterrupt):
        server(app).run(sockets=[listener])
