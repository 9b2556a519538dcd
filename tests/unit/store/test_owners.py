"""Owners by name in the store: each host has its own accounts, and no owner is ever guessed."""

import os
import time
from dataclasses import replace
from unittest.mock import Mock

import msgspec
import pytest

from l2sync.modtree import OWNER_NAMES, Account, lingering, moved_aside, owner_text
from l2sync.store import TreeOptions
from l2sync.store.owners import name_service
from l2sync.store.scan import incremental_scan
from tests.rig.replica import Replica

pytestmark = pytest.mark.root
BY_NAME = TreeOptions(owners_by_name=True)
ACCOUNTS: dict[str, int] = {}
"""The users, and groups alike, of the host that is at work."""


class Host(Replica):
    def __init__(self, base, name, options=BY_NAME, **ids):
        self.ids = ids
        super().__init__(base, name, options)
        self.scan()

    def __getattribute__(self, name):
        if name == "store":
            ACCOUNTS.clear()
            ACCOUNTS.update(self.ids)
        return super().__getattribute__(name)

    def put(self, path, uid, gid=0, directory=False):
        place = self.root / path
        place.mkdir(exist_ok=True) if directory else place.write_text(path)
        os.chown(place, uid, gid)

    def owner(self, path):
        place = self.root / path
        return (place.stat().st_uid, place.stat().st_gid) if place.exists() else None

    def take_from(self, source, entries):
        """Returns the failures. Unlike `receive`, it goes on without the paths that can't be staged."""
        key, entries = self.stage(source, entries)
        result = self.commit(key, [entry for entry in entries if entry.path not in self.unstaged])
        assert not result.changed
        return self.unstaged | result.failed


@pytest.fixture(autouse=True)
def _name_service(monkeypatch):
    def look_up(question):
        key = question.name if isinstance(question, Account) else question.number
        known = ((name.encode(), number) for name, number in ACCOUNTS.items())
        return name_service.Answer(next((one for one in known if key in one), None), "", time.monotonic_ns())

    monkeypatch.setattr(name_service, "look_up", look_up)


def test_the_index_keeps_what_came_even_if_two_names_have_one_id(tmp_path):
    a, b = Host(tmp_path, "a", nginx=33), Host(tmp_path, "b", www=80, nginx=80)
    a.put("page", 33, 33)
    assert not b.take_from(a, a.scan())
    assert b.owner("page") == (80, 80) and b.entries[b"page"] == a.entries[b"page"]
    b.ids.clear()
    b.reopen()
    assert b.entries[b"page"] == a.entries[b"page"] and not b.scan()


def test_rights_are_checked_on_local_ids(tmp_path):
    a, b = Host(tmp_path, "a", toor=1000), Host(tmp_path, "b", replace(BY_NAME, privileged=False), toor=0)
    a.put("file", 1000)
    assert "root's files are refused" in b.take_from(a, a.scan())[b"file"]


def test_nothing_is_put_into_a_directory_whose_new_group_is_unknown(tmp_path):
    a, b = Host(tmp_path, "a", staff=50, secret=51), Host(tmp_path, "b", staff=60)
    a.put("dir", 0, 50, directory=True)
    (a.root / "dir").chmod(0o750)
    assert not b.take_from(a, a.scan())
    a.put("dir", 0, 51, directory=True)
    assert b.take_from(a, a.scan())[b"dir"].startswith("there is no group 'secret': create it on the host that lacks")
    a.put("dir/key", 0)
    later = a.scan()
    assert "there is no group 'secret'" in b.take_from(a, [a.entries[b"dir"], a.entries[b"dir/key"]])[b"dir/key"]
    assert b.owner("dir/key") is None and not b.store.accounts_added()

    b.ids["secret"] = 61
    assert b.store.accounts_added() and not b.store.accounts_added()
    assert not b.take_from(a, later)
    assert (b.owner("dir"), b.owner("dir/key")) == ((0, 61), (0, 0))


def test_nothing_is_sent_from_a_directory_whose_owner_has_no_name(tmp_path):
    a = Host(tmp_path, "a")
    a.put("dir", 0, directory=True)
    a.scan()
    a.put("dir", 77, directory=True)
    a.put("dir/key", 0)
    assert not a.scan(b"dir/key")
    assert a.store.unreadable.keys() == {b"dir", b"dir/key"} and "user 77 has no name" in a.store.unreadable[b"dir"]
    a.put("dir", 0, directory=True)
    assert [entry.path for entry in a.scan(b"dir")] == [b"dir", b"dir/key"]
    assert not a.store.unreadable


def test_a_deletion_needs_no_account_and_keeps_the_names(tmp_path):
    a, b = Host(tmp_path, "a", ann=1001), Host(tmp_path, "b", ann=2001)
    a.put("file", 1001, 1001)
    assert not b.take_from(a, a.scan())
    assert owner_text(moved_aside(a.entries[b"file"])) == "ann:ann"
    b.ids.clear()
    (a.root / "file").unlink()
    assert not b.take_from(a, a.scan())
    assert b.owner("file") is None
    b.ids["ann"] = 2002
    assert not b.take_from(a, [lingering(a.entries[b"file"])])
    assert b.owner("file") == (2002, 2002)


def test_a_renumbered_account_makes_no_new_version(tmp_path):
    a, b = Host(tmp_path, "a", ann=1001), Host(tmp_path, "b", ann=2001)
    a.put("dir", 1001, directory=True)
    assert not b.take_from(a, a.scan())
    b.ids["ann"] = 2002
    b.put("dir", 2002, directory=True)
    assert not b.scan()
    a.put("dir/file", 1001)
    assert not b.take_from(a, a.scan())
    assert b.owner("dir/file") == (2002, 0)


def test_a_directory_that_kept_an_account_s_old_id_is_not_given_to_its_new_holder(tmp_path):
    a, b = Host(tmp_path, "a", ann=1001), Host(tmp_path, "b", ann=2001)
    a.put("dir", 1001, directory=True)
    assert not b.take_from(a, a.scan())
    b.ids = {"ann": 2002, "bob": 2001}
    a.put("dir/file", 0)
    assert not b.take_from(a, a.scan())
    assert b.owner("dir") == (2002, 0) and not b.scan()


def test_a_commit_that_a_crash_cut_short_is_adopted_with_its_names(tmp_path, monkeypatch):
    a, b = Host(tmp_path, "a", ann=1001), Host(tmp_path, "b", ann=2001)
    a.put("file", 1001)
    key, entries = b.stage(a, a.scan()[-1:])
    monkeypatch.setattr(b.store.index, "put", Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        b.commit(key, entries)
    b.reopen()
    assert b.entries[b"file"] == a.entries[b"file"] and b.owner("file") == (2001, 0)


def test_only_its_author_names_what_was_written_with_numbers(tmp_path):
    a, b = Host(tmp_path, "a", TreeOptions(), cert=105), Host(tmp_path, "b", TreeOptions(), cert=110, mail=105)
    a.put("key", 0, 105)
    numeric = a.scan()
    assert not b.take_from(a, numeric)
    for host in (a, b):
        host.options = BY_NAME
        host.reopen()
    newcomer = Host(tmp_path, "c", mail=105)
    assert "a wrote it before" in newcomer.take_from(b, numeric)[b"key"]
    assert not b.scan()
    assert not b.take_from(a, a.scan())
    assert b.owner("key") == (0, 110)

    b.options = TreeOptions()
    b.reopen()
    assert not b.entries and b.store.lost
    assert [entry.gid for entry in b.scan() if entry.path] == [110]


@pytest.mark.parametrize("names", [b"", b"x\0\0u", b"uann", b"u" + b"\xff" * 5000])
def test_an_id_without_its_name_is_refused(tmp_path, names):
    a, b = Host(tmp_path, "a", bob=1001), Host(tmp_path, "b", ann=2001, bob=2002)
    a.put("file", 1001)
    forged = msgspec.structs.replace(a.scan()[-1], xattrs=((OWNER_NAMES, names),))
    assert b"file" in b.take_from(a, [forged]) and b.owner("file") is None


def test_no_later_portion_is_sent_from_a_directory_whose_owner_has_no_name(tmp_path, monkeypatch):
    monkeypatch.setattr(incremental_scan, "PORTION", 2)
    a = Host(tmp_path, "a")
    a.put("dir", 77, directory=True)
    for path in ("dir/1", "dir/2", "dir/1/deep", "dir/2/deep"):
        a.put(path, 0, directory=True)
    seen, more = a.store.look_at([b"dir"])
    assert more
    while more:
        part, more = a.store.look_on(anew=False)
        seen += part
    assert [one.path for one in seen if one.path] == []


def test_a_link_waits_for_a_new_target_whose_owner_has_no_name(tmp_path):
    a = Host(tmp_path, "a")
    a.put("release", 0, directory=True)
    a.put("release/page", 77)
    a.scan()
    (a.root / "current").symlink_to("release")
    (a.root / "other").symlink_to("elsewhere")
    assert [entry.path for entry in a.scan(b"current", b"other") if entry.path] == [b"other"]
    assert a.store.unreadable[b"current"].startswith("the link waits for release/page: user 77 has no name")
    a.ids["ann"] = 77
    assert [entry.path for entry in a.scan(b"release/page")] == [b"release/page"]
    assert [entry.path for entry in a.scan(*a.store.unsettled)] == [b"current"] and not a.store.unreadable


def test_the_former_target_of_a_held_link_is_deleted_after_it(tmp_path):
    a = Host(tmp_path, "a")
    for path in ("old", "new"):
        a.put(path, 0, directory=True)
    for path in ("old/page", "other"):
        a.put(path, 0)
    (a.root / "current").symlink_to("old")
    a.scan()
    a.put("new/page", 77)
    for path in ("current", "old/page", "other"):
        (a.root / path).unlink()
    (a.root / "current").symlink_to("new")
    (a.root / "old").rmdir()
    assert [entry.path for entry in a.scan() if entry.deleted] == [b"other"]
    assert a.store.unreadable[b"old/page"].startswith("its deletion waits for the link current: the link waits for")
    a.ids["ann"] = 77
    a.scan(b"new/page")
    assert {entry.path for entry in a.scan(*a.store.unsettled)} >= {b"current", b"old", b"old/page"}
    assert not a.store.unreadable
