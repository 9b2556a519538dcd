"""The walk that measures files ahead of a scan, and its groups."""

from itertools import chain
from pathlib import Path

import pytest

from l2sync.agent.runtime.scan_forecast import group_files
from l2sync.modtree import TreePath
from l2sync.store.fs.stat import signature
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.root.mounts import View
from l2sync.store.scan.file_sizes import FileSizes


@pytest.mark.parametrize("tops", [[b""], [b"site", b"site/a", b"top", b"gone/file", b"link/secret", b"cache/c"]])
def test_each_synced_file_is_listed_once(tmp_path: Path, tops: list[TreePath]) -> None:
    root = tmp_path / "tree"
    for name in "top", "site/a", "site/deep/b", "site/x.tmp", "cache/c", ".l2sync/staged", "../outside/secret":
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("content")
    (root / "link").symlink_to("../outside")
    sizes = FileSizes(root, IgnoreMatcher(["*.tmp", "cache/"]), View())
    assert sorted(path for path, _ in chain(*sizes.walk(tops))) == [b"site/a", b"site/deep/b", b"top"]
    assert sizes.complete


def test_groups_keep_the_sum_and_grow_with_the_number_of_files(tmp_path: Path) -> None:
    with open(tmp_path / "large", "wb") as file:
        file.truncate(4 << 20)
    signed = signature((tmp_path / "large").stat())
    groups = list(group_files((TreePath(b"f%d" % number), signed) for number in range(30_001)))
    assert groups[0].files == 1 and len(groups) < 5000
    assert (sum(one.files for one in groups), sum(one.total_size for one in groups)) == (30_001, 30_001 << 22)
