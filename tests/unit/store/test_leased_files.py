"""A lease whose holder doesn't answer delays only its own path, whatever the agent wants of that file."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.rig.lease_holder import write_lease
from tests.rig.replica import Replica, differences

CHANGES = {
    "edit": "echo edit >d/leased",
    "deletion": "rm d/leased",
    "deletion of its directory": "rm -r d",
    "rename": "mv d/leased d/moved",
    "copy": "cp d/leased d/copy",
    "link": "ln d/leased d/link",
    "chmod": "chmod 600 d/leased",
    "a file in place of its directory": "rm -r d; echo file >d",
}


@pytest.mark.parametrize("change", CHANGES)
def test_other_paths_of_a_commit_go_on(pair: tuple[Replica, Replica], change: str) -> None:
    a, b = pair
    subprocess.run(["sh", "-ec", "mkdir d; echo leased >d/leased; echo old >other"], cwd=a.root, check=True)
    b.mirror(a)
    subprocess.run(["sh", "-ec", f"{CHANGES[change]}; echo new >other"], cwd=a.root, check=True)
    made, inode = a.scan(), (b.root / "d/leased").stat().st_ino
    with write_lease(b.root / "d/leased"):
        b.receive(a, made)
        assert (b.root / "other").read_text() == "new\n" and b.store.health() is None
        with pytest.raises(BlockingIOError):  # so nobody has waited for the kernel to revoke it
            os.open(next(path for path in b.root.rglob("*") if path.stat().st_ino == inode), os.O_NONBLOCK)
    b.scan()
    assert not b.receive(a, made).failed and differences(a, b) == []
