"""The files that `service install` puts on a host: their paths, and their texts for one environment."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import click
from click.shell_completion import get_completion_class

from .environment import ROOT_HOME, Environment

UNITS = Path("/etc/systemd/system")
SYSUSERS = Path("/etc/sysusers.d")
LAUNCHER = Path("/usr/local/bin/l2sync")
"""In the PATH of root, hooks and workloads. The units in systemd/ name it."""
DATA = Path("/usr/local/share/l2sync")
ROOT_STUB = DATA / "root"
"""Empty mount points. Workloads see this as /root, which their users could not enter otherwise."""
_RULES = Path("/etc/polkit-1/rules.d")
_MAN = Path("/usr/local/share/man")
_COMPLETIONS = {
    "bash": Path("/usr/local/share/bash-completion/completions/l2sync"),
    "zsh": Path("/usr/local/share/zsh/site-functions/_l2sync"),
    "fish": Path("/usr/local/share/fish/vendor_completions.d/l2sync.fish"),
}
PATTERNS = (
    f"{UNITS}/l2sync*",
    f"{UNITS}/l2sync*.d/*.conf",
    f"{SYSUSERS}/l2sync*.conf",
    f"{_RULES}/*l2sync*.rules",
    f"{_MAN}/man?/l2sync*",
    f"{DATA}/*",
    *map(str, (LAUNCHER, *_COMPLETIONS.values())),
)
"""Where any release may have written."""


@dataclass(frozen=True, slots=True)
class HostFile:
    """A file to write. ``comment`` begins a comment line in it. ``original``: its text in the checkout."""

    path: Path
    text: str
    original: str = ""
    comment: str = "#"
    mode: int = 0o644


def host_files(environment: Environment, shared: Path) -> Iterator[HostFile]:
    """All files for an environment. ``shared``: the directory with systemd/ and docs/."""
    for source in sorted(path for path in (shared / "systemd").rglob("*") if path.is_file()):
        yield _systemd_file(source.relative_to(shared / "systemd"), source.read_text("utf-8"), environment)
    for page in sorted((shared / "docs").glob("l2sync*.[1-8]")):
        text = page.read_text("utf-8")
        yield HostFile(_MAN / f"man{page.suffix[1:]}" / page.name, text, text, comment='.\\"')
    for shell, path in _COMPLETIONS.items():
        yield HostFile(path, completion_script(shell))
    # A script, since a link could not have the marker.
    yield HostFile(LAUNCHER, f'#!/bin/sh\nexec {shlex.quote(str(environment.program))} "$@"\n', mode=0o755)


def unit_names(files: Iterable[Path]) -> tuple[list[str], list[str]]:
    """The units among these files, and patterns for the instances of the templates."""
    names = [file.name for file in files if file.parent == UNITS]
    return [name for name in names if "@." not in name], [name.replace("@.", "@*.") for name in names if "@." in name]


def completion_script(shell: str) -> str:
    """What click prints for `_L2SYNC_COMPLETE=bash_source l2sync`, without its check for an installed shell."""
    kind = get_completion_class(shell)
    assert kind is not None
    completion = kind(click.Command("l2sync"), {}, "l2sync", "_L2SYNC_COMPLETE")
    return completion.source_template % completion.source_vars()


def _systemd_file(name: Path, text: str, environment: Environment) -> HostFile:
    if name.suffix == ".sysusers":
        return HostFile(SYSUSERS / f"{name.stem}.conf", text, text)
    if name.suffix == ".rules":
        return HostFile(_RULES / name, text, text, comment="//")
    if name.suffix == ".conf" and name.parent == Path():
        return HostFile(DATA / name, text, text)  # an optional drop-in, for the administrator to copy
    return HostFile(UNITS / name, _unit_text(text, environment, is_workload="@" in str(name)), text)


def _unit_text(text: str, environment: Environment, is_workload: bool) -> str:
    program = _quoted(environment.program)
    command = re.compile(rf"^(Exec\w+=[-@:+!]*){re.escape(str(LAUNCHER))}(?=\s)", re.MULTILINE)
    text, count = command.subn(lambda found: _command(found[1], program), text)
    hidden = environment.paths_in_homes()
    if not count or not hidden:
        return text
    # ProtectHome=yes allows no mount below the homes. The agent gets the mounts for the sake of `l2sync harden`.
    text, protected = re.subn(r"^ProtectHome=(?:yes|tmpfs)$", "ProtectHome=tmpfs", text, flags=re.MULTILINE)
    mounts = [_quoted(path) for path in hidden]
    if is_workload and not protected and stub_directories(environment):
        # Not ProtectHome=tmpfs, which would also hide a workload's tree in /home.
        mounts.insert(0, f"{ROOT_STUB}:{ROOT_HOME}")
    lines = "".join(f"BindReadOnlyPaths={mount}\n" for mount in mounts)
    return text.replace("[Service]\n", f"[Service]\n# l2sync is installed in a home directory.\n{lines}", 1)


def _command(assignment: str, program: str) -> str:
    """The start of an Exec line. Prefixes such as `-` belong inside the quotes."""
    key, _, prefixes = assignment.partition("=")
    return f'{key}="{prefixes}{program[1:]}' if program.startswith('"') else assignment + program


def stub_directories(environment: Environment) -> list[Path]:
    """The mount points that ROOT_STUB needs."""
    below = (path for path in environment.paths_in_homes() if path.is_relative_to(ROOT_HOME))
    return [ROOT_STUB / path.relative_to(ROOT_HOME) for path in below]


def _quoted(path: Path) -> str:
    """A path as one word of a unit, in which percent signs begin specifiers."""
    word = str(path).replace("%", "%%")
    return word if re.fullmatch(r"[\w/.+@%-]+", word, re.ASCII) else f'"{word}"'
