"""Starts a process that runs scenarios, and builds what that process needs."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import msgspec

from .loader import ROOT
from .releases import COMMITS
from .scenario import Outcome, Scenario

_ARCHIVES = ROOT / "tests/integration/released"
_SOURCE = Path(__file__).with_name("preload.c")
_BUILD = ROOT / ".venv/search"


class Unavailable(Exception):
    """This machine can't run the search."""


class Runner:
    """A process in which the product is imported. It forks for each scenario, so that no run affects another."""

    def __init__(self, plant: str | None = None, measure: bool = False) -> None:
        """``measure``: outcomes have their branches. Raises Unavailable."""
        if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < (6, 13):
            raise Unavailable("Linux 6.13")  # before, each step of the clock would wait for a tick of the kernel
        _BUILD.mkdir(exist_ok=True)
        for release, commit in COMMITS.items():
            _unpack(commit, release.package)
        environment = {"LD_PRELOAD": str(_preload()), "PYTHONHASHSEED": "0", "PYTHONPATH": str(_BUILD)}
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.search.server", plant or "", "measure" * measure],
            cwd=ROOT,
            env=os.environ | environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            process_group=0,  # timeout(1) and Ctrl-C signal a whole group. The server ends with its input.
        )
        greeting = msgspec.json.decode(self._read(), type=list[str] | str)
        if isinstance(greeting, str):
            self.close()
            raise Unavailable(greeting)
        self.branches = greeting
        """The names of the branches that are measured."""

    def run(self, scenario: Scenario, history: bool = False, effects: bool = False) -> Outcome:
        """Run a scenario. The outcome has its history if it fails, or if that is asked for."""
        assert self._process.stdin is not None
        self._process.stdin.write(msgspec.json.encode((scenario, history, effects)) + b"\n")
        self._process.stdin.flush()
        return msgspec.json.decode(self._read(), type=Outcome)

    def _read(self) -> bytes:
        assert self._process.stdout is not None
        if not (line := self._process.stdout.readline()):
            raise RuntimeError(f"the search's process has ended with status {self._process.wait()}")
        return line

    def close(self) -> None:
        self._process.communicate()

    def __enter__(self) -> Runner:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _preload() -> Path:
    library = _BUILD / f"preload-{hashlib.sha256(_SOURCE.read_bytes()).hexdigest()[:16]}.so"
    if not library.exists():
        if shutil.which("cc") is None:
            raise Unavailable("cc")
        with tempfile.TemporaryDirectory(dir=_BUILD) as scratch:
            built = Path(scratch, library.name)
            subprocess.run(["cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", built, _SOURCE, "-ldl"], check=True)
            built.rename(library)
    return library


def _unpack(commit: str, package: str) -> None:
    """Unpack an old release under another name, so that it can be imported beside the others."""
    if not (_BUILD / package).exists():
        with (
            tempfile.TemporaryDirectory(dir=_BUILD) as scratch,
            tarfile.open(_ARCHIVES / f"{commit}.tar.xz") as archive,
        ):
            for member in archive:
                if member.name.endswith(".py") and (content := archive.extractfile(member)) is not None:
                    file = Path(scratch, member.name)
                    file.parent.mkdir(parents=True, exist_ok=True)
                    file.write_text(
                        re.sub(r"(?m)^( *(?:from|import) )l2sync\b", rf"\1{package}", content.read().decode())
                    )
            try:
                Path(scratch, "l2sync").rename(_BUILD / package)
            except OSError:
                if not (_BUILD / package).exists():  # else another process was faster
                    raise
