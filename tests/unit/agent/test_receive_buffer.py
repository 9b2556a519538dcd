"""`check` and the log name net.core.rmem_max where it limits the receive buffer."""

from __future__ import annotations

import subprocess
import sys
from itertools import takewhile
from pathlib import Path

import pytest

from l2sync.agent.host.key_file import write_key
from l2sync.agent.host.receive_buffer import receive_buffer_fault
from l2sync.link.socket_options import RECEIVE_BUFFER
from tests.rig.capabilities import CAP_NET_ADMIN, without_capability

LIMIT = int(Path("/proc/sys/net/core/rmem_max").read_text())
REMEDY = f"run sysctl net.core.rmem_max={RECEIVE_BUFFER} on the host"
CONFIG = """
[cluster]
name = "web"
key_file = "{0}/key"
interface = "absent"
[node]
state_dir = "{0}/state"
control_socket = "{0}/sock"
[[tree]]
name = "www"
path = "{0}/www"
"""
pytestmark = pytest.mark.skipif(LIMIT >= RECEIVE_BUFFER, reason="this kernel grants the buffer to everybody")


@pytest.mark.root
def test_the_capability_lifts_the_limit() -> None:
    assert receive_buffer_fault() is None
    with without_capability(CAP_NET_ADMIN):
        fault = receive_buffer_fault()
    assert fault is not None and not fault.fatal and fault.remedy == f"{REMEDY}, or grant CAP_NET_ADMIN"


@pytest.mark.slow
@pytest.mark.parametrize("command", ["check", "run"])
def test_in_a_user_namespace_it_does_not(tmp_path: Path, command: str) -> None:
    (tmp_path / "www").mkdir()
    write_key(tmp_path / "key")
    (config := tmp_path / "l2sync.toml").write_text(CONFIG.format(tmp_path))
    words = ["unshare", "--map-root-user", "--net", sys.executable, "-m", "l2sync.cli", command, "--config", config]
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            assert process.stdout is not None
            lines = takewhile(lambda line: command == "check" or "absent" not in line, process.stdout)
            output = " ".join("".join(lines).split())
        finally:
            process.terminate()
    assert f"only {LIMIT >> 10} KiB" in output and REMEDY in output and "CAP_NET_ADMIN" not in output
