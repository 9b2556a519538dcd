"""The patterns of a new tree match the work files of package managers and editors, and no content."""

from __future__ import annotations

import pytest

from l2sync.agent.config.file import TreeSection
from l2sync.agent.config.pattern_warnings import status_warnings
from l2sync.agent.config.work_files import WORK_FILES
from l2sync.modtree import TreePath
from l2sync.store.ignore.matcher import IgnoreMatcher

RULES = IgnoreMatcher(WORK_FILES)
WORK = """a.dpkg-new a.dpkg-tmp a.dpkg-dist a.dpkg-remove a.dpkg-backup a.ucf-new a.ucf-dist a.rpmnew a.conf;6b3a9f02
a.apk-new .apk.0123456789abcdef0123456789abcdef0123456789abcdef .#a.conf"""
UNSAVED = ".a.conf.swp .htaccess.swo #a.conf#"
CONTENT = """a.dpkg-old a.dpkg-bak a.ucf-old a.rpmsave a.rpmorig a.save a~ 4913 movie.swf ._movie.swf model.swp app.apk
.apk.json report;20270104 a;file.txt #channel #channel.log dpkg-new"""


@pytest.mark.parametrize("name", WORK.split())
def test_a_work_file_is_ignored_and_keeps_no_deleted_directory(name: str) -> None:
    assert RULES.expendable(TreePath(b"conf.d/" + name.encode()), False)


@pytest.mark.parametrize("name", UNSAVED.split())
def test_unsaved_work_is_ignored_and_kept(name: str) -> None:
    path = TreePath(b"conf.d/" + name.encode())
    assert RULES(path, False) and not RULES.expendable(path, False)


@pytest.mark.parametrize("name", CONTENT.split())
def test_content_is_synced(name: str) -> None:
    assert not RULES(TreePath(b"conf.d/" + name.encode()), False)


def test_the_patterns_cause_no_warning() -> None:
    assert not RULES.warnings and not status_warnings(TreeSection("t", "/t", WORK_FILES))
