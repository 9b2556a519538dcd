"""The tools install packages without starting their services, and leave the machine's policy as it was."""

from __future__ import annotations

import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[3]


def ask_policy(policy: Path) -> int:
    """The policy's answer to a package, which is also the exit status of the whole installation."""
    script = 'source tools/prepare; service_policy=$1; without_services "$1" nginx start'
    return subprocess.run(["bash", "-c", script, "bash", policy], cwd=ROOT, check=False).returncode


def test_services_are_forbidden_only_meanwhile(tmp_path: Path) -> None:
    assert ask_policy(tmp_path / "policy") == 101
    assert not (tmp_path / "policy").exists()


def test_the_policy_of_the_machine_stays(tmp_path: Path) -> None:
    (tmp_path / "policy").write_text("#!/bin/sh\nexit 104\n")
    (tmp_path / "policy").chmod(0o755)
    assert ask_policy(tmp_path / "policy") == ask_policy(tmp_path / "policy") == 104
