"""Runs a virtual machine of libvirt, as a command that a `runner` can end.

    python domain.py URI NAME

libvirt destroys the machine when the connection that has started it is closed. So it ends with this process and its
virsh, however they end. SIGTERM asks the machine to shut down.
"""

from __future__ import annotations

import signal
import subprocess
import sys
import time

_LOOK_S = 0.5
_START_S = 20.0
_OFF = ("shut off", "crashed")


class Domain:
    """One virtual machine."""

    def __init__(self, uri: str, name: str) -> None:
        self._virsh = ["virsh", "--quiet", "--connect", uri]
        self._name = name
        self._told = False

    def run(self) -> int:
        """Start it, and wait until it is off. Returns 0 if it was, and 1 if it can't be started."""
        signal.signal(signal.SIGTERM, lambda number, frame: self._shut_down())
        if (state := self._state()) not in _OFF:
            print(f"{self._name} is {state}: shut it down first, because only l2sync may start it")
            return 1
        # The runner sends SIGTERM to all processes. It must not end virsh, or the machine would be off at once.
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
        with subprocess.Popen(self._virsh, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as holder:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
            assert holder.stdin is not None
            # virsh takes a name between quotation marks as one word.
            quoted = self._name.replace("\\", "\\\\").replace('"', '\\"')
            holder.stdin.write(f'start --autodestroy --domain "{quoted}"\n')
            holder.stdin.flush()
            end = time.monotonic() + _START_S
            while self._state() in _OFF and time.monotonic() < end and not self._told:
                time.sleep(_LOOK_S)
            began = self._state() not in _OFF
            while self._state() not in _OFF:
                time.sleep(_LOOK_S)
        return 0 if began else 1

    def _shut_down(self) -> None:
        self._told = True
        subprocess.run([*self._virsh, "shutdown", "--domain", self._name], check=False)

    def _state(self) -> str:
        done = subprocess.run(
            [*self._virsh, "domstate", "--domain", self._name], capture_output=True, text=True, check=False
        )
        return done.stdout.strip() or f"unknown ({done.stderr.strip()})"


if __name__ == "__main__":
    sys.exit(Domain(*sys.argv[1:]).run())
