"""A store to a mapped page that is already dirty changes no time stamp, on any file system."""

import mmap
import os
import time

import pytest

from l2sync.store.scan import scan_session

CASES = {"one": (1, 3), "packed": (5, 3), "large": (1, 3 << 20)}


@pytest.fixture(params=CASES)
def mapping(request, replica):
    """Two trees, and a mapping of `f` in the second, with a dirty page that is older than `close_wait_s`."""
    (count, size), a, b = CASES[request.param], replica("a"), replica("b")
    for name in "fedcb"[:count]:
        (a.root / name).write_bytes(b"o" * size)
    b.scan()
    b.mirror(a)
    with (b.root / "f").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:3] = b"one"
        os.utime(file.fileno(), (time.time() - 60,) * 2)
        yield a, b, mapped


def scan_and_store_after_the_read(b, mapped):
    real = scan_session.make_durable

    def store(*arguments):
        mapped[:3] = b"end"
        return real(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(scan_session, "make_durable", store)
        assert b"f" in [entry.path for entry in b.scan()]
    mapped.close()


def test_a_store_after_the_read_is_found(mapping):
    _, b, mapped = mapping
    scan_and_store_after_the_read(b, mapped)
    assert [entry.path for entry in b.scan()] == [b"f"]


def test_it_is_found_if_the_page_was_dirtied_again_before_the_read(mapping, monkeypatch):
    _, b, mapped = mapping
    real, stores = os.fdatasync, [b"two"]

    def store(fd):
        real(fd)
        if stores:
            mapped[:3] = stores.pop()

    monkeypatch.setattr(os, "fdatasync", store)
    scan_and_store_after_the_read(b, mapped)
    assert [entry.path for entry in b.scan()] == [b"f"]


def test_a_commit_does_not_replace_it(mapping):
    a, b, mapped = mapping
    scan_and_store_after_the_read(b, mapped)
    (a.root / "f").write_text("new")
    assert b.mirror(a).changed == [b"f"] and (b.root / "f").read_bytes()[:3] == b"end"


def test_a_closed_file_is_not_written_back_before_the_read(mapping, replica, monkeypatch):
    c = replica("c")
    (c.root / "f").write_bytes((mapping[0].root / "f").read_bytes())
    monkeypatch.setattr(os, "fdatasync", pytest.fail)
    assert b"f" in [entry.path for entry in c.scan()]
