"""Connects the state machines that keep files (`FileOwner`) to the host of their member."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from comitia.machines.file_owner import FileDamaged, FileError, FileOwner
from comitia.machines.multiplexer import services_of
from comitia.machines.state_machine import StateMachine
from comitia.node.application_files import ApplicationFiles, CheckInterrupted, HostControls


def _raise_damage(reason: str) -> None:
    raise FileError(reason)


class MemberFiles(NamedTuple):
    """The `FileHost` of one state machine."""

    directory: str
    fail: Callable[[BaseException], None]
    pause_delivery: Callable[[bool], None]
    request_checkpoint: Callable[[], None]
    at_work: Callable[[], None]
    report_damage: Callable[[str], None] = _raise_damage
    suggest_checkpoint: Callable[[], None] = lambda: None


def _raise(error: BaseException) -> None:
    raise error


OFFLINE = HostControls(_raise, lambda paused: None, lambda: None, lambda: None)
"""The controls for state machines that run without a member, as in the check of a backup."""


def offline_files(directory: Path | str) -> MemberFiles:
    """Return a `FileHost` for a state machine without a member; its `fail` raises the error."""
    return MemberFiles(str(directory), *OFFLINE[:4])


class MachineFiles(ApplicationFiles):
    """The files of a state machine, or of all state machines in a multiplexer."""

    def __init__(self, machine: StateMachine) -> None:
        owners = {name: m for name, m in services_of(machine).items() if isinstance(m, FileOwner)}
        self._owners = {owner.directory_name: owner for owner in owners.values()}
        self.services = {owner.directory_name: name for name, owner in owners.items()}
        assert "" not in self._owners, "a FileOwner needs a directory_name"
        self.directories = tuple(self._owners)
        self._machine = machine
        self._pausing: set[str] = set()
        self._lock = threading.Lock()

    def open(self, data: Path, controls: HostControls) -> None:
        for name, owner in self._owners.items():
            pause = partial(self._pause, controls, name)
            directory = str(data.absolute() / name)
            report = partial(self._report_damage, controls, name)
            shared = controls._replace(pause_delivery=pause)[:4]
            owner.open_files(MemberFiles(directory, *shared, report, controls.suggest_checkpoint))

    def _report_damage(self, controls: HostControls, name: str, reason: str) -> None:
        if controls.report_damage is None:
            controls.fail(FileError(reason))
        else:
            controls.report_damage(self.services[name], reason)

    def _pause(self, controls: HostControls, name: str, paused: bool) -> None:
        """Pause the delivery of the log for as long as any state machine asks for it."""
        with self._lock:
            if paused != (name in self._pausing):
                self._pausing ^= {name}
                controls.pause_delivery(bool(self._pausing))

    def close(self) -> None:
        for owner in self._owners.values():
            owner.close_files()

    @property
    def sizes(self) -> dict[str, int]:
        return {name: each.file_bytes for name, each in self._owners.items() if each.uses_files}

    @property
    def ahead(self) -> bool:
        return any(owner.files_ahead for owner in self._owners.values())

    def adopt(self) -> None:
        for owner in self._owners.values():
            owner.adopt_files()

    def checks(self) -> dict[str, Iterator[int]]:
        return {self.services[name]: _steps(self._owners[name].check_files) for name in self.sizes}

    def check_checkpoint(self, directory: Path) -> Iterator[int]:
        assert isinstance(self._machine, FileOwner)
        return _steps(partial(self._machine.check_checkpoint, str(directory)))

    def digest(self) -> Callable[[], bytes]:
        parts = [self._owners[name].file_digest() for name in sorted(self._owners)]
        return lambda: b"".join([part() for part in parts if part is not None])


def _steps(check: Callable[[], Iterator[int]]) -> Iterator[int]:
    try:
        yield from check()
    except FileDamaged:
        raise
    except (FileError, OSError) as error:
        raise CheckInterrupted(str(error)) from error
