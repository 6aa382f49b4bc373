"""The folder of a campaign: one driver at a time, one campaign for ever, and only whole files."""

from __future__ import annotations

import fcntl
import json
import socket
import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from types import MethodType
from typing import IO, Any

from comitia.campaigns.code_version import versions
from comitia.campaigns.errors import CampaignError
from comitia.system.fsync import sync

DESCRIPTION = "campaign.json"
_LOCK = "driver.lock"


@contextmanager
def locked_directory(folder: str | Path, campaign: Mapping[str, Any]) -> Iterator[Path]:
    """Provide `folder` for the campaign with this description, which may have begun earlier.

    Raises CampaignError if the folder holds anything else, or another driver uses it, and for
    errors of the disk within the block.
    """
    path = Path(folder).absolute()
    wanted = json.loads(json.dumps({**campaign, "versions": versions()}, default=repr))
    try:
        path.mkdir(parents=True, exist_ok=True)
        if not (path / DESCRIPTION).exists() and any(map(_is_foreign, path.iterdir())):
            raise CampaignError(f"{folder} holds files of something else: name an empty folder")
        with (path / _LOCK).open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise CampaignError(f"another driver is at work in {folder}") from error
            if not (path / DESCRIPTION).exists():
                write_json(path / DESCRIPTION, wanted)
            _compare(folder, read_json(path / DESCRIPTION), wanted)
            yield path
    except OSError as error:
        raise CampaignError(f"{error.filename or folder}: {error.strerror or error}") from error


def describe_callable(value: Any) -> Any:
    """Return the description of a function, with all that a `partial` or a method has bound."""
    if isinstance(value, partial):
        keywords = {name: describe_callable(it) for name, it in value.keywords.items()}
        return [
            *map(describe_callable, (value.func, *value.args)),
            *([keywords] if keywords else []),
        ]
    if isinstance(value, MethodType):
        return [describe_callable(value.__func__), describe_callable(value.__self__)]
    if callable(value) and hasattr(value, "__qualname__"):
        return f"{value.__module__}.{value.__qualname__}"
    return value


def _is_foreign(path: Path) -> bool:
    return path.name != _LOCK and not path.name.startswith(DESCRIPTION)


def _compare(folder: str | Path, found: Mapping[str, Any], wanted: Mapping[str, Any]) -> None:
    for name in {**wanted, **found}:
        if found.get(name) != wanted.get(name):
            raise CampaignError(
                f"{folder} belongs to another campaign, which has {name} {found.get(name)!r} and "
                f"not {wanted.get(name)!r}: repeat that one, or name another folder"
            )


def require_visible(path: Path) -> None:
    """Raise CampaignError unless this worker sees a path that the driver sees."""
    if not path.exists():
        raise CampaignError(
            f"the worker on {socket.gethostname()} does not see {path}: "
            "all machines need it under the same name"
        )


@contextmanager
def atomic_write(path: Path, *, durable: bool = True) -> Iterator[IO[bytes]]:
    """Write a file that appears complete or not at all, even if two tasks write it at once.

    A file that is not `durable` may be damaged when the machine loses power.
    """
    beside = path.with_name(f"{path.name}.{uuid.uuid4().hex[:8]}.part")
    try:
        with beside.open("wb") as file:
            yield file
            if durable:
                file.flush()
                sync(file.fileno())
        beside.replace(path)
    finally:
        beside.unlink(missing_ok=True)


def write_json(path: Path, value: Any) -> None:
    """Write a whole file."""
    with atomic_write(path) as file:
        file.write(json.dumps(value).encode() + b"\n")


def read_json(path: Path) -> Any:
    """Return the value that `write_json` has written."""
    try:
        return json.loads(path.read_bytes())
    except ValueError as error:
        raise CampaignError(f"{path} is damaged: {error}") from error
