"""Configures the logging of subcommands."""

from __future__ import annotations

import importlib
import logging
import os
import sys
from typing import TYPE_CHECKING, Any

from comitia.system.nonblocking_stderr import nonblocking

if TYPE_CHECKING:
    from comitia.node.config import Config


def _import_structlog() -> None:
    """Import structlog as if rich were not installed.

    It would load rich and pygments, a fifth of a node's imports, only to draw tracebacks.  A server
    writes those as plain text.
    """
    hidden = "rich" not in sys.modules
    if hidden:
        sys.modules["rich"] = None  # type: ignore[assignment]  # makes its import fail
    try:
        importlib.import_module("structlog")
    finally:
        if hidden:
            del sys.modules["rich"]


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
    _import_structlog()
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
