"""How the tools build the C module, in a copy of its sources, with stand-ins for `id` and `apt-get`."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.root]  # only root is sure to have a compiler
NO_PACKAGES = "is_installed() { false; }"


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    shutil.copytree(ROOT / "l2sync/native", tmp_path / "l2sync/native", ignore=shutil.ignore_patterns("*.so"))
    for directory in ("tools", ".venv/bin"):
        (tmp_path / directory).mkdir(parents=True)
    for name in ("setup.py", "setup.cfg", "README.md", ".python-version", "l2sync/__init__.py", "tools/prepare"):
        shutil.copy(ROOT / name, tmp_path / name)
    # Without the site's hooks, or an editable install would lend its own module.
    path = os.pathsep.join([str(tmp_path), *(one for one in sys.path if one.endswith("site-packages"))])
    python = tmp_path / ".venv/bin/python"
    python.write_text(f'#!/bin/sh\nPYTHONPATH="{path}" exec "{sys.executable}" -S "$@"\n')
    python.chmod(0o755)
    return tmp_path


def need_native(checkout: Path, user: int, before: str = ":") -> str:
    """All that it prints, followed by the module's fault in brackets."""
    stand_ins = f'id() {{ echo {user}; }}; apt-get() {{ echo "apt-get $*" >&2; }}'
    script = f'source tools/prepare; {stand_ins}; {before}; need_native; echo "[$(native_fault)]"'
    command = ["bash", "-c", script]
    return subprocess.check_output(command, cwd=checkout, stderr=subprocess.STDOUT, text=True)


@pytest.mark.extended
def test_root_gets_the_compiler_and_a_broken_source_shows_its_error(checkout: Path) -> None:
    output = need_native(checkout, 0, NO_PACKAGES)
    assert "--no-install-recommends gcc libc6-dev python3-dev libssl-dev libisal-dev\n" in output
    assert output.endswith("[]\n")
    assert need_native(checkout, 0, "export CC=false") == "[]\n", "it is not built twice"

    source = checkout / "l2sync/native/module.c"
    source.write_text(source.read_text() + "#error a typo\n")
    os.utime(source, (0, 0))
    output = need_native(checkout, 0)
    assert "the slower Python data path runs" in output and "#error a typo" in output


def test_a_user_is_told_the_packages_and_the_tool_goes_on(checkout: Path) -> None:
    output = need_native(checkout, 1000, f"{NO_PACKAGES}; export CC=no-such-compiler")
    assert "the slower Python data path runs" in output and "no-such-compiler" in output
    assert "sudo apt install gcc libc6-dev python3-dev libssl-dev libisal-dev\n" in output
    assert "apt-get" not in output
