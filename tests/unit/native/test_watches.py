"""The loops that watch many files until their first change."""

import os
import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from inotify_simple import INotify

from l2sync.native import twin

from .test_files import opened

CHANGES = {
    "write": lambda file: file.write_text("new"),
    "open": lambda file: file.open("r+").close(),
    "utime": os.utime,
    "link": lambda file: os.link(file, f"{file}-link"),
    "unlink": os.unlink,
    "rename and write": lambda file: file.rename(f"{file}-moved").write_text("new"),
}
HARMLESS = {"read": Path.read_text, "rename": lambda file: file.rename(f"{file}-moved")}


@pytest.fixture(scope="module")
def inotify():
    with INotify() as instance:
        yield instance.fileno()


@settings(max_examples=30, deadline=None)
@given(st.lists(st.sampled_from([*CHANGES, *HARMLESS]), max_size=8))
def test_a_watch_lasts_exactly_until_a_change(compiled, inotify, acts):
    for native in compiled, twin:
        with tempfile.TemporaryDirectory() as root, opened(root) as directory:
            files = [Path(root, str(number)) for number in range(len(acts))]
            for file in files:
                file.write_text("old")
            watches = native.add_watches(inotify, directory, [file.name.encode() for file in files])
            for file, act in zip(files, acts, strict=True):
                (CHANGES | HARMLESS)[act](file)
            assert native.remove_watches(inotify, watches) == [act in HARMLESS for act in acts]
            assert "inotify" not in Path(f"/proc/self/fdinfo/{inotify}").read_text()


def test_a_refused_watch_counts_as_a_change(native, inotify, tmp_path):
    (tmp_path / "f").touch()
    (tmp_path / "link").symlink_to("none")
    with opened(tmp_path) as directory:
        watches = native.add_watches(inotify, directory, [b"f", b"link", b"f", b"none", b"n" * 5000])
        assert native.add_watches(-1, directory, [b"f"]) == [-1]
    assert watches[2:] == [-1] * 3
    assert native.remove_watches(inotify, watches) == [True, True, False, False, False]


@pytest.mark.slow
def test_a_full_queue_hides_no_change(native, tmp_path):
    (tmp_path / "f").touch()
    with INotify() as instance, opened(tmp_path) as directory:
        for _ in range(int(Path("/proc/sys/fs/inotify/max_queued_events").read_text()) + 1):
            native.remove_watches(instance.fileno(), native.add_watches(instance.fileno(), directory, [b"f"]))
        watches = native.add_watches(instance.fileno(), directory, [b"f"])
        (tmp_path / "f").write_text("new")
        assert watches != [-1]
        assert native.remove_watches(instance.fileno(), watches) == [False]
