"""Repacking and compaction are no mass deletion; the loss of a store is one. And the counts of a held deletion."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path

import pytest

from l2sync.modtree import Kind, Observation, TreePath
from l2sync.node.deletions.repacks import RECENT

from .test_deletion_window import Given, S, named


def file(path: bytes, size: int, mtime_ns: int = 1) -> Observation:
    chunks = sha256(b"%s %d" % (path, size)).digest() + size.to_bytes(4, "big")
    return Observation(path=TreePath(path), kind=Kind.FILE, size=size, chunks=chunks, mtime_ns=mtime_ns)


def hashed(number: int) -> bytes:
    return sha256(b"%d" % number).hexdigest().encode()


class Checkout:
    """A real git repository, whose changes a guard is told."""

    def __init__(self, place: Path) -> None:
        self.place, self.tree, self._seen = place, Given(0), dict[bytes, Observation]()
        self.git("init", "-q", "--template=")
        for number in range(60):
            (place / "page.txt").write_text("the same line\n" * 2000 + f"{number}\n")
            shutil.copy(place / "page.txt", place / f"page{number}.txt")
        self.git("add", ".")
        self.git("commit", "-qm", "many")
        for page in place.glob("page?*.txt"):
            page.unlink()
        self.git("commit", "-qam", "few")
        self.git("update-ref", "--stdin", text="".join(f"create refs/tags/v{number} HEAD\n" for number in range(150)))
        self.scan()

    def git(self, *words: str, text: str = "") -> None:
        settings = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
        subprocess.run(["git", *settings, *words], cwd=self.place, env=environment, input=text.encode(), check=True)

    def _entries(self) -> Iterator[Observation]:
        for place in sorted(self.place.rglob("*")):
            path, status = TreePath(bytes(place.relative_to(self.place))), place.stat()
            yield (
                Observation(path=path, kind=Kind.DIR)
                if place.is_dir()
                else file(path, status.st_size, status.st_mtime_ns)
            )

    def scan(self) -> list[TreePath]:
        """Report the changes, and let them come to rest. Returns the paths that have vanished."""
        before, self._seen = self._seen, {one.path: one for one in self._entries()}
        gone = [TreePath(path) for path in before if path not in self._seen]
        changed = [one for one in self._seen.values() if before.get(one.path) != one]
        self.tree.look(*changed, *(Observation(path=path, kind=Kind.TOMBSTONE) for path in gone))
        self.tree.wait(2 * S)
        return gone


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    if shutil.which("git") is None:
        pytest.skip("needs git")
    return Checkout(tmp_path)


@pytest.mark.system
def test_git_gc_is_not_held_and_removing_the_repository_afterwards_is(checkout: Checkout) -> None:
    checkout.git("gc", "-q")
    gone = checkout.scan()
    assert len(gone) > 250 and checkout.tree.told(gone) == len(gone)
    for number in range(30):
        (checkout.place / ".git" / f"hook{number}").write_text(str(number))
    checkout.scan()
    shutil.rmtree(checkout.place / ".git")
    gone = checkout.scan()
    assert checkout.tree.told(gone) == 0 and checkout.tree.reason


@pytest.mark.system
@pytest.mark.parametrize("removed", [(".git",), (".git/objects", ".git/refs")])
def test_removing_a_repository_is_held(checkout: Checkout, removed: tuple[str, ...]) -> None:
    for path in removed:
        shutil.rmtree(checkout.place / path)
    gone, left = checkout.scan(), len(list(checkout.place.rglob("*")))
    assert checkout.tree.told(gone) == 0
    assert checkout.tree.reason.startswith(f"{len(gone)} of {len(gone) + left} entries are missing")


LOOSE = [file(b"objects/%s/%s" % (hashed(n)[:2], hashed(n)[2:40]), 300) for n in range(100)]
INDEX = file(b"objects/pack/pack-%s.idx" % hashed(0)[:40], 1072 + 28 * 100, 2)
STORES = {
    "git": (LOOSE, [INDEX]),
    "mercurial": (
        [file(b"cache/repo/%s/%s/%s" % (hashed(n)[:2], hashed(n)[2:40], hashed(-n)[:40]), 9000) for n in range(100)],
        [file(b"cache/repo/packs/%s.dataidx" % hashed(0)[:40], 5000, 2)],
    ),
    "subversion": ([file(b"db/revs/0/%d" % n, 900) for n in range(100)], [file(b"db/revs/0.pack/pack", 90_000, 2)]),
    "borg": ([file(b"data/0/%d" % n, 5000) for n in range(100)], [file(b"data/1/1000", 300_000, 2)]),
    "restic": (
        [file(b"data/%s/%s" % (hashed(n)[:2], hashed(n)), 100_000) for n in range(100)],
        [file(b"data/%s/%s" % (hashed(n)[:2], hashed(n)), 2_000_000, 2) for n in range(100, 103)],
    ),
    "leveldb": (
        [file(b"db/%06d.ldb" % n, 2_000_000) for n in range(100)],
        [file(b"db/%06d.ldb" % n, 2_000_000, 2) for n in range(100, 130)],
    ),
}
LOSSES = {
    "another source": ([file(b"www/page%d.html" % n, 300) for n in range(100)], [file(b"www/1000", 10**6, 2)]),
    "photos": ([file(b"photos/%04d.jpg" % n, 300) for n in range(100)], [file(b"photos/0100.jpg", 10**6, 2)]),
    "newer files of a store": (LOOSE, [file(b"objects/ff/" + hashed(n), 600, 2) for n in range(30)]),
    "a small pack": (LOOSE, [file(INDEX.path, 500, 2)]),
    "an older pack": (LOOSE, [file(INDEX.path, INDEX.size, 0)]),
    "a pack elsewhere": (LOOSE, [file(b"other/" + INDEX.path, INDEX.size, 2)]),
}


def replaced(old: list[Observation], new: list[Observation], pause: int = 0) -> Given:
    tree = Given(0)
    tree.look(*old)
    tree.wait(S)
    tree.look(*new)
    tree.wait(pause)
    tree.delete(one.path for one in old)
    tree.wait(2 * S)
    return tree


@pytest.mark.parametrize("store", STORES)
def test_compaction_is_not_held(store: str) -> None:
    old, new = STORES[store]
    assert replaced(old, new).told(one.path for one in old) == len(old)


@pytest.mark.parametrize("case", LOSSES)
def test_new_files_that_cannot_have_the_lost_content_excuse_nothing(case: str) -> None:
    old, new = LOSSES[case]
    tree = replaced(old, new)
    assert tree.told(one.path for one in old) == 0 and tree.reason


def test_a_pack_excuses_nothing_when_it_is_old_or_lost_itself() -> None:
    assert replaced(LOOSE, [INDEX], pause=RECENT + S).reason
    assert replaced([*LOOSE, INDEX], []).reason


def test_a_pack_that_is_reported_after_the_deletions_ends_the_hold() -> None:
    tree = replaced(LOOSE, [])
    assert tree.reason
    tree.look(INDEX)
    tree.wait(2 * S)
    assert tree.told(one.path for one in LOOSE) == len(LOOSE) and not tree.asked


def test_repacking_neither_hides_another_loss_nor_adds_to_it() -> None:
    for deleted, held in ((30, False), (150, True)):
        tree = Given(160)
        tree.look(*LOOSE, INDEX)
        tree.delete([*(one.path for one in LOOSE), *tree.old[:deleted]])
        tree.wait(2 * S)
        assert tree.reason.startswith("250 of 261 entries are missing") if held else not tree.reason


def test_the_counts_include_young_entries_that_remain() -> None:
    tree = Given(1)
    tree.delete(tree.old)  # a lock file
    tree.make(young := named(b"f", 385))
    tree.delete(young[:315])
    tree.wait(S)
    assert tree.reason.startswith("315 of 385 entries are missing (82 %")
