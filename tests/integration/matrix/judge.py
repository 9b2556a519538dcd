"""Comparisons of trees. Each returns its faults as lines that begin with a path."""

from __future__ import annotations

import json
import os
import stat
import subprocess
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.rig.agents import JUDGE, Agent, wait

from .readers import Probe
from .users import USERS, User, acting_as


class Entry(NamedTuple):
    """A file, directory or link, without its times. ``content``: None stands for any."""

    mode: int
    uid: int
    gid: int
    xattrs: tuple[tuple[str, bytes], ...]
    content: bytes | None

    @classmethod
    def of(cls, path: Path | str) -> Entry:
        status = os.lstat(path)
        names = sorted(os.listxattr(path, follow_symlinks=False))
        xattrs = tuple((name, os.getxattr(path, name, follow_symlinks=False)) for name in names)
        if stat.S_ISREG(status.st_mode):
            content = Path(path).read_bytes()
        else:
            content = os.readlink(os.fsencode(path)) if stat.S_ISLNK(status.st_mode) else b""
        return cls(status.st_mode, status.st_uid, status.st_gid, xattrs, content)

    def __str__(self) -> str:
        xattrs = "".join(f" {name.rpartition('_')[2]}[{len(value)}]" for name, value in self.xattrs)
        size = "" if self.content is None else f", {len(self.content)} bytes"
        return f"{stat.filemode(self.mode)} {self.uid}:{self.gid}{xattrs}{size}"


Expected = dict[str, set[Entry]]
"""By path, what it may be. Only a file that was created concurrently with a job has a choice."""


def snapshot(tree: Path, ignored: Collection[str] = ()) -> dict[str, Entry]:
    """All entries by relative path, without directories of the ``ignored`` names, and without what vanishes."""
    found = {}
    for place, directories, files in os.walk(tree):
        directories[:] = [name for name in directories if name != ".l2sync" and name not in ignored]
        for name in (*directories, *files):
            path = f"{place}/{name}"
            try:
                found[path.removeprefix(f"{tree}/")] = Entry.of(path)
            except FileNotFoundError:
                continue
    return found


def admitted(tree: Path, paths: Collection[str]) -> set[tuple[User, str]]:
    """Who can read which of the paths, as the kernel decides it."""
    root, found = os.open(tree, os.O_PATH), set()
    for user in USERS:
        with acting_as(user):
            found |= {(user, path) for path in paths if os.access(path, os.R_OK, dir_fd=root, effective_ids=True)}
    os.close(root)
    return found


def deviations(agent: Agent, expected: Expected, ignored: Collection[str] = ()) -> list[str]:
    """The paths that a host lacks, has in excess, or has with other content or rights."""
    found, faults = snapshot(agent.tree, ignored), []
    for path in sorted(found.keys() | expected.keys()):
        entry, choices = found.get(path), expected.get(path, set())
        if entry is None or not {entry, entry._replace(content=None)} & choices:
            wanted = " or ".join(sorted(map(str, choices))) or "absent"
            faults.append(f"{path} on web{agent.number} is {entry or 'absent'}, and should be {wanted}")
    return faults


def differences(writer: Agent, other: Agent, ignored: Collection[str] = ()) -> list[str]:
    """What `rsync -aHAXnc` would change."""
    command = [*JUDGE, *(f"--exclude={name}/" for name in ignored), f"{writer.tree}/", f"{other.tree}/"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    lines = [line.split(maxsplit=1) for line in done.stdout.splitlines()]
    faults = [f"{path} on web{other.number} differs for rsync: {change}" for change, path in lines]
    return faults + [f". rsync failed: {done.stderr}"] * bool(done.returncode)


def complaints(agent: Agent) -> list[str]:
    """Conflict copies, and whatever else a host wants a person to look at."""
    assert wait(agent.answers)
    (tree,) = (agent.status() or {})["trees"]
    copies = json.loads(agent.ask("conflicts", "--json").stdout) if tree["conflicts"] else []
    faults = [f"{copy['of']} on web{agent.number} has a conflict copy" for copy in copies]
    faults += [f"{one['path']} fails on web{agent.number}: {one['reason']}" for one in tree["failing"]]
    if faults:
        return faults
    checked = agent.ask("status", "--check")
    is_fine = checked.returncode == 0 and not tree["conflicts"]
    return [] if is_fine else [f". web{agent.number} says: {checked.stdout.strip()}"]


def refusals(refused: Mapping[Probe, float]) -> list[str]:
    return [
        f"{probe.path} on web{probe.host} was refused to {probe.user.name} for {seconds:.2f} s"
        for probe, seconds in sorted(refused.items(), key=lambda item: -item[1])
    ]


def report(faults: Iterable[str], lines_per_site: int = 3) -> str:
    """The first faults of each site."""
    by_site: dict[str, list[str]] = {}
    for fault in faults:
        by_site.setdefault(fault.split()[0].partition("/")[0], []).append(fault)
    lines = [f"{len(by_site.keys() - {'.'})} sites have faults"]
    for site, own in sorted(by_site.items()):
        lines += [f"{site}: {len(own)} faults", *(f"    {fault}" for fault in own[:lines_per_site])]
    return "\n".join(lines)


def logged_errors(agents: Sequence[Agent]) -> list[str]:
    failed = [agent for agent in agents if "Traceback" in (agent.place / "log").read_text()]
    return [f". web{agent.number} has logged a traceback" for agent in failed]
