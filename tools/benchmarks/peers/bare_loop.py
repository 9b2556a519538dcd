"""The bare loop of bare_loop.c as a peer: the limit for one large file in sealed broadcast frames."""

from __future__ import annotations

import struct
import subprocess
import time
from pathlib import Path

from benchmarks.meters import Metered
from benchmarks.peers.base import Peer, Unable
from benchmarks.trees import BIG_FILE, Mark, Strictness
from l2sync.cli.demo.lab import Host

_SOURCE = Path(__file__).with_suffix(".c")
_HEADER = Path("/usr/include/openssl/evp.h")
_PROGRESS = struct.Struct("QQ")
"""`struct progress`: whether a receiver listens, and the bytes that it has written."""
_START_TIMEOUT_S = 10.0


class BareLoop(Peer):
    """One process on each host. It repairs no loss."""

    name = "bare-loop"
    needs = (("cc", "build-essential"),)
    about = ("cc", "--version")
    scenarios = frozenset({"big", "receivers"})
    strictness = Strictness(attributes=False)

    @classmethod
    def missing(cls) -> dict[str, str]:
        return super().missing() | ({} if _HEADER.exists() else {_HEADER.name: "libssl-dev"})

    def start(self, deadline: float) -> None:
        """Compile the program into the working directory, once for all stages."""
        self._program = self.folder.parent / _SOURCE.stem
        if not self._program.exists():
            command = ["cc", "-O2", "-Wall", "-Wextra", "-o", str(self._program), str(_SOURCE), "-lcrypto"]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            if done.returncode != 0:
                raise Unable(f"{_SOURCE.name} does not compile: {done.stderr.strip()}")

    def prepare(self) -> None:
        self._progress = self.folder / "progress"
        self._progress.write_bytes(bytes(_PROGRESS.size * len(self.receivers)))
        self._receiving = [self._run(host, "receive", index) for index, (host, _) in enumerate(self.receivers)]
        deadline = time.monotonic() + _START_TIMEOUT_S
        while not all(listening for listening, _ in _PROGRESS.iter_unpack(self._progress.read_bytes())):
            if time.monotonic() > deadline:
                raise self.complain("a receiver does not listen")
            time.sleep(0.005)

    def transfer(self, wanted: list[Mark], deadline: float) -> None:
        sender = self._run(self.hosts[0], "send", len(self.receivers))
        # The receivers come first: the sender would wait forever for one that has failed.
        self.must_succeed([*self._receiving, sender], deadline)

    def _run(self, host: Host, role: str, number: int) -> Metered:
        file = self.trees[host.number] / BIG_FILE
        arguments = (self._program, role, host.interface, self.lab.mtu, file, self._progress, number)
        return self.launch(host, [str(argument) for argument in arguments])
