"""Which deletions go at once, which wait, and which are too much: the rules alone, with no disk and no other node."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from l2sync.frames import Decision, Verdict
from l2sync.modtree import Entry, Kind, ModTree, Observation, TreePath, VersionVector, child_path, merge, to_entry
from l2sync.node.api import Commit, Committed, NodeSettings, Persist, TreeSetup
from l2sync.node.base.component import Sender
from l2sync.node.deletions import deletion_window
from l2sync.node.deletions.deletion_guard import LEAST, losses
from l2sync.node.deletions.deletion_hold import HoldManager
from l2sync.node.deletions.deletion_window import WINDOW
from l2sync.node.deletions.local_undo import make_way
from l2sync.node.deletions.pending_deletions import PendingDeletions
from l2sync.node.receive.batch_commits import BatchCommits
from l2sync.node.tree.shared_tree import InitialScan, SharedTree

S = 1_000_000_000
GRACE = 5 * S


class Given:
    """A tree of so many files that others have, too, and what its users do to it; time in ns."""

    def __init__(self, files: int, percent: int = 50) -> None:
        self.old = named(b"old", files)
        known = ModTree([self.entry(path) for path in self.old])
        self.shared = SharedTree(
            TreeSetup("t", "/t", 1, 1, known, percent, brake_grace=GRACE), NodeSettings(), Random(0).randbytes
        )
        self.shared.initial_scan = InitialScan.DONE
        self.now = 0
        self.asked = False
        self.ctx = SimpleNamespace(trees={"t": self.shared}, notify=self._notify, day=lambda now: None, timed_at=0)
        self.ctx.emit, self.ctx.name = lambda effect: None, "a"
        self.pending_deletions = PendingDeletions(cast(Any, self.ctx), lambda *_: None)

    def entry(self, path: TreePath) -> Entry:
        chunks = bytes(path).rjust(32, b"\0")[-32:] + (1).to_bytes(4, "big")
        return Entry(path=path, kind=Kind.FILE, size=1, chunks=chunks, version=VersionVector(((1, 1),)), dot=(1, 1))

    def _notify(self, event: str, level: str = "info", **_: object) -> None:
        self.asked |= event == "tree_held"

    def wait(self, duration: int) -> None:
        """Let time pass."""
        end = self.now + duration
        self._tell()
        while (due := self.pending_deletions.next_deadline()) is not None and due <= end:
            self.now = self.ctx.timed_at = max(self.now, due)
            self.pending_deletions.handle_timer(self.now)
            if (held := self.shared.holds.deletions) is not None and held.scans_asked_at is not None:
                self.pending_deletions.scans_done(self.shared, held.scans_asked_at)  # this disk never lags
            self._tell()
        self.now = self.ctx.timed_at = end

    def _tell(self) -> None:
        self._write(self.shared.found)
        self.shared.found.take(len(self.shared.found))

    def _write(self, found: Iterable[Observation]) -> None:
        self.shared.observe(found, "a", self.now)

    def look(self, *seen: Observation) -> None:
        """A look at the disk found this."""
        if self.shared.deletion_guard.off(self.now):
            self._write(seen)
        else:
            self._write(self.pending_deletions.sift(self.shared, seen, losses(self.shared.tree, seen), self.now))

    def make(self, paths: Iterable[TreePath]) -> None:
        self.look(*map(self.entry, paths))

    def delete(self, paths: Iterable[TreePath]) -> None:
        self.look(*(Observation(path=path, kind=Kind.TOMBSTONE) for path in paths))

    def told(self, paths: Iterable[TreePath]) -> int:
        """How many of these the others know to be deleted."""
        entries = [self.shared.tree.get(path) for path in paths]
        return sum(entry is not None and entry.deleted for entry in entries)

    @property
    def reason(self) -> str:
        held = self.shared.holds.deletions
        return "" if held is None or held.loss is None else str(held.loss)


def named(prefix: bytes, count: int) -> list[TreePath]:
    return [TreePath(prefix + b"%d" % number) for number in range(count)]


def test_few_go_at_once_and_many_when_they_have_come_to_rest() -> None:
    tree = Given(1000)
    tree.delete(tree.old[: LEAST - 1])
    assert tree.told(tree.old) == LEAST - 1
    tree.delete(tree.old[LEAST:400])
    tree.wait(S // 2)
    tree.delete(tree.old[400:410])
    tree.wait(S - 1)
    assert tree.told(tree.old) == LEAST - 1
    tree.wait(1)
    assert tree.told(tree.old) == 409 and tree.reason == ""


def test_a_brake_that_is_off_holds_nothing() -> None:
    tree = Given(60, percent=100)
    tree.delete(tree.old)
    assert tree.told(tree.old) == 60


def test_what_is_made_and_deleted_within_the_window_does_not_add_up() -> None:
    tree = Given(1000)
    for round_ in range(50):
        temporary = named(b"t%d-" % round_, 15)
        tree.make(temporary)
        tree.delete(temporary)
        assert tree.told(temporary) == 15, "at once"
        tree.wait(S)
    tree.delete(tree.old[:400])
    tree.wait(S)
    assert tree.told(tree.old) == 400, "not half of what there was"
    tree.delete(tree.old[400:520])
    tree.wait(S)
    assert tree.told(tree.old) == 400 and tree.reason.startswith("520 of 1,000 entries are missing (52 %")


def test_what_goes_at_once_counts_however_young_it_is() -> None:
    tree = Given(10)
    made = named(b"f", 100)
    tree.make(made)
    tree.delete(made)
    tree.wait(S)
    assert tree.told(made) == 0 and tree.reason.startswith(
        "100 of 110 entries are missing (91 %, the limit is 50 % within a"
    )


def test_a_tree_that_is_removed_bit_by_bit_is_held() -> None:
    tree = Given(100)
    for path in tree.old:
        tree.delete([path])
        tree.wait(S // 10)
    tree.wait(S)
    assert tree.told(tree.old) == LEAST - 1 and tree.reason.startswith("100 of 100 entries are missing")


def test_a_steady_trickle_waits_for_two_seconds_at_the_most() -> None:
    tree = Given(5000)
    for at, path in enumerate(tree.old[:200]):
        tree.delete([path])
        tree.wait(S // 10)
        assert tree.told(tree.old[: at + 1]) >= at - 30


def test_a_path_that_goes_and_comes_back_is_not_lost() -> None:
    tree = Given(100)
    for _ in range(20):
        tree.delete(tree.old[:30])
        tree.wait(S)
        tree.make(tree.old[:30])
    tree.delete(tree.old[:50])
    tree.wait(S)
    assert tree.told(tree.old) == 50
    tree.delete(tree.old[50:80])
    tree.wait(S)
    assert tree.told(tree.old) == 50


def test_a_path_told_twice_counts_once() -> None:
    tree = Given(100)
    tree.delete(tree.old[:30] * 10)
    tree.delete(tree.old[:30])
    tree.wait(S)
    assert tree.told(tree.old) == 30


def test_what_is_new_does_not_hide_how_much_of_the_old_goes() -> None:
    tree = Given(LEAST)
    tree.delete(tree.old[:1])
    tree.make(named(b"new", 1000))
    tree.delete(tree.old[1:])
    tree.wait(S)
    assert tree.told(tree.old) == 1 and tree.reason.startswith("20 of 20 entries are missing")


def test_more_new_paths_than_are_remembered_count_in_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deletion_window, "MAX_BYTES", 100)
    tree = Given(LEAST)
    tree.make(many := named(b"f", 200))
    tree.delete(many[:150])
    tree.wait(S)
    assert tree.told(many) == 0 and tree.reason, "held too early rather than too late"


def test_what_was_moved_is_no_loss_whichever_is_seen_first() -> None:
    for first in (True, False):
        tree = Given(100)
        moved = [Observation(**{**fields(tree.entry(path)), "path": TreePath(b"d/" + path)}) for path in tree.old]
        if first:
            tree.look(*moved)
        tree.delete(tree.old)
        if not first:
            tree.wait(S // 2)
            tree.look(*moved)
        assert tree.told(tree.old) == 100 and tree.reason == ""


def fields(seen: Observation) -> dict[str, Any]:
    return {name: getattr(seen, name) for name in Observation.__struct_fields__}


def test_a_checkout_lets_nothing_go_that_is_held() -> None:
    tree = Given(0)
    uploads, head = named(b"w/uploads", 100), TreePath(b"w/.git/HEAD")  # git does not have them
    tree.make([*uploads, *named(b"w/src", 30), head])
    tree.wait(2 * WINDOW)
    tree.delete(uploads)
    tree.look(Observation(**{**fields(tree.entry(head)), "mtime_ns": 5}))
    tree.wait(2 * WINDOW)
    tree.look(Observation(**{**fields(tree.entry(head)), "mtime_ns": 6}))
    tree.wait(2 * WINDOW)
    assert tree.told(uploads) == 0 and tree.asked


def test_nobody_is_asked_before_the_grace_is_over() -> None:
    tree = Given(100)
    tree.delete(tree.old)
    tree.wait(S + GRACE - 1)
    assert tree.reason and not tree.asked
    tree.wait(1)
    assert tree.asked


_STEPS = st.lists(
    st.tuples(
        st.sampled_from(("delete", "delete", "make", "back", "wait")),
        st.integers(0, 79),
        st.integers(1, 60),
        st.integers(0, 3000),
    ),
    max_size=30,
)


@pytest.mark.deep
@settings(max_examples=50, deadline=None)
@given(_STEPS, st.sampled_from((10, 30, 50, 80)))
@example([("delete", 3, 19, 1000), ("delete", 3, 38, 696), ("make", 0, 1, 304), ("delete", 0, 3, 0)], 10)
def test_whatever_users_do_no_more_goes_unasked_than_may(steps: list[tuple[str, int, int, int]], percent: int) -> None:
    tree = Given(80, percent)
    disk = set(tree.old)
    gone_at: dict[TreePath, int] = {}
    made = 0
    for what, first, count, pause in steps:
        some = tree.old[first : first + count]
        if what == "delete":
            disk -= set(some)
            tree.delete(some)
        elif what == "back":
            back = [path for path in some if path not in disk]
            disk |= set(back)
            for path in back:
                tree.shared.local_only.known.pop(path, None)
            tree.make(path for path in back if tree.told([path]))
        elif what == "make":
            tree.make(named(b"n%d-" % first, count))
            made += count  # each may be one that was moved: all files here look alike
        tree.wait(pause * S // 1000)
        told = {path for path in tree.old if tree.told([path])}
        gone_at = {path: gone_at.get(path, tree.now) for path in told}
        lately_gone = [path for path, at in gone_at.items() if at > tree.now - WINDOW]
        assert len(lately_gone) <= max(percent * 80 // 100, LEAST) + LEAST + made
        assert not told & disk, "what stands there is not told to be gone"
    tree.wait(2 * WINDOW)
    if not tree.reason:
        assert {path for path in tree.old if tree.told([path])} == set(tree.old) - disk, "all is told in the end"


def test_a_directory_goes_after_what_was_in_it() -> None:
    tree = Given(0)
    directory = TreePath(b"d")
    inside = [child_path(directory, b"%d" % number) for number in range(100)]
    top = Observation(path=directory, kind=Kind.DIR, mode=0o755, mtime_ns=7)
    tree.look(top)
    tree.make(inside)
    tree.delete(inside)
    tree.wait(S + GRACE)
    tree.wait(2 * WINDOW)
    tree.delete([directory])
    tree.wait(S)
    assert tree.told([directory, *inside]) == 0, "however long ago what was in it went"
    tree.pending_deletions.let_go(tree.shared, tree.now, "approved")
    tree.wait(S)
    assert tree.told([directory, *inside]) == 101


@pytest.mark.parametrize("approved", [True, False])
def test_a_version_whose_deletion_gave_way_to_a_change_is_deleted_with_the_others(approved: bool) -> None:
    tree = Given(100)
    tree.delete(tree.old[:80])
    tree.wait(S + GRACE)
    path, shared = tree.old[0], tree.shared
    old, theirs = shared.tree.get(path), to_entry(Observation(path=path, kind=Kind.FILE), None, 2, 1, "b")
    assert old is not None and make_way(cast(Any, tree.ctx), shared, [theirs], merge, tree.now) == []
    shared.adopt([(theirs, shared.tree.get(path))], tree.now)
    assert shared.tree.get(path) == theirs, "nobody hears of a held deletion"
    if approved:
        tree.pending_deletions.let_go(shared, tree.now, "approved")
    else:
        tree.pending_deletions.over(shared, "restoring", tree.now)
    now = shared.tree.get(path)
    assert now is not None and not now.deleted and now.version.covers(old.version) == approved


@pytest.mark.parametrize("approved", [True, False])
def test_a_deleted_version_that_has_come_back_goes_only_if_its_deletion_was_meant(approved: bool) -> None:
    tree = Given(100)
    emitted = list[object]()
    tree.ctx.emit, tree.ctx.cluster = emitted.append, SimpleNamespace(session=7)
    tree.delete(tree.old[:80])
    tree.wait(S + GRACE)
    path, shared = tree.old[0], tree.shared
    old = shared.tree.get(path)
    assert old is not None
    # Another node has deleted the file without knowing this version, which then came back there.
    again = msgspec.structs.replace(old, version=old.version.advance(2, 1))
    make_way(cast(Any, tree.ctx), shared, [msgspec.structs.replace(again, mode=0o600)], merge, tree.now)
    shared.adopt([(again, shared.tree.get(path))], tree.now)
    if approved:
        tree.pending_deletions.let_go(shared, tree.now, "approved", approved=True)
    else:
        tree.make(tree.old[1:80])
        shared.local_only.known.clear()
        tree.wait(3 * S)
        assert shared.holds.deletions is None
    removed = [target for one in emitted if isinstance(one, Commit) for target in one.targets]
    assert [(one.entry.path, one.entry.deleted, one.expected) for one in removed] == [(path, True, again)] * approved


def test_no_kill_leaves_a_file_as_deleted_whose_deletion_gave_way() -> None:
    tree = Given(100)
    index, written = dict[TreePath, Entry](), 0
    tree.delete(tree.old[:80])
    tree.wait(S + GRACE)
    changed, shared = tree.old[:40], tree.shared
    theirs = [to_entry(Observation(path=path, kind=Kind.FILE), None, 2, 1, "b") for path in changed]
    make_way(cast(Any, tree.ctx), shared, theirs, merge, tree.now)
    shared.adopt([(one, shared.tree.get(one.path)) for one in theirs], tree.now)

    def write(effect: object) -> None:
        nonlocal written
        if isinstance(effect, Persist):
            written += 1
            index.update((entry.path, entry) for entry in effect.entries)
            assert not any(entry.deleted for entry in index.values()), "the agent may be killed now"

    tree.ctx.emit = write
    tree.pending_deletions.let_go(shared, tree.now, "approved")
    assert index.keys() == set(changed) and written == 1


def test_a_deletion_whose_removal_met_another_commit_is_made_again() -> None:
    """The disk leaves alone what is not as expected. Then nothing would say that the version was deleted."""
    tree = Given(100)
    emitted = list[object]()
    tree.ctx.emit, tree.ctx.cluster = emitted.append, SimpleNamespace(session=7)
    tree.delete(tree.old[:80])
    tree.wait(S + GRACE)
    path, shared = tree.old[0], tree.shared
    old = shared.tree.get(path)
    assert old is not None
    # Given that the deleted version has come back, and the disk is to remove it
    again = msgspec.structs.replace(old, version=old.version.advance(2, 1))
    make_way(cast(Any, tree.ctx), shared, [msgspec.structs.replace(again, mode=0o600)], merge, tree.now)
    shared.adopt([(again, shared.tree.get(path))], tree.now)
    tree.pending_deletions.let_go(shared, tree.now, "approved", approved=True)
    # When another node's change comes first
    change = to_entry(Observation(path=path, kind=Kind.FILE, mtime_ns=5), None, 3, 1, "c")
    shared.adopt([(change, again)], tree.now)
    tree.pending_deletions.committed(shared, Committed("t", (7, 0), (), (path,), {}), tree.now)
    # Then the change stays, and the old version is deleted.
    now = shared.tree.get(path)
    assert now is not None and now.same_state(change) and now.version.covers(old.version)
    # But a change of a user on this node is left to the next scan.
    count = len(emitted)
    tree.pending_deletions.committed(shared, Committed("t", (7, 0), (), (path,), {}), tree.now)
    assert len(emitted) == count


def test_a_held_deletion_that_another_node_makes_too_gets_a_version() -> None:
    """The other one did not know a version that the deleted file had beaten. It may still wait on some node."""
    tree = Given(100)
    path, shared = tree.old[0], tree.shared
    file = Observation(path=path, kind=Kind.FILE, mtime_ns=5)
    beaten, written = to_entry(file, None, 3, 1, "c"), to_entry(file, None, 2, 1, "b")
    shared.tree.put(msgspec.structs.replace(written, version=written.version.join(beaten.version)))
    theirs = to_entry(Observation(path=path, kind=Kind.TOMBSTONE), written, 2, 2, "b")
    came_back = merge(theirs, beaten).winner
    assert not came_back.deleted
    tree.delete(tree.old[:80])
    ctx = cast(Any, tree.ctx)
    ctx.cluster = SimpleNamespace(session=7)
    commits = BatchCommits(ctx, {}, cast(Any, None), cast(Any, None))
    commits.committed(Committed("t", (9, 1), (merge(shared.tree.get(path), theirs).winner,), (), {}), tree.now)
    now = shared.tree.get(path)
    assert now is not None and now.dot[0] == shared.replica and path in shared.unsent.named
    assert merge(now, came_back).winner.deleted


def test_who_has_mass_deletions_let_through_is_named_and_it_ends() -> None:
    tree = Given(100)
    told = list[tuple[str, dict[str, object]]]()
    context = SimpleNamespace(
        trees={"t": tree.shared},
        by_tag={tree.shared.tag: tree.shared},
        name_of=lambda peer: "web2",
        notify=lambda event, level, **fields: told.append((event, fields)),
    )
    hold_manager = HoldManager(cast(Any, context), cast(Any, None), cast(Any, None), cast(Any, None), bool)
    hold_manager.receive(Sender(2, 2), Decision(tree.shared.tag, Verdict.APPROVE, seconds=2**32 - 1), 0)
    assert told == [("brake_opened", {"tree": "t", "by": "web2", "seconds": 7 * 86_400})]
    assert tree.shared.deletion_guard.off(7 * 86_400 * S - 1) and not tree.shared.deletion_guard.off(7 * 86_400 * S)
    hold_manager.receive(Sender(2, 2), Decision(tree.shared.tag, Verdict.APPROVE, seconds=1), 0)
    assert not tree.shared.deletion_guard.off(S), "the last word counts"


def test_a_start_lets_nothing_go_that_was_held_with_what_had_gone_before() -> None:
    tree = Given(200)
    for at in range(0, 80, 16):
        tree.delete(tree.old[at : at + 16])
        tree.wait(2 * S)
    tree.delete(tree.old[80:139])
    tree.wait(2 * S)
    assert tree.told(tree.old) == 80 and tree.reason
    again = Given(0)
    setup = TreeSetup("t", "/t", 1, 1, tree.shared.tree, 50, brake_grace=GRACE, kept=tree.shared.holds.kept)
    again.shared = again.ctx.trees["t"] = SharedTree(setup, NodeSettings(), Random(0).randbytes)
    again.delete(tree.old[80:100])
    again.wait(5 * S)
    again.delete(tree.old[100:139])
    again.shared.initial_scan = InitialScan.DONE
    again.wait(2 * WINDOW)
    assert again.told(tree.old) == 80 and again.asked and again.reason == tree.reason


@pytest.mark.parametrize(("renamed", "is_loss"), [((), True), ((b"d/f",), True), ((b"d", b"d/f"), False)])
def test_a_deleted_file_that_returns_is_a_loss_unless_its_directory_is_renamed(renamed, is_loss):
    """rsync puts a backup's files in place by renames, too."""
    seen = Observation(path=TreePath(b"d/f"), kind=Kind.FILE, mode=0o644, mtime_ns=5)
    gone = Entry(
        path=seen.path, kind=Kind.TOMBSTONE, mode=0o644, mtime_ns=5, version=VersionVector(((1, 2),)), dot=(1, 2)
    )
    assert bool(losses(ModTree([gone]), [seen], (), renamed).older) == is_loss
