"""What a later Python has built never runs on an earlier one: pip refuses the wheel, and the module refuses to load."""

import os
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
MINOR = sys.version_info.minor
USE = """
from l2sync import native
assert native.interpolate(b"\\0", b"a", b"\\1") == b"a"
print(native.DATA_PATH, native.SLOW_REASON)
"""
pytestmark = pytest.mark.slow


@pytest.fixture
def source(tmp_path: Path) -> Path:
    place = tmp_path / "source"
    shutil.copytree(ROOT / "l2sync", place / "l2sync", ignore=shutil.ignore_patterns("*.so", "__pycache__"))
    for name in ("setup.py", "setup.cfg", "pyproject.toml", "README.md"):
        shutil.copy(ROOT / name, place / name)
    return place


def run(place: Path, *command: str | Path, **variables: str) -> str:
    environment = {name: value for name, value in os.environ.items() if name != "L2SYNC_DATA_PATH"} | variables
    done = subprocess.run(command, cwd=place, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.system
def test_a_module_of_later_headers_gives_way_to_the_twins(source: Path, tmp_path: Path) -> None:
    (tmp_path / "Python.h").write_text(
        f'#include "{sysconfig.get_path("include")}/Python.h"\n'
        f"#undef PY_MINOR_VERSION\n#define PY_MINOR_VERSION {MINOR + 1}\n"
    )
    run(source, sys.executable, "setup.py", "--quiet", "build_ext", "--inplace", f"--include-dirs={tmp_path}")
    assert run(source, sys.executable, "-c", USE).startswith(f"python the C module was built by Python 3.{MINOR + 1},")


@pytest.mark.deep
@pytest.mark.downloads
@pytest.mark.skipif(shutil.which("micromamba") is None or MINOR >= 15, reason="needs micromamba and Python < 3.15")
def test_a_wheel_of_a_later_python_is_refused(source: Path, tmp_path: Path) -> None:
    packages = ["python=3.15", "pip", "setuptools"]
    run(tmp_path, "micromamba", "create", "--yes", "--prefix", tmp_path / "later", "-c", "conda-forge", *packages)
    build = ["-m", "pip", "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", tmp_path, "."]
    run(source, tmp_path / "later/bin/python", *build, CC="gcc", LDSHARED="gcc -shared")
    (wheel,) = tmp_path.glob("*.whl")
    with pytest.raises(AssertionError, match="not a supported wheel"):
        run(tmp_path, sys.executable, "-m", "pip", "install", "--no-index", "--no-deps", "--target", "refused", wheel)
    with zipfile.ZipFile(wheel) as files:
        files.extractall(tmp_path / "forced")
    (module,) = tmp_path.glob("forced/l2sync/native/_compiled.*.so")
    module.rename(module.with_name("_compiled.abi3.so"))  # 3.15 adds the platform, and earlier Pythons don't find that
    assert run(tmp_path / "forced", sys.executable, "-c", USE).startswith(
        "python the C module was built by Python 3.15"
    )
    assert run(tmp_path / "forced", tmp_path / "later/bin/python", "-c", USE) == "compiled None\n"
