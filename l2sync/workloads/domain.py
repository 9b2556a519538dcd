"""A helper process that owns one libvirt VM, so that the deadline guard can stop the VM like any command.

libvirt destroys the VM when the connection that has started it is closed. So it ends with this process and its virsh,
however they end. A libvirtd that crashes forgets that, so this process exits when the connection is lost, and
`domain_guard` destroys the VM. SIGTERM asks the VM to shut down.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import subprocess
from collections.abc import Iterator

from l2sync.process.memfd import memfd_create

from .virsh import Owner, Virsh, VirshError

_POLL_INTERVAL_S = 0.5


class _Connection:
    """An interactive virsh, which keeps one connection open."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdin is not None and process.stdout is not None
        self._input, self._output = process.stdin.fileno(), process.stdout.fileno()
        self._received = b""

    def execute(self, command: str) -> None:
        """Run a command, and wait for its end. Raises VirshError."""
        with contextlib.suppress(BrokenPipeError):  # its output says why it has exited
            # virsh may repeat its input. Only the reply lacks the quotation marks.
            os.write(self._input, f"{command}\necho 'command' 'done'\n".encode())
        while b"command done" not in self._received:
            self._read()
        self.check(0)

    def check(self, timeout_s: float) -> None:
        """Wait this long. Raises VirshError as soon as virsh reports an error, as it does when it is disconnected."""
        if select.select([self._output], (), (), timeout_s)[0]:
            self._read()
        self._raise_errors()

    def _read(self) -> None:
        if not (data := os.read(self._output, 1 << 16)):
            self._raise_errors()
            raise VirshError("virsh has exited")
        self._received += data

    def _raise_errors(self) -> None:
        lines = self._received.decode(errors="replace").split("\n")[:-1]
        if errors := [line.partition("error: ")[2] for line in lines if "error: " in line]:
            raise VirshError("; ".join(errors))


@contextlib.contextmanager
def _connect(virsh: Virsh, inherited_fd: int) -> Iterator[_Connection]:
    # The guard sends SIGTERM to all processes. It must not end virsh, or the VM would be off at once.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    with subprocess.Popen(
        virsh.command,
        env=virsh.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        pass_fds=[inherited_fd],
    ) as process:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
        try:
            yield _Connection(process)
        finally:
            process.kill()


class _Holder:
    """Starts one VM, and holds the connection that it depends on."""

    def __init__(self, virsh: Virsh, uuid: str) -> None:
        self._virsh, self._uuid = virsh, uuid
        self._shutdown_pending = False

    def run(self, owner: Owner) -> int:
        signal.signal(signal.SIGTERM, self._on_sigterm)
        failure = "the VM can't be started"
        try:
            with open(memfd_create("domain.xml"), "wb") as file:
                file.write(self._virsh.definition(self._uuid, owner))
                file.flush()
                with _connect(self._virsh, file.fileno()) as connection:
                    # Unlike `start`, this sets the owner in the same step. The persistent definition stays as it is.
                    connection.execute(f"create --autodestroy --file /proc/self/fd/{file.fileno()}")
                    failure = "the connection to libvirt is lost, so the VM is powered off"
                    self._wait_until_off(connection)
        except (VirshError, OSError) as error:
            print(f"{failure}: {error}")
            return 1
        return 0

    def _on_sigterm(self, number: int, frame: object) -> None:
        self._shutdown_pending = True

    def _wait_until_off(self, connection: _Connection) -> None:
        while True:
            connection.check(_POLL_INTERVAL_S)
            if self._shutdown_pending:
                with contextlib.suppress(VirshError):  # it is repeated
                    self._virsh.run("shutdown", "--domain", self._uuid)
                    self._shutdown_pending = False
            if self._has_ended():
                connection.check(0)  # a libvirtd that exits has powered it off, which is no clean end
                return

    def _has_ended(self) -> bool:
        try:
            return self._virsh.has_ended(self._uuid)
        except VirshError:
            pass
        try:  # a domain that was undefined meanwhile vanishes when it is off
            return self._uuid not in self._virsh.run("list", "--uuid").split()
        except VirshError:  # only the connection that is held counts
            return False


def main(uri: str, uuid: str) -> int:
    """Start the VM, and wait until it is off. Returns 1 if it can't be started, or if the connection is lost."""
    return _Holder(Virsh(uri), uuid).run(Owner(os.environ["L2SYNC_RUN"], str(os.getuid())))
