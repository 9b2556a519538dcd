"""The tests of this folder once more, with the C module built under AddressSanitizer and UndefinedBehaviorSanitizer."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
FLAGS = "-fsanitize=address,undefined -fno-sanitize-recover=all -fno-omit-frame-pointer -fno-wrapv -g -Werror"
OVERFLOW = """
import ctypes
from l2sync.native import _compiled
malloc = ctypes.CDLL(None).malloc
malloc.restype = ctypes.c_void_p
frame = (ctypes.c_char * 2000).from_address(malloc(1540))
frame[:35] = bytes(33) + (1500).to_bytes(2)
_compiled.open_symbols(bytes(32), frame, 2000, 1)
"""
pytestmark = [pytest.mark.slow, pytest.mark.deep]


@pytest.fixture(scope="module")
def sanitized(tmp_path_factory):
    """Runs Python in a copy of the project whose module is instrumented."""
    place = tmp_path_factory.mktemp("sanitized")
    for name in ("l2sync", "tests/rig", "tests/unit/modtree", "tests/unit/native"):
        shutil.copytree(ROOT / name, place / name, ignore=shutil.ignore_patterns("*.so"))
    for name in ("setup.py", "setup.cfg", "pyproject.toml", "README.md"):
        shutil.copy(ROOT / name, place / name)
    for plugin in ROOT.glob("tests/*.py"):
        shutil.copy(plugin, place / "tests")
    for name in ("tests", "tests/unit"):
        (place / name / "__init__.py").touch()
    build = [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace"]
    built = subprocess.run(build, cwd=place, env={**os.environ, "CFLAGS": FLAGS}, capture_output=True, text=True)
    assert list(place.glob("l2sync/native/*.so")), built.stderr
    runtime = subprocess.run(["gcc", "-print-file-name=libasan.so"], capture_output=True, text=True, check=True).stdout
    # Python's own allocator would hide the ends of small objects. The interpreter frees little at its end.
    settings = {"LD_PRELOAD": runtime.strip(), "PYTHONMALLOC": "malloc", "ASAN_OPTIONS": "detect_leaks=0"}
    environment = {**os.environ, **settings, "PYTHONPATH": str(place), "PYTEST_ADDOPTS": ""}
    return lambda *words: subprocess.run(
        [sys.executable, *words], cwd=place, env=environment, capture_output=True, text=True
    )


def test_the_sanitizers_find_nothing(sanitized):
    done = sanitized("-m", "pytest", "--tier", "quick", "--quiet", "--capture=no", "tests/unit/native")
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]


def test_the_sanitizers_find_a_buffer_that_lies_about_its_length(sanitized):
    assert "heap-buffer-overflow" in sanitized("-c", OVERFLOW).stderr
