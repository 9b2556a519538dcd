"""A preview of a tree learns nothing from the file system of its temporary directory."""

import os
from contextlib import closing

from l2sync.store.fs.tree_root import Beneath


def test_a_preview_makes_no_probe_in_its_temporary_directory(tmp_path):
    (temporary := tmp_path / "temporary").mkdir()
    with closing(Beneath(tmp_path)) as beneath:
        beneath.home.only_look(os.open(temporary, os.O_RDONLY))
        temporary.rmdir()  # so each probe would fail
        assert beneath.home.fine_times and beneath.home.xattrs.lacking == []
