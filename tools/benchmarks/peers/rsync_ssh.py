"""rsync over ssh: an sshd on each receiver, and the sender copying to all of them at once."""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

from benchmarks.peers.base import COPYING, Peer, wait_for_port
from benchmarks.peers.rsync import OPTIONS
from benchmarks.trees import Mark

_CONFIGURATION = """\
HostKey {folder}/host_key
AuthorizedKeysFile {folder}/user_key.pub
PidFile none
StrictModes no
UsePAM no
# The login shell would read root's .bashrc, whose CPU time is not that of rsync.
SetEnv HOME={folder}
"""
_CIPHER = "aes256-gcm@openssh.com"
"""The fastest one on a CPU with AES instructions, and the one that l2sync uses."""
_RUNTIME = Path("/run/sshd")


class RsyncSsh(Peer):
    """As administrators copy over links that they don't trust."""

    name = "rsync-ssh"
    needs = (("rsync", "rsync"), ("ssh", "openssh-client"), ("sshd", "openssh-server"), ("ss", "iproute2"))
    about = ("rsync", "--version")
    scenarios = COPYING

    def start(self, deadline: float) -> None:
        for name in ("host_key", "user_key"):
            command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(self.folder / name)]
            subprocess.run(command, check=True, capture_output=True)
        configuration = self.folder / "sshd_config"
        configuration.write_text(_CONFIGURATION.format(folder=self.folder))
        _RUNTIME.mkdir(mode=0o755, exist_ok=True)  # sshd ends without it
        for host, _ in self.receivers:
            self.launch(host, ["/usr/sbin/sshd", "-D", "-e", "-f", configuration])
        for host, _ in self.receivers:
            wait_for_port(host, 22, time.monotonic() + 10.0)

    def transfer(self, wanted: list[Mark], deadline: float) -> None:
        shell = f"ssh -F none -c {_CIPHER} -i {self.folder}/user_key -o BatchMode=yes -o StrictHostKeyChecking=no"
        command = ["rsync", *OPTIONS, "-e", f"{shell} -o UserKnownHostsFile=/dev/null", f"{self.source}/"]
        copies = [
            self.launch(self.hosts[0], [*command, f"root@{host.address}:{tree}/"]) for host, tree in self.receivers
        ]
        self.must_succeed(copies, deadline)
