"""The command that adds an extra fits the way in which l2sync was installed."""

from __future__ import annotations

import json
import shlex
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.gate_settings import require_gate_packages
from l2sync.system.installation import DEB_PREFIX, Installation
from l2sync.system.shared_files import shared_directory

GIT = {"url": "https://git.example/l2sync", "vcs_info": {"vcs": "git", "commit_id": "ab", "requested_revision": "v1"}}
FROM_GIT = "l2sync[gate] @ git+https://git.example/l2sync@v1"
LOCKED = ["--require-hashes", "-r", str(shared_directory() / "requirements-gate.lock")]


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HOME", str(tmp_path))
    return tmp_path


def installed(prefix: Path, origin: object = GIT, installer: str = "pip") -> Installation:
    prefix.mkdir(parents=True)
    return Installation(prefix, f"{prefix}/bin/python", installer, json.dumps(origin), installer == "pip", False)


def by_pipx(home: Path, origin: object = GIT) -> Installation:
    copy = installed(home / "venvs/l2sync", origin)
    (copy.prefix / "pipx_metadata.json").write_text("{}")
    return copy


def by_uv_tool(tools: Path, programs: Path, more: str = "") -> Installation:
    copy = installed(tools / "l2sync", installer="uv")
    receipt = f'[tool]\n{more}\nentrypoints = [{{ name = "l2sync", install-path = "{programs}/l2sync" }}]\n'
    (copy.prefix / "uv-receipt.toml").write_text(receipt)
    return copy


def words(copy: Installation) -> list[str]:
    return shlex.split(copy.install_command("gate"))


def test_a_virtual_environment_gets_the_lock_file(home: Path) -> None:
    copy = installed(home / "with space/l2sync")
    assert words(copy) == [copy.python, "-m", "pip", "install", *LOCKED]
    assert words(replace(copy, has_pip=False)) == ["pip", "--python", copy.python, "install", *LOCKED]
    by_uv = replace(copy, has_pip=False, installer="uv")
    assert words(by_uv) == ["uv", "pip", "install", "--python", copy.python, *LOCKED]
    assert Path(LOCKED[-1]).is_file() and "\nl2sync==" not in Path(LOCKED[-1]).read_text()


def test_pipx_installs_again_from_the_same_source(home: Path) -> None:
    assert words(by_pipx(home / ".local/share/pipx")) == ["pipx", "install", "--force", FROM_GIT]
    assert words(by_pipx(home / "else where"))[:2] == [f"PIPX_HOME={home}/else where", "pipx"]


def test_uv_tool_keeps_its_directories_and_its_python(home: Path) -> None:
    assert words(by_uv_tool(home / ".local/share/uv/tools", home / ".local/bin")) == ["uv", "tool", "install", FROM_GIT]
    places = [f"UV_TOOL_DIR={home}/tools", f"UV_TOOL_BIN_DIR={home}/bin"]
    copy = by_uv_tool(home / "tools", home / "bin", 'python = "3.13"')
    assert words(copy) == [*places, "uv", "tool", "install", "--python", "3.13", FROM_GIT]


def test_a_wheel_is_named_only_while_it_exists(home: Path) -> None:
    wheel = home / "l2sync-0.2.0+gab-py3-none-any.whl"
    copy = by_pipx(home / ".local/pipx", {"url": wheel.as_uri(), "archive_info": {}})
    assert words(copy)[-3:] == LOCKED
    wheel.touch()
    assert words(copy)[-1] == f"l2sync[gate] @ {wheel.as_uri()}"


@pytest.mark.parametrize("direct_url", ["", "{", "[]", "{}", '{"url": "x", "vcs_info": {"a": 1}}'])
def test_without_a_known_source_l2sync_is_not_fetched_by_name(direct_url: str, home: Path) -> None:
    assert words(replace(by_pipx(home), direct_url=direct_url))[-3:] == LOCKED


def test_sasl_keeps_the_gate(home: Path) -> None:
    assert "l2sync[gate,sasl] @ " in by_pipx(home).install_command("sasl")
    *options, lock = shlex.split(replace(installed(home / "venv"), has_setuptools=True).install_command("sasl"))
    assert "--no-build-isolation" in options and "pure-sasl==" in Path(lock).read_text()


def test_the_debian_package_has_the_gate_unless_it_is_damaged(home: Path) -> None:
    assert words(replace(installed(home / "venv"), prefix=DEB_PREFIX))[:3] == ["apt", "install", "--reinstall"]


def test_a_missing_package_is_found_without_importing_the_gate(monkeypatch: pytest.MonkeyPatch) -> None:
    require_gate_packages()
    monkeypatch.setitem(sys.modules, "zmq", None)
    with pytest.raises(Failure, match=r"zmq is not installed.*\n .*requirements-gate\.lock"):
        require_gate_packages()
