"""The README's first command, as it is typed."""

import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.downloads]


def test_the_demo_keeps_four_trees_equal_on_the_compiled_path():
    done = subprocess.run(["tools/demo"], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]
    assert "data path: compiled" in done.stdout and "EQUAL: 4 trees" in done.stdout
