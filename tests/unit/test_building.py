"""What `pip install .` makes of a checkout: what is in it, nothing else, and a version that names the commit."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from l2sync import __version__

ROOT = Path(__file__).parents[2]
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("git") is None, reason="needs git"),
]


def git(place: Path, *words: str) -> str:
    who = ["-c", "user.name=somebody", "-c", "user.email=somebody@localhost"]
    return subprocess.run(["git", *who, "-C", place, *words], check=True, capture_output=True, text=True).stdout.strip()


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A small project that is built as this one."""
    place = tmp_path / "checkout"
    (place / "l2sync").mkdir(parents=True)
    for name in ("setup.py", "setup.cfg", "README.md", "l2sync/__init__.py", "l2sync/py.typed"):
        shutil.copy(ROOT / name, place / name)
    git(place, "init", "--quiet")
    git(place, "add", ".")
    git(place, "commit", "--quiet", "--message=first")
    return place


def built(checkout: Path) -> dict[str, str]:
    """The package's modules as they would be installed."""
    command = [sys.executable, "setup.py", "--quiet", "build", "--build-lib=build/lib"]
    subprocess.run(command, cwd=checkout, check=True, capture_output=True, text=True)
    return {path.name: path.read_text() for path in (checkout / "build/lib/l2sync").glob("*.py")}


@pytest.mark.system
@pytest.mark.root  # only root is sure to have a compiler
@pytest.mark.parametrize(("compiler", "path"), [("gcc", "compiled"), ("false", "python")])
def test_the_c_module_is_built_where_a_compiler_is(checkout: Path, monkeypatch, compiler: str, path: str) -> None:
    shutil.copytree(ROOT / "l2sync/native", checkout / "l2sync/native", ignore=shutil.ignore_patterns("*.so"))
    monkeypatch.setenv("CC", compiler)
    built(checkout)
    assert data_path(checkout) == path


@pytest.mark.system
@pytest.mark.root
def test_a_c_module_is_not_used_beside_other_sources_than_its_own(checkout: Path) -> None:
    shutil.copytree(ROOT / "l2sync/native", checkout / "l2sync/native", ignore=shutil.ignore_patterns("*.so"))
    built(checkout)
    sources = sorted((checkout / "build/lib/l2sync/native").glob("*.[ch]"))
    for source in sources:
        text = source.read_text()
        source.write_text(text + "\n")
        assert data_path(checkout) == "python", source
        source.write_text(text)
    assert data_path(checkout) == "compiled", "times don't count: installers set them as they like"
    for source in sources:
        source.unlink()
    assert data_path(checkout) == "compiled", "as in the Debian package"


def data_path(checkout: Path) -> str:
    # Without the site's hooks, or an editable install would lend its own module.
    code = f"import sys; sys.path += {sys.path[1:]}; from l2sync import native; print(native.DATA_PATH)"
    done = subprocess.run(
        [sys.executable, "-S", "-E", "-c", code], cwd=checkout / "build/lib", capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.system
def test_a_module_that_was_removed_is_not_installed_again(checkout: Path) -> None:
    (checkout / "l2sync/former.py").write_text("")
    assert "former.py" in built(checkout)
    (checkout / "l2sync/former.py").unlink()
    assert "former.py" not in built(checkout)


@pytest.mark.system
def test_the_version_names_the_commit_and_tells_of_changes(checkout: Path) -> None:
    commit = git(checkout, "rev-parse", "--short=8", "HEAD")
    if os.geteuid() == 0:
        subprocess.run(["chown", "-R", "nobody", checkout], check=True)  # a user's checkout, built by root
    assert f'+g{commit}"' in built(checkout)["__init__.py"]
    (checkout / "README.md").write_text("another")
    assert f'+g{commit}.changed"' in built(checkout)["__init__.py"]


def test_without_git_the_version_is_the_plain_one(checkout: Path) -> None:
    shutil.rmtree(checkout / ".git")
    assert built(checkout)["__init__.py"] == (ROOT / "l2sync/__init__.py").read_text()


@pytest.mark.system
def test_a_wheel_of_an_sdist_has_the_commit_and_the_shared_files(checkout: Path, tmp_path: Path) -> None:
    shared = ["docs/l2sync.1", "docs/l2sync.toml.5", "docs/gate.md", "requirements-gate.lock", "requirements-sasl.lock"]
    shared += [f"systemd/{path.name}" for path in (ROOT / "systemd").iterdir() if path.is_file()]
    for name in ("MANIFEST.in", *shared):
        (checkout / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, checkout / name)
    (checkout / ".ok").touch()  # as in the clone that uv makes of a git URL
    version = f"{__version__}+g{git(checkout, 'rev-parse', 'HEAD')[:8]}"

    def build(kind: str, source: Path) -> None:
        code = f"from setuptools import build_meta; build_meta.build_{kind}({str(tmp_path)!r})"
        subprocess.run([sys.executable, "-c", code], cwd=source, check=True, capture_output=True)

    build("sdist", checkout)
    assert git(checkout, "diff") == ""
    subprocess.run(["tar", "xf", f"l2sync-{version}.tar.gz"], cwd=tmp_path, check=True)
    build("wheel", tmp_path / f"l2sync-{version}")
    (file,) = tmp_path.glob(f"l2sync-{version}-*.whl")
    with zipfile.ZipFile(file) as wheel:
        assert f"\nVersion: {version}\n" in wheel.read(f"l2sync-{version}.dist-info/METADATA").decode()
        assert f'__version__ = "{version}"' in wheel.read("l2sync/__init__.py").decode()
        for name in shared:
            assert wheel.read(f"l2sync/share/{name}") == (ROOT / name).read_bytes()
