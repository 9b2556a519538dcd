"""The versions of l2sync that are measured: this checkout, and earlier commits, which are exported into a cache."""

from __future__ import annotations

import configparser
import hashlib
import importlib.metadata
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_COMMAND = (sys.executable, "-P", "-m", "l2sync.cli")
_LOCK_FILES = ("requirements-gate.lock", "requirements.lock")
"""The first one that a commit has is used. Several segments need the gate."""
_PIN = re.compile(r"^([\w.-]+)==([^\s;\\]+)(?:.*\\\n)*.*", re.MULTILINE)
_DATA_PATH = "from l2sync.native import DATA_PATH; print(DATA_PATH)"
_NEW_TREE = (
    "from l2sync.agent.config.template import configuration_text as text; print(text('', '', '', '', [('', '')]))"
)


class BuildError(Exception):
    """A version can't be made ready to run. The text names the command and its error."""


@dataclass(frozen=True, slots=True)
class Build:
    """A version that is ready to run. ``paths``: its source, then the libraries that it needs besides ours."""

    commit: str = ""
    paths: tuple[Path, ...] = ()
    command: tuple[str, ...] = _COMMAND
    variables: Mapping[str, str] = field(default_factory=dict)

    @property
    def environment(self) -> dict[str, str]:
        """The environment of its processes. PYTHONPATH goes before an editable install of another checkout."""
        inherited = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        search = {"PYTHONPATH": os.pathsep.join(map(str, self.paths))} if self.paths else {}
        return {**inherited, **search, **self.variables}

    def describe(self) -> str:
        """Its commit and the data path that it runs; for a command from elsewhere, its version."""
        if not self.paths:
            return self._output([*self.command, "--version"]) or "of unknown version"
        if not (self.paths[0] / "l2sync/native").is_dir():
            return self.commit
        return f"{self.commit}, {self._output([sys.executable, '-P', '-c', _DATA_PATH])} data path"

    def initial_tree_settings(self) -> str:
        """The lines that its `l2sync init` writes for a tree, besides name and path. Empty before release 0.2.0."""
        return self._output([sys.executable, "-P", "-c", _NEW_TREE]).partition('path = ""\n')[2]

    def _output(self, command: Sequence[str]) -> str:
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False).stdout.strip()


def of_checkout() -> Build:
    """This checkout as it is now, with its compiled module brought up to date. Raises BuildError."""
    _compile(ROOT)
    if not (ROOT / ".git").exists():
        return Build("unknown commit", (ROOT,))
    return Build(_git("describe", "--always", "--exclude=*", "--abbrev=8", "--dirty=.changed"), (ROOT,))


def of_commit(revision: str) -> Build:
    """A commit of this repository, named by its first eight digits. Raises BuildError."""
    commit = _git("rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}")

    def export(target: Path) -> None:
        archive = target.with_suffix(".tar")
        _git("archive", f"--output={archive}", commit)
        _run(["tar", "-xf", archive, "-C", target])

    source = cached(commit, export)
    _compile(source)
    return Build(commit[:8], (source, *_libraries(source)))


def missing_requirements(source: Path) -> list[str]:
    """The requirements of an exported commit that our environment does not meet, as entries of a requirements file."""
    for name in _LOCK_FILES:
        if (source / name).exists():
            return [pin[0] for pin in _PIN.finditer((source / name).read_text()) if _installed(pin[1]) != pin[2]]
    setup = configparser.ConfigParser(interpolation=None)
    setup.read(source / "setup.cfg")
    wanted = setup.get("options", "install_requires", fallback="").split()
    return [requirement for requirement in wanted if _installed(re.split(r"[^\w.-]", requirement)[0]) is None]


def _libraries(source: Path) -> list[Path]:
    """A directory with what our environment lacks for this commit; none if it lacks nothing."""
    requirements = "\n".join(missing_requirements(source))
    if not requirements:
        return []

    def install(target: Path) -> None:
        file = target.with_suffix(".txt")
        file.write_text(requirements)
        locked = ["--no-deps", "--require-hashes"] if "--hash" in requirements else []
        _run([sys.executable, "-m", "pip", "install", "--quiet", *locked, "--target", target, "--requirement", file])

    return [cached(f"libraries-{hashlib.sha256(requirements.encode()).hexdigest()[:16]}", install)]


def _installed(name: str) -> str | None:
    try:
        return importlib.metadata.version(name)
    except importlib.metadata.PackageNotFoundError:
        return None


def _compile(source: Path) -> None:
    """Build what is out of date. Without cached bytecode, an agent starts later and holds more memory."""
    if any((source / "l2sync").rglob("*.c")):
        _run([sys.executable, "setup.py", "--quiet", "build_ext", "--inplace"], source)
    _run([sys.executable, "-m", "compileall", "-q", "l2sync"], source)


def cached(name: str, fill: Callable[[Path], None]) -> Path:
    """A directory of the cache. It gets its name only when ``fill`` has succeeded."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "l2sync-bench")
    place = cache / f"{name}-{sys.implementation.cache_tag}"
    if not place.exists():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as scratch:
            target = Path(scratch, "new")
            target.mkdir()
            fill(target)
            if not place.exists():  # another run may have been faster
                target.rename(place)
    return place


def _git(*arguments: str) -> str:
    # Root measures what is in a user's checkout.
    return _run(["git", "-c", f"safe.directory={ROOT}", *arguments])


def _run(command: Sequence[str | Path], directory: Path = ROOT) -> str:
    try:
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    except OSError as error:
        raise BuildError(f"{command[0]}: {error.strerror}") from error
    if done.returncode != 0:
        raise BuildError(f"{' '.join(map(str, command))}: {(done.stderr or done.stdout).strip()}")
    return done.stdout.strip()
