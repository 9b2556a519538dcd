"""A scan whose plain files stay packed reports what it would report one by one."""

import time

from l2sync.store.scan import incremental_scan, small_file_reader
from l2sync.store.scan.scan_request import ScanRequest
from l2sync.store.tree_store import run_scan

NAMES = [f"f{number:02}" for number in range(25)]


def fill(directory, text="x"):
    directory.mkdir(exist_ok=True)
    for name in NAMES:
        (directory / name).write_text(text)


def test_only_plain_files_stay_packed(replica):
    a = replica("a")
    for name in ("d", ".m2"):
        fill(a.root / name)
    (a.root / "d/f00").chmod(0o2755)
    seen = run_scan(a.store, ScanRequest(None, in_parts=False)).observations
    assert [item.path for item in seen.exceptions if item.path.startswith(b"d/")] == [b"d/f00"]
    assert len(seen) - len(seen.exceptions) == len(NAMES) - 1
    assert seen == a.store.scan(None)


def test_the_links_of_the_last_portion_follow_its_files(replica, monkeypatch):
    monkeypatch.setattr(incremental_scan, "PORTION", len(NAMES) + 2)
    a = replica("a")
    fill(a.root)
    fill(a.root / "release")
    (a.root / "release" / NAMES[0]).unlink()
    (a.root / "z").symlink_to("release")
    time.sleep(0.03)
    (a.root / "a").symlink_to("z")
    assert a.store.look_on(True)[1]
    last, more = a.store.look_on(False)
    assert ([one.path for one in last[-3:]], more) == ([b"release/f24", b"z", b"a"], False)


def test_a_file_that_vanishes_after_its_reading_is_reported_as_deleted(replica, monkeypatch):
    a = replica("a")
    fill(a.root / "d")
    a.scan()
    fill(a.root / "d", "edited")
    scan_files = small_file_reader.scan_files

    def then_delete(*arguments):
        found = scan_files(*arguments)
        (a.root / "d/f09").unlink()
        return found

    monkeypatch.setattr(small_file_reader, "scan_files", then_delete)
    seen = a.store.scan([b"d/f09/below", *(f"d/{name}".encode() for name in NAMES)])
    assert [one.deleted for one in seen if one.path == b"d/f09"] == [True]
