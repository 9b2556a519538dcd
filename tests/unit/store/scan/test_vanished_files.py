"""Many named files of one directory are found missing together, as they would be one by one."""

import tempfile
from pathlib import Path

from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.modtree import Kind, TreePath
from l2sync.store import TreeOptions
from tests.rig.replica import Replica

FATES = {
    "deleted": lambda file: file.unlink(),
    "unchanged": lambda file: None,
    "edited": lambda file: file.write_text("new content"),
    "a directory": lambda file: (file.unlink(), file.mkdir()),
    "a dangling link": lambda file: (file.unlink(), file.symlink_to("nowhere")),
}


@settings(max_examples=10, deadline=None)
@given(st.lists(st.sampled_from(list(FATES)), min_size=20, max_size=24))
def test_only_the_deleted_ones_are_reported_as_missing(fates):
    with tempfile.TemporaryDirectory() as place:
        host = Replica(Path(place), "a", TreeOptions())
        (host.root / "d").mkdir()
        fates = {f"d/{number:02}": fate for number, fate in enumerate(["deleted", *fates])}
        for path in fates:
            (host.root / path).write_text("old")
        host.scan()
        for path, fate in fates.items():
            FATES[fate](host.root / path)
        made = host.scan(*map(str.encode, fates), b"d/never there")
        found = {entry.path.decode(): entry.deleted for entry in made if entry.path != b"d"}
        assert found == {path: fate == "deleted" for path, fate in fates.items() if fate != "unchanged"}
        assert host.scan(*map(str.encode, fates)) == []
        host.store.close()


def test_living_rows_below_a_deleted_directory_are_reported_too(replica):
    host = replica("a")
    (host.root / "d").mkdir()
    (host.root / "d").joinpath("x\udcff").mkdir()
    (host.root / "d/x\udcff/file").touch()
    paths = [TreePath(b"d/%02d" % number) for number in range(20)]
    host.scan()
    (host.root / "d/x\udcff/file").unlink()
    (host.root / "d/x\udcff").rmdir()
    host.take(seen for seen in host.store.scan(None) if seen.path != b"d/x\xff/file")
    made = host.scan(*paths, b"d/x\xff")
    assert [(entry.path, entry.kind) for entry in made] == [(b"d/x\xff/file", Kind.TOMBSTONE)]
