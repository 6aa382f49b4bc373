"""The HTTP requests of verbs to running nodes."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, TypeVar

import click

from comitia.clients.admin import call, credentials
from comitia.node.admin.status import Status
from comitia.node.config import ConfigError, password_in
from comitia.ops.cluster_status import ClusterStatus, poll_nodes
from comitia.quorums import Electorate
from comitia.system.addresses import Address

ELECTION_S, PAUSE_S = 5.0, 0.1
"""How long an election may take, and how often nodes are asked meanwhile."""
F = TypeVar("F", bound=Callable[..., Any])
DEFAULT_NODES = ("127.0.0.1:7201", "127.0.0.1:7202", "127.0.0.1:7203")


def address(text: str) -> str:
    """Return `text` if it is HOST:PORT, or a port of this machine; otherwise raise BadParameter."""
    try:
        return str(Address.parse(text))
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


TLS_PATH = "comitia.tls"
"""The key of the value of `--tls` in the `meta` of click's context."""


def _set_tls(context: click.Context, option: click.Parameter, path: Path | None) -> None:
    credentials.tls, context.meta[TLS_PATH] = None, path
    if path is not None:
        from comitia.node.tls.certificates import CertificateError, trusting

        try:
            credentials.tls = trusting(path)
        except CertificateError as error:
            raise click.BadParameter(str(error)) from error


tls_option = click.option(
    "--tls",
    type=click.Path(path_type=Path),
    envvar="COMITIA_TLS",
    metavar="FOLDER",
    callback=_set_tls,
    expose_value=False,
    help="Nodes speak TLS: the folder with ca.crt, as `comitia tls init` makes it.",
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
    help="The user whose password it is.",
)


def credential_options(command: F) -> F:
    """Declare the options with which a verb authenticates itself to nodes."""
    return tls_option(password_option(user_option(command)))


_node_option = click.option(
    "--node",
    "nodes",
    type=address,
    multiple=True,
    envvar="COMITIA_NODES",
    metavar="HOST:PORT",
    help="HTTP address of any node; the others are found from there. May be given often.",
)


def node_option(command: F) -> F:
    """Declare the options with which a verb finds the nodes, and authenticates itself."""
    return _node_option(credential_options(command))


output_option = click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"]),
    default="table",
    help="A table for people, or JSON for programs.",
)


class ClusterUnreachable(click.ClickException):
    """No node answered."""


class ChangeRejected(click.ClickException):
    """A node refused a change, which has had no effect."""


class ChangeOutcomeUnknown(click.ClickException):
    """A change may or may not still take effect."""


def cluster_status(nodes: tuple[str, ...]) -> ClusterStatus:
    """Return the statuses of all nodes, the reasons for missing ones, and the address asked for
    each.

    Raises Unreachable if no node answers.
    """
    try:
        return poll_nodes(nodes or DEFAULT_NODES)
    except ConnectionError as error:
        raise ClusterUnreachable(
            f"no node answers: {error}\nstart one with `comitia up`, or name one "
            "with --node HOST:PORT (its HTTP address)"
        ) from error


def find_leader(nodes: tuple[str, ...]) -> tuple[Status, str]:
    """Return the leader's status and address.  Raises Unreachable, ClickException."""
    chief, at = find_coordinator(nodes)
    if not chief.led:
        raise click.ClickException(f"{chief.protocol} has no leader: every member serves by itself")
    return chief, at


def find_coordinator(nodes: tuple[str, ...], leaving: int = 0) -> tuple[Status, str]:
    """Return the node to ask for changes: the leader or, without one, a member that stays when
    `leaving` goes.  Waits while an election may be under way.

    Raises Unreachable.
    """
    deadline_s = time.monotonic() + ELECTION_S
    while True:
        found, failed, where = cluster_status(nodes)
        leading = [
            status
            for id, status in found.items()
            if status.outside is None
            and (
                status.leader == id
                # Where any member accepts requests, an idle cluster keeps a dead leader.
                or ((not status.led or status.quorum) and id in status.voters and id != leaving)
            )
        ]
        if leading:
            chief = max(leading, key=lambda status: (status.epoch, status.leader == status.node))
            return chief, where[chief.node]
        if not _may_elect(found) or time.monotonic() > deadline_s:
            break
        time.sleep(PAUSE_S)
    raise ClusterUnreachable(
        f"no leader answers ({_names(found)} {'does' if len(found) == 1 else 'do'}, "
        f"{_names(failed) or 'nobody'} {'do' if len(failed) > 1 else 'does'} not); "
        "see `comitia status`"
    )


def _may_elect(found: Mapping[int, Status]) -> bool:
    """Return whether enough voters answer to elect a leader."""
    return any(
        status.led and Electorate(status.voters).is_quorum(found.keys())
        for status in found.values()
    )


def _names(ids: Iterable[int]) -> str:
    return ", ".join(f"n{id}" for id in sorted(ids))


def request_change(at: str, path: str, body: object) -> None:
    """Ask the node at `at` for a change.  Raises NotDone, OutcomeUnknown."""
    try:
        code, answer = call("POST", at, path, body)
    except OSError as error:
        raise ChangeOutcomeUnknown(
            f"{at}: {error}; outcome unknown: see `comitia status`"
        ) from error
    if code != 200:
        unknown = code == 504
        raise (ChangeOutcomeUnknown if unknown else ChangeRejected)(str(answer.get("error", code)))


def node_id(text: str) -> int:
    """Return the number of the node called `text`: n4 or 4."""
    digits = text.removeprefix("n")
    if not digits.isdecimal() or int(digits) < 1:
        raise click.BadParameter(f"{text!r} is not the name of a node: n1, n2, ...")
    return int(digits)
