"""The report of a failed demonstration: each agent's status, the errors in its log, and where the logs are kept."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterable, Iterator, Sequence

from l2sync.agent.log.logging import sentence
from l2sync.cli.base.agent_status import ask_status
from l2sync.cli.status.layout import lay_out
from l2sync.cli.status.tables import render_status
from l2sync.client.blocking import Client
from l2sync.client.errors import AgentError

from .nodes import DemoNode, ending
from .workspace import make_log_folder

MAX_LOG_LINES = 10
_WIDTH = 100
_PROBE_S = 5.0


def failure_report(nodes: Sequence[DemoNode]) -> list[str]:
    """Ask the agents, and copy their logs to a directory that stays; returns the lines of the report."""
    started = [node for node in nodes if node.log.exists()]
    lines = []
    for node in started:
        lines += ["", f"status of {node.name}:", *_indented(_status(node))]
        errors = log_errors(node.log.read_text(errors="backslashreplace").splitlines())
        lines += [f"errors in its log:{'' if errors else ' none'}", *_indented(errors)]
    return [*lines, "", _keep_logs(started)] if started else []


def log_errors(lines: Iterable[str]) -> list[str]:
    """The last distinct warnings and errors of a JSON log, and lines that are no JSON, such as those of a crash."""
    return list(dict.fromkeys(filter(None, map(_error, lines))))[-MAX_LOG_LINES:]


def _error(line: str) -> str:
    try:
        fields = json.loads(line)
    except ValueError:
        return line
    if not isinstance(fields, dict) or "event" not in fields:
        return line
    if (level := fields.pop("level", "")) in ("debug", "info"):
        return ""
    fields.pop("timestamp", None)
    cause = str(fields.pop("exception", "")).splitlines()[-1:]
    return ": ".join([level, sentence(str(fields.pop("event")), fields), *cause])


def _status(node: DemoNode) -> list[str]:
    if node.process is None:
        return ["the demo has killed its agent, as planned"]
    if node.process.poll() is not None:
        return [f"its agent {ending(node.process)}"]
    try:
        with Client(node.socket, _PROBE_S) as client:
            blocks = render_status(ask_status(client))
    except AgentError as error:
        return [str(error)]
    return ["".join(text for text, _ in line).rstrip() for line in lay_out(blocks, _WIDTH)]


def _keep_logs(nodes: Sequence[DemoNode]) -> str:
    try:
        folder = make_log_folder()
        for node in nodes:
            shutil.copyfile(node.log, folder / f"{node.name}.log")
    except OSError as error:
        return f"The logs cannot be kept: {error}"
    return f"The logs are kept in {folder}"


def _indented(lines: Iterable[str]) -> Iterator[str]:
    return (f"    {line}" for line in lines if line)
