"""Configures the logging of subcommands."""

from __future__ import annotations

import logging
import os
import sys
from typing import TYPE_CHECKING, Any

from comitia.system.nonblocking_stderr import nonblocking

if TYPE_CHECKING:
    from comitia.node.config import Config


def log_errors_only() -> None:
    """Log only errors, to standard error; for subcommands that run temporary nodes."""
    import structlog

    structlog.configure(
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR),
    )


def logs_to_stderr(config: Config) -> None:
    """Write a server's logs to standard error, as text or as one JSON object per line.

    The server keeps running even if the reader of its logs hangs or exits.
    """
    import structlog

    sys.stderr = nonblocking(sys.stderr)
    renderer: Any = (
        structlog.processors.JSONRenderer()
        if config.log == "json"
        else structlog.dev.ConsoleRenderer(
            colors=sys.stderr.isatty() and not os.environ.get("NO_COLOR")
        )
    )
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.format_exc_info,
            renderer,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(
            logging.getLevelNamesMapping()[config.log_level.upper()]
        ),
        logger_factory=structlog.WriteLoggerFactory(sys.stderr),
    )
