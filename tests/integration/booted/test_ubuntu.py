"""The package on a stand-in for Ubuntu 24.04: its packages' versions."""

from __future__ import annotations

from pathlib import Path

import pytest

from l2sync.cli.demo.lab import command_output

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
VERSIONS = {
    "dbus": "1.14.10",
    "libc6": "2.39",
    "libgcc-s1": "14",
    "libisal2": "2.31.0",
    "libssl3": "3.0.13",  # provided by libssl3t64
    "libstdc++6": "14",
    "polkitd": "124",
    "systemd": "255.4",
}
"""The upstream versions in Ubuntu 24.04."""


def control(name: str) -> str:
    return f"Package: {name}\nVersion: {VERSIONS[name]}\nArchitecture: all\nMaintainer: none\nDescription: stand-in\n"


def test_ubuntus_versions_satisfy_the_dependencies(package: Path, tmp_path: Path) -> None:
    (tmp_path / "status").write_text("".join(f"{control(name)}Status: install ok installed\n\n" for name in VERSIONS))
    only_these = [f"-oDir::State::status={tmp_path}/status", f"-oDir::State::lists={tmp_path}", "-oDir::Cache="]
    assert "Inst l2sync " in command_output(["apt-get", "--simulate", *only_these, "install", str(package)])
