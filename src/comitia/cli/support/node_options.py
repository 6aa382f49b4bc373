"""The options with which subcommands find running nodes, authenticate, and format their output."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from comitia.clients.admin import credentials
from comitia.node.config import ConfigError, password_in
from comitia.system.addresses import Address

F = TypeVar("F", bound=Callable[..., Any])


def address(text: str) -> str:
    """Parse HOST:PORT, or a bare port on this machine, and return it.  Raises BadParameter."""
    try:
        return str(Address.parse(text))
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


TLS_PATH = "comitia.tls"
"""The key under which the value of `--tls` is stored in click's `Context.meta`."""


def _set_tls(context: click.Context, option: click.Parameter, path: Path | None) -> None:
    credentials.tls, context.meta[TLS_PATH] = None, path
    if path is not None:
        from comitia.node.tls.certificates import CertificateError, client_context

        try:
            credentials.tls = client_context(path)
        except CertificateError as error:
            raise click.BadParameter(str(error)) from error


tls_option = click.option(
    "--tls",
    type=click.Path(path_type=Path),
    envvar="COMITIA_TLS",
    metavar="DIRECTORY",
    callback=_set_tls,
    expose_value=False,
    help="Connect with TLS: the directory with ca.crt, as `comitia tls init` creates it.",
)


def _set_password(context: click.Context, option: click.Parameter, path: Path | None) -> None:
    try:
        credentials.password = password_in(path or "", os.environ) or ""
    except ConfigError as error:
        raise click.BadParameter(str(error)) from error


def _set_user(context: click.Context, option: click.Parameter, name: str) -> None:
    credentials.user = name


password_option = click.option(
    "--password-file",
    type=click.Path(path_type=Path),
    envvar="COMITIA_PASSWORD_FILE",
    metavar="FILE",
    callback=_set_password,
    expose_value=False,
    help="The file with the password, if nodes ask for one; or set COMITIA_PASSWORD.",
)
user_option = click.option(
    "--user",
    default="default",
    envvar="COMITIA_USER",
    metavar="NAME",
    callback=_set_user,
    expose_value=False,
    help="The user name that belongs to the password.",
)


def credential_options(command: F) -> F:
    """Add the options `--tls`, `--password-file` and `--user` to a subcommand."""
    return tls_option(password_option(user_option(command)))


_node_option = click.option(
    "--node",
    "nodes",
    type=address,
    multiple=True,
    envvar="COMITIA_NODES",
    metavar="HOST:PORT",
    help="The HTTP address of any node; the others are discovered from it.  May be repeated.",
)


def node_option(command: F) -> F:
    """Add the option `--node` and the credential options to a subcommand."""
    return _node_option(credential_options(command))


output_option = click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"]),
    default="table",
    help="A table for people, or JSON for programs.",
)


def node_id(text: str) -> int:
    """Parse the name of a node, such as n4 or 4, and return its ID.  Raises BadParameter."""
    digits = text.removeprefix("n")
    if not digits.isdecimal() or int(digits) < 1:
        raise click.BadParameter(f"{text!r} is not the name of a node: n1, n2, ...")
    return int(digits)
