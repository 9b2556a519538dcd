"""The oldest versions that setup.cfg allows are enough for the command, the agent and the gate."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.rig.agents import Cluster, wait
from tests.rig.gates import Gate
from tests.unit.test_lock_files import ROOT, wanted

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow, pytest.mark.downloads]
IMPORT_ALL = """
import importlib, pathlib, sys
for source in sorted(pathlib.Path("l2sync").rglob("*.py")):
    if "testing" not in source.parts and source.stem != "__main__":
        importlib.import_module(".".join(source.with_suffix("").parts).removesuffix(".__init__"))
print(sys.modules["click"].__file__)
"""


@pytest.mark.skipif(sys.version_info >= (3, 15), reason="the oldest versions have wheels for the oldest Python")
def test_agents_and_a_gate_run_on_the_lower_bounds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    libraries = tmp_path / "libraries"
    pins = [f"{package}=={version}" for package, version in wanted(("gate",)).items()]
    install = [sys.executable, "-m", "pip", "install", "--no-compile", "--only-binary", ":all:", "--target", libraries]
    installed = subprocess.run([*install, *pins], capture_output=True, text=True, check=False)
    assert installed.returncode == 0, installed.stderr[-2000:]
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(libraries), str(ROOT)]))

    imported = subprocess.run([sys.executable, "-c", IMPORT_ALL], cwd=ROOT, capture_output=True, text=True, check=False)
    assert imported.stdout.startswith(str(libraries)), imported.stderr[-2000:]

    with Cluster(2, tmp_path) as cluster:
        first, second = cluster.agents
        content = os.urandom(1 << 20) + bytes(1 << 20)
        (first.tree / "file").write_bytes(content)
        cluster.start()
        assert wait((second.tree / "file").exists)
        assert (second.tree / "file").read_bytes() == content
        first.ask_until(["IN SYNC"], "status")
        with Gate(first) as gate:
            assert gate.get("/l2sync/v1/status")["node"]["name"] == "web0"
