"""The Python environment that the services will run: where its parts are, and whether root may rely on them."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import stat
import subprocess
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from l2sync.agent.config.writers import path_components, who_changes, who_writes
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.system.installation import Installation
from l2sync.system.shared_files import PACKAGE, shared_directory

ROOT_HOME = Path("/root")
_HOMES = (Path("/home"), ROOT_HOME)
"""What ProtectHome= hides."""
_TEMPORARY = (Path("/tmp"), Path("/var/tmp"), Path("/run"), Path("/dev"))
"""Emptied at boot, or private to each service."""
_SYSTEM_PREFIXES = (Path("/"), Path("/usr"), Path("/usr/local"))
_UNQUOTABLE = re.compile(r"""["'\\$:*?\[]""")
"""Refused by systemd in the path of a program, or separators in that of a bind mount."""
_PROBE = "import json, sys, l2sync; print(json.dumps([l2sync.__path__[0], sys.path]))"
_SAFE_PREFIX = Path("/opt/l2sync")


@dataclass(frozen=True, slots=True)
class Environment:
    """``program``: the script `l2sync`. ``python``: its interpreter. ``trees``: all that these load code from."""

    program: Path
    python: Path
    trees: tuple[Path, ...]

    @classmethod
    def current(cls) -> Environment:
        """The running one, as a service sees it: without PYTHONPATH and the user's site-packages. Raises Failure."""
        program = Path(sysconfig.get_path("scripts"), "l2sync")
        probe = subprocess.run([sys.executable, "-I", "-c", _PROBE], capture_output=True, text=True, check=False)
        package, search_path = json.loads(probe.stdout.splitlines()[-1]) if probe.returncode == 0 else ("", [])
        if not package or Path(package).resolve() != PACKAGE.resolve() or not program.is_file():
            raise _refusal(f"services would not find {PACKAGE}: it is not installed in the environment {sys.prefix}")
        prefixes = [path for path in map(Path, (sys.prefix, sys.base_prefix)) if path not in _SYSTEM_PREFIXES]
        shared = [shared_directory() / name for name in ("systemd", "docs")]
        return cls(program, Path(sys.executable), _outermost([*prefixes, *map(Path, search_path), PACKAGE, *shared]))

    def paths_in_homes(self) -> tuple[Path, ...]:
        """The directories that a service needs although ProtectHome= hides them."""
        paths = [*self.trees, *(path.resolve() for path in self.trees)]
        for start in (self.program, self.python, *self.trees):
            links = (Path(place) for place in path_components(str(start)) if os.path.islink(place))
            paths += (link if link.is_dir() else link.parent for link in links)
        return _outermost(path for path in paths if _is_within(path, _HOMES) and path.is_dir())

    def check(self) -> None:
        """Raise Failure unless units can name it, all users can read it, and only root can change it."""
        self.check_location()
        self.check_permissions()

    def check_location(self) -> None:
        """Raise Failure unless units can name it and reach it."""
        for path in (self.program, *self.paths_in_homes()):
            if _UNQUOTABLE.search(str(path)) or not str(path).isprintable():
                raise _refusal(f"systemd does not support a character of the path {path}")
            if path in _HOMES:
                raise _refusal(f"the services would need all of {path}")
        for path in (self.program, self.python, *self.trees):
            if _is_within(path, _TEMPORARY) or _is_within(path.resolve(), _TEMPORARY):
                raise _refusal(f"{path} is in a temporary directory, which the services do not see")

    def check_permissions(self) -> None:
        """Raise Failure if a user other than root can change a part of it, or cannot read one."""
        for start in (self.program, self.python, *self.trees):
            _check_way_to(start)
        for tree in self.trees:
            for path, status in _walk(tree):
                if stat.S_ISLNK(status.st_mode):
                    _check_writers_of_way_to(path)
                elif path.name == ".lock" and status.st_size == 0:
                    continue  # uv's, which is writable for all and never read
                elif (who := who_writes(status)) is not None:
                    raise _writable(who, path, tree)
                elif not _is_public(status) and "__pycache__" not in path.parts:
                    raise _private(path, f"chmod -R go+rX {shlex.quote(str(tree))}")


def _check_way_to(path: Path) -> None:
    _check_writers_of_way_to(path)
    with suppress(FileNotFoundError):
        for place in map(Path, path_components(str(path))):
            # The units put another directory in the place of /root.
            if place.is_dir() and not place.stat().st_mode & stat.S_IXOTH and not place.is_relative_to(ROOT_HOME):
                raise _private(place, f"chmod go+x {shlex.quote(str(place))}")


def _check_writers_of_way_to(path: Path) -> None:
    """A missing path counts, too: whoever can create python314.zip can replace the standard library."""
    try:
        found = who_changes(path)
    except FileNotFoundError, NotADirectoryError:
        parent = next(place for place in path.resolve().parents if place.exists())
        who = who_writes(parent.stat())
        found = None if who is None else (who, str(parent))
    if found is not None:
        raise _writable(found[0], Path(found[1]), None)


def _walk(top: Path) -> Iterator[tuple[Path, os.stat_result]]:
    """A tree with the status of each entry. Links to directories are followed, once."""
    pending, seen = [top], set[Path]()
    while pending:
        path = pending.pop()
        with suppress(FileNotFoundError, NotADirectoryError):
            yield path, (status := path.lstat())
            if stat.S_ISLNK(status.st_mode) and path.is_dir():
                pending.append(path.resolve())
            elif stat.S_ISDIR(status.st_mode) and path not in seen:
                seen.add(path)
                pending += path.iterdir()


def _is_public(status: os.stat_result) -> bool:
    wanted = stat.S_IROTH | (stat.S_IXOTH if status.st_mode & stat.S_IXUSR else 0)
    return status.st_mode & wanted == wanted


def _private(path: Path, command: str) -> Failure:
    return Failure([f"the gate's user could not read {path}; to allow it, run:", f"    {command}"], Code.CONFIG)


def _writable(who: str, path: Path, tree: Path | None) -> Failure:
    reason = f"{who} can change {path}, and so the code that root would run"
    if tree is None or path.lstat().st_uid != 0:
        return _refusal(reason)
    return Failure([f"{reason}; to prevent it, run:", f"    chmod -R go-w {shlex.quote(str(tree))}"], Code.CONFIG)


def _refusal(reason: str) -> Failure:
    """The error for a copy that cannot serve, with the commands that install one that can."""
    return Failure([f"{reason}.", "Install a copy for the services instead, as root:", *safe_install()], Code.CONFIG)


def safe_install() -> list[str]:
    """The indented commands that install this release where all users can read it, and only root can change it."""
    source = Installation.current().source()
    wanted = f"l2sync[gate] @ {source}" if source else "./PATH-OF-THE-WHEEL[gate]"
    clear = ["--clear"] if Path(sys.prefix) == _SAFE_PREFIX else []
    commands = (
        [_system_python(), "-m", "venv", *clear, str(_SAFE_PREFIX)],
        [f"{_SAFE_PREFIX}/bin/pip", "install", wanted],
        [f"{_SAFE_PREFIX}/bin/l2sync", "service", "install"],
    )
    return [f"    {shlex.join(command)}" for command in commands]


def _system_python() -> str:
    """This version of Python where an administrator installs it, and not as `PATH` may find it in a home directory."""
    name = "python{}.{}".format(*sys.version_info)
    return shutil.which(name, path="/usr/bin:/usr/local/bin") or f"/usr/local/bin/{name}"


def _is_within(path: Path, directories: Iterable[Path]) -> bool:
    return any(path.is_relative_to(directory) for directory in directories)


def _outermost(paths: Iterable[Path]) -> tuple[Path, ...]:
    """The paths that are not inside another of them."""
    kept = list[Path]()
    for path in sorted(set(paths)):
        if not _is_within(path, kept):
            kept.append(path)
    return tuple(kept)
