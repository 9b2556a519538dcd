"""The guard process of a VM: it guards the `domain` helper, and then makes sure that the VM is off."""

from __future__ import annotations

import contextlib
import os
import time

from l2sync.process.entry_point import command_line

from . import guard
from .virsh import RETRY_INTERVAL_S, Virsh, VirshError


def main(memory: str, cpus: str, directory: str, uri: str, uuid: str) -> int:
    """Run the VM; returns the helper's exit status. It does not return before libvirt confirms that the VM is off."""
    status = guard.main(memory, cpus, directory, *command_line("l2sync.workloads.domain", uri, uuid))
    virsh, reported = Virsh(uri), False
    while True:
        try:
            virsh.destroy_owned(lambda owner: owner.run == os.environ["L2SYNC_RUN"], uuid)
            return status
        except VirshError as error:
            if not reported:
                with contextlib.suppress(OSError):  # the gate is gone
                    os.write(1, f"waiting for libvirt to confirm that the VM is off: {error}\n".encode())
            reported = True
            time.sleep(RETRY_INTERVAL_S)
