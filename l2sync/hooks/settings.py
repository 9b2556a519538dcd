"""Reads the hooks of this host, and says what is wrong with them.

They come from the local configuration file only, and only if nobody but root can change it.
"""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.agent.config.file import Config, parse_config
from l2sync.agent.config.hooks import HookSection, parse_hooks
from l2sync.agent.config.host_identity import synced
from l2sync.agent.config.trust import takes_roots_files
from l2sync.agent.config.writers import read_trusted, who_changes

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Where programs are looked for."""
_INTERPRETER = re.compile(r"(ba|da|k|z)?sh|(python|perl|ruby|php|lua)[\d.]*|node")


def load_hooks(file: Path) -> tuple[Config, tuple[HookSection, ...]]:
    """Read the configuration with its hooks. Raises ConfigError, also if others than root can change the file."""
    text = read_trusted(file, "create it with l2sync init")
    return parse_config(text, str(file)), parse_hooks(text, str(file))


def hook_faults(config: Config) -> list[Fault]:
    """The faults of the hooks, and what does not fit on this host. The agent runs all the same."""
    if not config.hooks:
        return []
    try:
        _, hooks = load_hooks(Path(config.file))
    except ConfigError as error:
        return [Fault(one.file, one.key, one.reason, one.remedy, fatal=False) for one in error.faults]
    return [*_of_others(config, config.file, "hook", "every hook"), *_of_host(config, hooks)]


def _of_host(config: Config, hooks: tuple[HookSection, ...]) -> Iterator[Fault]:
    for number, hook in enumerate(hooks, 1):
        where = f"hook[{number}]"
        try:
            user = pwd.getpwnam(hook.user).pw_uid
        except KeyError:
            remedy = "name another one, or add this one with adduser --system"
            yield Fault(config.file, f"{where}.user", f"this host has no user {hook.user}", remedy, fatal=False)
            continue
        if (program := shutil.which(hook.run[0], path=PATH)) is None:
            yield Fault(config.file, f"{where}.run", *_lacking(hook.run), fatal=False)
            continue
        for file in (program, *_scripts(hook.run)):
            yield from _of_program(config, where, hook.user, user, file)


def _lacking(run: tuple[str, ...]) -> tuple[str, str]:
    """Why a command can't be run, and what to do about it."""
    if os.path.isfile(run[0]):
        return f"{run[0]} is not executable", f"chmod +x {run[0]}"
    words = run[0].split()
    if len(run) == 1 and len(words) > 1 and shutil.which(words[0], path=PATH):
        return f"there is no program {run[0]}", f"write each word as an item: run = {json.dumps(words)}"
    remedy = f"install it, or give its absolute path; names are searched in {PATH}"
    return f"there is no program {run[0]}", remedy


def _scripts(words: tuple[str, ...]) -> list[str]:
    """The file that an interpreter is told to run."""
    if not _INTERPRETER.fullmatch(os.path.basename(words[0])):
        return []
    files = [word for word in words[1:] if not word.startswith("-")]
    return [file for file in files[:1] if os.path.isabs(file) and os.path.isfile(file)]


def _of_program(config: Config, where: str, name: str, user: int, program: str) -> Iterator[Fault]:
    """Who can change a program can do what its user can."""
    with contextlib.suppress(OSError):
        if (found := who_changes(program, user)) is not None:
            reason = f"{found[0]} can change {program} through {found[1]}, and so act as {name}"
            remedy = "move it to a place where only root can write, such as /usr/local/sbin"
            yield Fault(config.file, f"{where}.run", reason, remedy, fatal=False)
    yield from _of_others(config, program, f"{where}.run", name)


def _of_others(config: Config, file: str, key: str, who: str) -> Iterator[Fault]:
    """Warnings: other members of the cluster can change a file, because it is in a tree."""
    for tree in config.trees:
        with contextlib.suppress(OSError):
            received = tree.direction != "send" and synced(tree, [file])
            if received and (os.lstat(file).st_uid or takes_roots_files(config, tree)):
                reason = f"{file} is in the tree {tree.name}: root on any other host can change what {who} does here"
                remedy = f"add it to `ignore` of {tree.name}, unless all hosts trust each other's root"
                yield Fault(config.file, key, reason, remedy, fatal=False)
