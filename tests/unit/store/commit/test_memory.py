"""A commit's memory is freed when it ends. The agent collects garbage rarely, so a reference cycle would keep it."""

import gc


def test_a_scan_and_a_commit_leave_no_reference_cycles(pair):
    source, target = pair
    (source.root / "directory").mkdir()
    (source.root / "directory/file").write_text("content")
    (source.root / "link").symlink_to("directory")
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        target.mirror(source)
        gc.collect()
        ours = {type(one).__name__ for one in gc.garbage if type(one).__module__.startswith("l2sync.store.")}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
    assert (target.root / "link/file").read_text() == "content"
    assert not ours
