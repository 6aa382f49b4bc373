"""Logging for the parts of a node, through structlog or the standard `logging` module.

A process that only runs a node logs with structlog, as `comitia serve` sets it up.  Inside another
program, messages go to `logging`, as with any library: nothing is printed unless the program wants
it.
"""

from __future__ import annotations

import logging
from functools import cached_property
from typing import Any, ClassVar


class Logger:
    """Logs the events of one part of a node, each with named values."""

    to_logging: ClassVar[bool] = False
    """Whether to use the standard `logging` module, as a node inside another program does."""

    def __init__(self, name: str) -> None:
        self._name = name

    @cached_property
    def _structured(self) -> Any:
        import structlog  # takes a tenth of a second, and most commands never log

        return structlog.get_logger(self._name)

    def debug(self, event: str, **facts: Any) -> None:
        """Log `event` at the level DEBUG."""
        self._say("debug", event, facts)

    def info(self, event: str, **facts: Any) -> None:
        """Log a normal event."""
        self._say("info", event, facts)

    def warning(self, event: str, **facts: Any) -> None:
        """Log a condition that needs attention."""
        self._say("warning", event, facts)

    def error(self, event: str, **facts: Any) -> None:
        """Log a failure."""
        self._say("error", event, facts)

    def _say(self, level: str, event: str, facts: dict[str, Any]) -> None:
        if not Logger.to_logging:
            getattr(self._structured, level)(event, **facts)
            return
        told = ", ".join(f"{name}={value}" for name, value in facts.items())
        number = logging.getLevelNamesMapping()[level.upper()]
        logging.getLogger(self._name).log(number, "%s", f"{event}: {told}" if told else event)
