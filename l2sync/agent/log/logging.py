"""Sets up the log: lines with a priority for systemd's journal, colours for a terminal, JSON for programs."""

from __future__ import annotations

import logging
import os
import sys
from enum import Enum
from typing import Any, Literal

import structlog

from l2sync.base.display_path import named_path, printable, printable_text
from l2sync.base.error_text import reason_of
from l2sync.base.transitions import Transitions

from .repeats import RepeatedEvents
from .sentences import sentence

Style = Literal["auto", "text", "console", "json"]
_PRIORITIES = {"debug": 7, "info": 6, "warning": 4, "error": 3, "critical": 2}
"""The numbers of syslog(3). The journal reads them from the start of each line (sd-daemon(3))."""


def set_up_logs(style: Style = "auto", level: str = "info") -> None:
    """Write the log to stderr from now on; may be called again to change it."""
    if style == "auto":
        style = "console" if sys.stderr.isatty() else "text" if _to_journal() else "json"
    console = style == "console"
    processors: list[structlog.typing.Processor] = [
        structlog.contextvars.merge_contextvars,
        bursts,
        structlog.processors.add_log_level,
        _readable,
        _with_reason,
        # Tracebacks are logged without local variables, because these may hold the cluster's key or users' files.
        structlog.processors.format_exc_info,
    ]
    if style != "text":  # the journal has its own times
        processors.append(structlog.processors.TimeStamper(fmt="iso", utc=not console))
    if console:
        processors += [_printable, structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty())]
    elif style == "text":
        processors += [_printable, _line]
    else:
        processors.append(structlog.processors.JSONRenderer())
    structlog.configure(
        processors=processors,
        wrapper_class=structlog.make_filtering_bound_logger(logging.getLevelNamesMapping()[level.upper()]),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        cache_logger_on_first_use=False,
    )


def warn_of_unlisted(table: Transitions[Any], before: Enum, after: Enum) -> None:
    """Log a transition that its table does not list: a mistake in this program, which the agent outlives."""
    if not table.allows(before, after):
        structlog.get_logger().warning("unlisted_transition", of=table.name, before=before.name, after=after.name)


def _again(level: str, event: structlog.typing.EventDict) -> None:
    fields = dict(event)
    getattr(structlog.get_logger(), level)(fields.pop("event"), **fields)


bursts = RepeatedEvents(_again)


def _to_journal() -> bool:
    """Whether stderr is connected to systemd's journal (systemd.exec(5))."""
    try:
        status = os.fstat(sys.stderr.fileno())
    except OSError, ValueError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def _line(logger: object, method: str, event: structlog.typing.EventDict) -> str:
    """Format an event as a sentence. Each line of a traceback becomes an entry with the same priority."""
    priority = f"<{_PRIORITIES.get(event.pop('level', 'info'), 6)}>"
    trace = event.pop("exception", "")
    if "path" in event:
        event["path"] = named_path(event["path"])
    lines = [sentence(str(event.pop("event")), event), *trace.splitlines()]
    return "\n".join(f"{priority}{line}" for line in lines)


def _readable(logger: object, method: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
    """Turn paths, which are bytes and may not be valid text, into strings."""
    for key, value in event.items():
        if isinstance(value, bytes):
            event[key] = value.decode(errors="backslashreplace")
        elif isinstance(value, (list, tuple)):
            event[key] = [v.decode(errors="backslashreplace") if isinstance(v, bytes) else v for v in value]
    return event


def _with_reason(logger: object, method: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
    """Replace an empty reason, as an exception without a message gives, by the name of that exception."""
    if event.get("reason") == "":
        error = event.get("exc_info")
        error = error if isinstance(error, BaseException) else sys.exception()
        event["reason"] = "unknown" if error is None else reason_of(error)
    return event


def _printable(logger: object, method: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
    """Escape control characters, so that none from a file name or another node reaches a terminal."""
    for key, value in event.items():
        if key == "exception":
            # An error's message may have newlines. Indented, its lines can't pass for other events.
            event[key] = printable_text(f"  {line}" for line in value.split("\n"))
        elif not isinstance(value, int | float | None):
            event[key] = printable(str(value))
    return event
