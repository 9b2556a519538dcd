"""`check` warns of a tree on a network file system."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from l2sync.agent.config.file import parse_config
from l2sync.cli.setup.host_checks import host_faults
from l2sync.store.fs import mount_table

CONFIG = '[cluster]\nname = "web"\nkey_file = "/none"\ninterface = "lo"\n[[tree]]\nname = "www"\npath = "{}"\n'


@pytest.mark.parametrize(
    ("kind", "warns"), [("nfs4", True), ("cifs", True), ("fuse.sshfs", True), ("ext4", False), ("fuse.bindfs", False)]
)
def test_the_type_in_the_mount_table_decides(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, warns: bool
) -> None:
    table = tmp_path / "mountinfo"
    table.write_bytes(re.sub(rb" - \S+", f" - {kind}".encode(), Path(mount_table.TABLE).read_bytes()))
    monkeypatch.setattr(mount_table, "TABLE", str(table))
    (tree := tmp_path / "www").mkdir()
    faults = host_faults(parse_config(CONFIG.format(tree), "l2sync.toml"))
    found = [fault for fault in faults if f"{tree} is on a network file system ({kind})" in str(fault)]
    assert [(fault.key, fault.fatal) for fault in found] == [("tree[1].path", False)] * warns
