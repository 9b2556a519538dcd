"""Cases that 0.3.0 got wrong, each alone on a cluster. The site is root:www-data, with the modes 750 and 640."""

from __future__ import annotations

from pathlib import Path

import pytest

from .mishaps import IgnoredCache, OpenLogs, WriterDown
from .sites import Site
from .trial import Cell, Mishap, check

pytestmark = [pytest.mark.root, pytest.mark.slow]

CASES = {
    "setfacl-beside-open-logs": ("setfacl-add-default", OpenLogs),
    "setfacl-and-the-writer-goes-down": ("setfacl-add", WriterDown),
    "setfacl": ("setfacl-add", Mishap),
    "rsync-with-a-new-owner": ("rsync-other-owner", Mishap),
    "chmod-beside-open-logs": ("chmod-open", OpenLogs),
    "chown-beside-open-logs": ("chown-both", OpenLogs),
    "chown-with-an-ignored-cache": ("chown-to-www-data", IgnoredCache),
}


@pytest.mark.parametrize(("job", "mishap"), CASES.values(), ids=CASES)
def test_a_closed_site_stays_up(place: Path, job: str, mishap: type[Mishap]) -> None:
    check(place, [Cell(job, Site(0o750))], mishap)
