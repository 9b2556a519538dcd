"""The next steps that `l2sync init` lists: commands to copy to a shell, on this host and on the others."""

from __future__ import annotations

import os
import shlex
import socket
from collections.abc import Iterable, Sequence
from pathlib import Path

from l2sync.agent.config.default_paths import DEFAULT_CONFIG, DEFAULT_KEY_FILE
from l2sync.agent.config.file import Config


def what_next(config: Config, options: Sequence[str], first: bool) -> list[str]:
    """The text. ``options``: those of `init` for the other hosts. ``first``: whether the key is new."""
    file, key = Path(config.file), Path(config.cluster.key_file)
    usual = file == DEFAULT_CONFIG
    places = [] if usual else ["--config", str(file)]
    places += [] if str(key) == DEFAULT_KEY_FILE else ["--key-file", str(key)]
    runs = "systemctl enable --now l2sync" if usual else _line("l2sync", "run", "--config", str(file))
    checks = _line("l2sync", "check", *([] if usual else ["--config", str(file)]))
    paths = [tree.path for tree in config.trees]
    missing = [path for path in paths if not os.path.exists(path)]
    options_of_join = [] if usual else ["--config", str(file)]
    previews = [_line("l2sync", "join", "--preview", tree.name, *options_of_join) for tree in config.trees]
    here = [*_directories(missing), checks, *([] if first else previews), runs]
    there = [
        _line("install", "-d", str(key.parent)),
        _line("scp", "-p", f"root@{socket.gethostname()}:{key}", str(key)),
        *_directories(paths),
        _line("l2sync", "init", *options, *places),
        checks,
        *previews,
        runs,
    ]
    return [
        *_told_of_trees(config, missing, first),
        "",
        "On this host:",
        *(f"    {line}" for line in here),
        "",
        "Then, on each other host (its interface and its trees' paths may have other names;",
        "join --preview changes nothing):",
        *(f"    {line}" for line in there),
        "",
        "To see the result, on any host: l2sync status",
    ]


def _told_of_trees(config: Config, missing: Sequence[str], first: bool) -> Iterable[str]:
    for path in missing:
        yield f"{path} does not exist yet: create it, or mount its file system, before the agent starts"
    for tree in config.trees:
        if not _holds_something(tree.path):
            continue
        if first:
            yield f"{tree.path}: its files will be sent to the other hosts"
        else:
            yield f"{tree.path}: its files will be merged with those of the other hosts."
            yield "If a file differs, theirs is kept, and yours becomes a conflict copy: see l2sync conflicts."


def _holds_something(path: str) -> bool:
    try:
        with os.scandir(path) as entries:
            return any(entry.name != ".l2sync" for entry in entries)
    except OSError:
        return False


def _directories(paths: Sequence[str]) -> list[str]:
    return [_line("mkdir", "-p", *paths)] if paths else []


def _line(*words: str) -> str:
    return shlex.join(words)
