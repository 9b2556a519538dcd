"""Lets the Debian package take over from an installation by hand or by `service install`. Its postinst runs this."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from pathlib import Path

from l2sync.cli.base.output import say
from l2sync.system.shared_files import shared_directory

from .environment import Environment
from .host_files import LAUNCHER, UNITS, host_files, unit_names
from .marked_files import MarkedFiles

PROGRAM = Path("/usr/bin/l2sync")
_PACKAGE = Environment(PROGRAM, Path("/usr/lib/l2sync/bin/python"), ())
_PACKAGE_UNITS = Path("/lib/systemd/system")
_MANUAL_PREFIX = Path("/opt/l2sync")
_RUNS_L2SYNC = re.compile(r'^ExecStart=(?:"(/[^"]*/l2sync)"|(/\S*/l2sync)) ', re.MULTILINE)


def take_over(root: Path, shared: Path, *, reinstall: bool) -> Iterator[str]:
    """Remove what would hide the package's files. Yields lines for the user, and raises OSError.

    After a removal of the package, a unit in /etc is the administrator's override, unless it runs another l2sync.
    """
    units, _ = unit_names(file.path for file in host_files(_PACKAGE, shared))
    launcher = _below(root, LAUNCHER)
    is_ours = launcher.is_symlink() and launcher.readlink() == PROGRAM
    programs = _programs(root, units) - ({PROGRAM, LAUNCHER} if is_ours else {PROGRAM})
    if reinstall and not programs:
        return
    had_launcher = launcher.is_symlink() or launcher.exists()
    yield from MarkedFiles(root).retire(_PACKAGE, shared)
    if had_launcher:  # cron lines and the users' own units name it
        launcher.symlink_to(PROGRAM)
    for link in [*_below(root, UNITS).glob("*.wants/*"), *_below(root, UNITS).glob("*.requires/*")]:
        if link.name in units and link.is_symlink():  # what was enabled stays so
            link.unlink()
            link.symlink_to(_PACKAGE_UNITS / link.name)
    if _below(root, _MANUAL_PREFIX).is_dir():
        yield f"the package has taken over; to delete the earlier installation: rm -r {_MANUAL_PREFIX}"
    elif programs:
        yield "the package has taken over; uninstall the earlier copy with pip, pipx or uv"


def _programs(root: Path, units: list[str]) -> set[Path]:
    """The copies of l2sync that the units in /etc run."""
    files = (_below(root, UNITS / unit) for unit in units)
    texts = (file.read_text(errors="replace") for file in files if file.is_file())
    return {Path(quoted or plain) for text in texts for quoted, plain in _RUNS_L2SYNC.findall(text)}


def _below(root: Path, path: Path) -> Path:
    return root / path.relative_to("/")


def main() -> None:
    try:
        for line in take_over(Path("/"), shared_directory(), reinstall="--reinstall" in sys.argv):
            say(f"l2sync: {line}")
    except OSError as error:
        reason = f"{error.filename}: {error.strerror}"
        sys.exit(f"l2sync: the earlier installation can't be removed: {reason}. Correct that, and run: apt -f install")


if __name__ == "__main__":
    main()
