"""A host that has kept a unit without CAP_LEASE is told so by `l2sync check`."""

from __future__ import annotations

from pathlib import Path

import pytest

from l2sync.cli.setup.installed_unit import lease_faults

UNIT = (Path(__file__).parents[3] / "systemd/l2sync.service").read_text()
OLD_UNIT = UNIT.replace(" CAP_LEASE", "")


@pytest.mark.parametrize(
    ("unit", "drop_in", "warns"),
    [
        (UNIT, None, False),
        (UNIT, "CAP_SYS_ADMIN", False),
        (UNIT, "~CAP_LEASE", True),
        (UNIT, "", True),
        (OLD_UNIT, None, True),
        (OLD_UNIT, "CAP_SYS_ADMIN", True),
        (OLD_UNIT, "CAP_MKNOD \\\n CAP_LEASE", False),
        (OLD_UNIT, "~", False),
        ("[Service]\n", None, False),
        ("[Service]\n", "~CAP_MKNOD", False),
    ],
    ids=range(10),
)
def test_the_unit_counts_with_its_drop_ins(tmp_path: Path, unit: str, drop_in: str | None, warns: bool) -> None:
    local, packaged = tmp_path / "etc", tmp_path / "lib"
    (local / "l2sync.service.d").mkdir(parents=True)
    packaged.mkdir()
    assert not list(lease_faults([local, packaged]))
    (packaged / "l2sync.service").write_text(UNIT if warns else OLD_UNIT)
    (local / "l2sync.service").write_text(unit)
    if drop_in is not None:
        (local / "l2sync.service.d/more.conf").write_text(f"[Service]\nCapabilityBoundingSet={drop_in}\n")
    found = [(fault.file, fault.fatal) for fault in lease_faults([local, packaged])]
    assert found == [(str(local / "l2sync.service"), False)] * warns
