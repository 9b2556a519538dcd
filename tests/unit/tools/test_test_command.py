"""What `tools/test` makes of its arguments. A stand-in for the set-up records the calls of pytest."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
PREPARE = """
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd) venv=$root/venv
need_packages() { :; }; need_python() { :; }; missing_programs() { :; }; id() { echo 0; }
"""
PYTHON = '#!/bin/sh\nmount --version >/dev/null 2>&1; echo "pytest $* mount=$?"; exit ${STATUS:-0}\n'


@pytest.fixture
def run(tmp_path):
    scripts = {"tools/prepare": PREPARE, "tools/check": "#!/bin/sh\necho checked\n", "venv/bin/python": PYTHON}
    for name, text in {**scripts, "bin/mount": "#!/bin/sh\n"}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    shutil.copy(ROOT / "tools/test", tmp_path / "tools")

    def call(*words, status=0):
        environment = {"PATH": f"{tmp_path}/bin:/usr/bin:/bin", "STATUS": str(status), "TMPDIR": str(tmp_path)}
        return subprocess.run([tmp_path / "tools/test", *words], env=environment, capture_output=True, text=True)

    return call


@pytest.mark.parametrize(
    ("words", "tiers"),
    [
        ("", "quick"),
        ("-x", "quick"),
        ("-k tests_of", "quick"),
        ("tests/unit -x", ""),
        ("--ignore tests/models", "quick"),
        ("--system", "system"),
        ("--deep tests/models", "deep"),
        ("--all", "quick system deep"),
    ],
)
def test_the_arguments_choose_the_tiers(run, words, tiers):
    done = run(*words.split())
    assert done.returncode == 0 and re.findall(r"--tier (\w+)", done.stdout) == tiers.split()
    assert ("checked" in done.stdout) == (words in ("", "--all"))


def test_only_the_system_tier_sees_its_programs(run):
    assert re.findall(r"mount=(\d+)", run("--all").stdout) == ["127", "0", "127"]


def test_the_deep_tier_draws_new_seeds_and_prints_them(run):
    seeds = [set(re.findall(r"--first-seed (\d+)", run("--deep").stdout)) for _ in range(2)]
    assert len(seeds[0]) == len(seeds[1]) == 1 and seeds[0] != seeds[1]
    assert run("--deep", "--first-seed=7").stdout.count("--first-seed 7") == 2


@pytest.mark.parametrize("words", ["--first-seed 7", "--deep --first-seed", "--deep --first-seed=x"])
def test_a_seed_that_would_have_no_effect_is_refused(run, words):
    done = run(*words.split())
    assert (done.returncode, done.stdout) == (64, "") and "seed" in done.stderr


@pytest.mark.parametrize(("words", "status", "result"), [("--all", 1, 1), ("--all", 5, 1), ("--all tests/unit", 5, 0)])
def test_a_tier_that_fails_fails_the_run_after_the_others_have_run(run, words, status, result):
    done = run(*words.split(), status=status)
    assert done.returncode == result and done.stdout.count("pytest") >= 3
