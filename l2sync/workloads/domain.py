"""A helper process that owns one libvirt VM, so that the deadline guard can stop the VM like any command.

    python domain.py URI NAME

libvirt destroys the machine when the connection that has started it is closed. So it ends with this process and its
virsh, however they end. SIGTERM asks the machine to shut down.
"""

from __future__ import annotations

import signal
import subprocess
import sys
import time

_POLL_INTERVAL_S = 0.5
_START_TIMEOUT_S = 20.0
_OFF_STATES = ("shut off", "crashed")


class Domain:
    """One libvirt domain (VM), controlled through virsh."""

    def __init__(self, uri: str, name: str) -> None:
        self._virsh = ["virsh", "--quiet", "--connect", uri]
        self._name = name
        self._stopping = False

    def run(self) -> int:
        """Start it, and wait until it is off. Returns 0 if it was, and 1 if it can't be started."""
        signal.signal(signal.SIGTERM, lambda number, frame: self._shut_down())
        if (state := self._state()) not in _OFF_STATES:
            print(f"{self._name} is {state}: shut it down first, because only l2sync may start it")
            return 1
        # The guard sends SIGTERM to all processes. It must not end virsh, or the machine would be off at once.
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
        with subprocess.Popen(self._virsh, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as holder:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
            assert holder.stdin is not None
            # virsh takes a name between quotation marks as one word.
            quoted = self._name.replace("\\", "\\\\").replace('"', '\\"')
            holder.stdin.write(f'start --autodestroy --domain "{quoted}"\n')
            holder.stdin.flush()
            deadline = time.monotonic() + _START_TIMEOUT_S
            while self._state() in _OFF_STATES and time.monotonic() < deadline and not self._stopping:
                time.sleep(_POLL_INTERVAL_S)
            started = self._state() not in _OFF_STATES
            while self._state() not in _OFF_STATES:
                time.sleep(_POLL_INTERVAL_S)
        return 0 if started else 1

    def _shut_down(self) -> None:
        self._stopping = True
        subprocess.run([*self._virsh, "shutdown", "--domain", self._name], check=False)

    def _state(self) -> str:
        result = subprocess.run(
            [*self._virsh, "domstate", "--domain", self._name], capture_output=True, text=True, check=False
        )
        return result.stdout.strip() or f"unknown ({result.stderr.strip()})"


if __name__ == "__main__":
    sys.exit(Domain(*sys.argv[1:]).run())
