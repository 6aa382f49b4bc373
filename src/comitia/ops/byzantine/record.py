"""An owner's commands for the record of a PBFT cluster: read it, approve a change, withdraw.

They talk only to the owner's own replica, whose HTTP address is `node`.  `keys` is the directory
with that replica's private key.  All of them raise OperationError.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from pathlib import Path

import msgspec

from comitia.bft.record_report import AWAITS_CODE, Decision, RecordReport
from comitia.clients.admin import call, status_of
from comitia.clients.untrusted import printable
from comitia.kernel import NodeId
from comitia.node.admin.owner_consent import SignedDecision
from comitia.node.tls.key_exchange import read_exported
from comitia.node.tls.keyring import Keyring, KeysError, name_of, public_in
from comitia.ops.admin_requests import ChangeRejected, request_change
from comitia.ops.errors import OperationError
from comitia.protocols.pbft.record import Change, Participant

START_S, POLL_S = 10.0, 0.2
"""An adoption waits this long for the object of a cluster that has just started."""


class _Answer(msgspec.Struct):
    """The answer to `GET /record`."""

    replica: NodeId
    challenge: str
    report: RecordReport


def read_record(node: str) -> RecordReport:
    """Return the record and the open proposals."""
    return _ask(node).report


def participants_in(
    file: Path, addresses: Mapping[NodeId, str] | None = None
) -> tuple[Participant, ...]:
    """Return the participants in `file`, the output of `comitia keys export`."""
    try:
        return _participants(read_exported(file), addresses or {})
    except (KeysError, OSError) as error:
        raise OperationError(str(error)) from error


def change_for(
    node: str,
    files: Collection[Path] = (),
    addresses: Mapping[NodeId, str] | None = None,
    remove: Collection[NodeId] = (),
    code: str = "",
    dismiss: Collection[NodeId] = (),
) -> Change:
    """Return the change that adds those keys in `files` which the record lacks, and does the rest.

    An organisation exports all of its keys, also those that stay as they are.  `code` is a digest,
    or "installed" for the code with which the replica has started.
    """
    record, addresses = read_record(node).record, addresses or {}
    offered = {each for file in files for each in participants_in(file, addresses)}
    if unknown := [name_of(id) for id in addresses if id < 0 or all(id != o.id for o in offered)]:
        raise OperationError(f"no file adds a replica {unknown[0]}, so it needs no address")
    present = set() if record is None else {(each.id, each.key) for each in record.participants}
    new = [each for each in offered if (each.id, each.key) not in present]
    add = tuple(sorted(new, key=lambda each: each.id))
    if offered and not add:
        raise OperationError("the record has all of these keys already: see `comitia record show`")
    if code == "installed":
        code = _installed_code(node)
    return Change(add, tuple(sorted(set(remove))), code, tuple(sorted(set(dismiss))))


def adopt(node: str, keys: Path, code: str = "") -> RecordReport:
    """Approve the first record: the present replicas, and all clients in `members.pem`."""
    answer = _ask(node)
    if answer.report.record is not None:
        return answer.report
    keyring, replicas = _keyring(keys, answer.replica), answer.report.replicas
    if missing := [name_of(id) for id in replicas if id not in keyring.certificates]:
        raise OperationError(f"{keys} has no certificate of {', '.join(missing)}")
    certificates = {id: der for id, der in keyring.certificates.items() if id < 0 or id in replicas}
    decision = Decision(Change(_participants(certificates, {}), code=code))
    deadline_s = time.monotonic() + START_S
    while True:
        try:
            return _decide(node, keys, decision)
        except ChangeRejected as rejection:
            if AWAITS_CODE not in str(rejection) or time.monotonic() > deadline_s:
                raise
        time.sleep(POLL_S)


def approve(node: str, keys: Path, change: Change | str) -> RecordReport:
    """Approve `change`, or the open proposal of that name; return once the log has the approval."""
    if isinstance(change, str):
        report = read_record(node)
        if report.record is not None and report.record.last_change == change:
            return report
        change = _named(report, change)
    return _decide(node, keys, Decision(change))


def withdraw(node: str, keys: Path, name: str) -> RecordReport:
    """Withdraw the approval of the proposal `name`; return once the log has the withdrawal."""
    report = read_record(node)
    is_adoption = report.record is None and any(each.name == name for each in report.proposals)
    change = Change() if is_adoption else _named(report, name)
    return _decide(node, keys, Decision(change, withdraws=True))


def _installed_code(node: str) -> str:
    try:
        facts = status_of(node).facts
    except OSError as error:
        raise OperationError(f"{node}: {printable(str(error))}") from error
    if "code_installed" not in facts:
        raise OperationError(f"{node}: this replica runs no object")
    if facts["code_installed"] == facts.get("code_recorded"):
        raise OperationError(
            "the record already names the code with which your replica has started; "
            "after installing other code, restart the replica"
        )
    return facts["code_installed"]


def _named(report: RecordReport, name: str) -> Change:
    if report.record is None:
        raise OperationError("this cluster has no record yet: see `comitia record adopt --help`")
    for each in report.proposals:
        if each.change is not None and each.change.name == name:
            return each.change
    if report.record.last_change == name:
        raise OperationError("that change has taken effect")
    raise OperationError(f"no open proposal has the name {name}: see `comitia record show`")


def _participants(
    certificates: Mapping[NodeId, bytes], addresses: Mapping[NodeId, str]
) -> tuple[Participant, ...]:
    return tuple(
        Participant(id, public_in(der), der, addresses.get(id, ""))
        for id, der in sorted(certificates.items())
    )


def _decide(node: str, keys: Path, decision: Decision) -> RecordReport:
    answer = _ask(node)
    keyring = _keyring(keys, answer.replica)
    signed = SignedDecision.of(msgspec.msgpack.encode(decision), answer.challenge, keyring)
    request_change(node, "/record", msgspec.to_builtins(signed))
    return read_record(node)


def _keyring(keys: Path, replica: NodeId) -> Keyring:
    if not (keys / f"{name_of(replica)}.pem").exists():
        raise OperationError(
            f"{keys} has no private key of {name_of(replica)}: an owner decides at its own replica"
        )
    try:
        return Keyring(keys, replica)
    except KeysError as error:
        raise OperationError(str(error)) from error


def _ask(node: str) -> _Answer:
    try:
        code, answer = call("GET", node, "/record")
        if code == 200:
            return msgspec.convert(answer, _Answer)
    except (OSError, msgspec.ValidationError) as error:
        raise OperationError(f"{node}: {printable(str(error))}") from error
    reason = "its version keeps no record" if code == 404 else str(answer.get("error", code))
    raise OperationError(f"{node}: {printable(reason)}")
