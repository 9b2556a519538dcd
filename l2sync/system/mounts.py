"""Finds file systems that this host is set up to mount, and has not mounted yet."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

FSTAB = Path("/etc/fstab")
UNIT_DIRECTORIES = (Path("/etc/systemd/system"), Path("/run/systemd/system"))
_MOUNTED = Path("/proc/self/mountinfo")


def pending_mount(path: str | Path, fstab: Path = FSTAB, units: Sequence[Path] = UNIT_DIRECTORIES) -> Path | None:
    """The mount point at or above a path that fstab(5) or a mount unit names, and on which nothing is mounted."""
    place = Path(os.path.realpath(path))
    mounted = [Path(fields[4]) for fields in _rows(_MOUNTED)]
    for written, is_bind in sorted((*_of_fstab(fstab), *_of_units(units))):
        point = Path(os.path.realpath(written))
        # A service's sandbox binds directories onto themselves, so the table alone would pass an empty mount point.
        if place.is_relative_to(point) and not (point in mounted if is_bind else os.path.ismount(point)):
            return point
    return None


def mount_unit(point: Path) -> str:
    """The name of the mount unit of an absolute path other than `/`, escaped as in systemd.unit(5)."""
    name = re.sub(rb"^\.|[^A-Za-z0-9:_./]", lambda found: rb"\x%02x" % found[0][0], bytes(point).strip(b"/"))
    return name.decode().replace("/", "-") + ".mount"


def _of_fstab(fstab: Path) -> Iterator[tuple[str, bool]]:
    """Each mount point, and whether it is that of a bind mount."""
    for fields in _rows(fstab):
        if len(fields) >= 2 and not fields[0].startswith("#") and fields[1].startswith("/"):
            yield fields[1], _binds("".join(fields[3:4]))


def _of_units(directories: Sequence[Path]) -> Iterator[tuple[str, bool]]:
    for unit in (unit for directory in directories for unit in directory.glob("*.mount")):
        values = dict(re.findall(r"(?m)^[ \t]*(Where|Options)[ \t]*=[ \t]*(.*?)[ \t]*$", _text(unit)))
        if values.get("Where", "").startswith("/"):
            yield values["Where"], _binds(values.get("Options", ""))


def _binds(options: str) -> bool:
    return not {"bind", "rbind"}.isdisjoint(options.split(","))


def _rows(table: Path) -> Iterator[list[str]]:
    """The fields of each line, with octal escapes such as ``\\040`` resolved."""
    for line in _text(table).split("\n"):
        fields = re.findall(r"[^ \t]+", line)
        if fields:
            yield [re.sub(r"\\(?!000)([01][0-7]{2})", lambda found: chr(int(found[1], 8)), one) for one in fields]


def _text(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes()).replace("\0", "")
    except OSError:
        return ""
