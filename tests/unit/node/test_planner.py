"""The planner's rules, on literal trees."""

import re
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.base.time_units import SECOND
from l2sync.modtree import MOVED, Entry, Kind, ModTree, VersionVector
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.renames import likeness
from l2sync.node.receive.planner import Facts, PackedRecord, plan_commit
from l2sync.node.rights.opening_check import Verdict
from l2sync.node.tree.pending_set import PendingSet, Reason, Source, Wait

FAILED = Wait(Reason.FAILED, error="Disk quota exceeded")
CHANGED = Wait(Reason.CHANGED, is_brief=True)
IN_USE = Wait(Reason.IN_USE, error=Reason.IN_USE.value)


def entry(line, counter):
    """`d/ 700` is a directory, `f 644 text` a file, `l -> f` a link. `f deleted` and `f moved` are tombstones."""
    path, *words = line.split()
    common = {"path": path.rstrip("/").encode(), "version": VersionVector([(1, counter)]), "dot": (1, counter)}
    if path.endswith("/"):
        return Entry(kind=Kind.DIR, mode=int(words[0], 8), **common)
    if words[0] == "->":
        return Entry(kind=Kind.LINK, mode=0o777, target=words[1].encode(), **common)
    if words[0] in ("deleted", "moved"):
        return Entry(kind=Kind.TOMBSTONE, size=MOVED * (words[0] == "moved"), **common)
    chunks = words[1].encode().ljust(32) + len(words[1]).to_bytes(4, "big")
    return Entry(kind=Kind.FILE, mode=int(words[0], 8), size=len(words[1]), chunks=chunks, **common)


def tree_of(lines):
    return ModTree([entry(line, 1) for line in ("/ 755", *lines)])


@dataclass
class Case:
    """``waiting`` came with the first batch, ``received`` with the second. ``expected``: what of that has to wait."""

    tree: list
    received: list
    expected: dict
    waiting: dict = field(default_factory=dict)
    closed: list = field(default_factory=list)
    is_incomplete: bool = False
    held: tuple = ()
    relayed: tuple = ()
    openings: dict = field(default_factory=dict)
    displacing: tuple = ()
    unstaged: tuple = ()

    def plan(self):
        tree, pending = tree_of(self.tree), PendingSet()
        for line, wait in self.waiting.items():
            pending.set_wait(pending.add(entry(line, 2), Source(7, 1, 1, 0, {}), is_staged=True), wait)
        closed = [entry(line, 2) for line in self.closed]
        source = Source(7, 2, 2, 0, {directory.path: directory for directory in closed})
        entries = [entry(line, 3) for line in self.received]
        records = {
            new.path.decode(): pending.add(new, source, new.path.decode() not in self.unstaged) for new in entries
        }
        facts = Facts(
            incomplete={source} if self.is_incomplete else (),
            held={path.encode() for path in self.held},
            relayed={records[path] for path in self.relayed},
            openings={records[path]: verdict for path, verdict in self.openings.items()},
            displacing={records[path]: {likeness(tree.get(path.encode()))} for path in self.displacing},
        )
        return plan_commit(tree, pending, records.values(), facts)


def waits(plan):
    return {
        record.path.decode(): f"{wait.reason.name} {(wait.blocker or b'').decode()}".strip()
        for record, wait in plan.waits.items()
    }


CASES = {
    "a release with its link goes in one commit": Case(
        ["current -> v1", "v1/ 755"], ["v2/ 755", "v2/index 644 new", "current -> v2", "v1 deleted"], {}
    ),
    "a hold keeps back its paths, and what needs them": Case(
        [], ["d/ 755", "d/f 644 x", "g 644 y"], {"d": "HELD", "d/f": "DIRECTORY d"}, held=("d",)
    ),
    "a partial host's link is left to its writer": Case([], ["l -> d", "f 644 x"], {"l": "RELAYED"}, relayed=("l",)),
    "pointers and deletions need a complete source": Case(
        ["old 644 x"],
        ["l -> f", "f 644 y", "old deleted", "unknown deleted"],
        {"l": "CATCH_UP", "old": "CATCH_UP"},
        is_incomplete=True,
    ),
    "an entry waits for a directory that has not arrived": Case(
        [], ["d/e/ 755", "d/e/f 644 x", "d/g deleted"], {"d/e": "DIRECTORY d", "d/e/f": "DIRECTORY d/e"}
    ),
    "an entry waits for a directory that has failed": Case(
        [], ["d/f 644 x"], {"d/f": "DIRECTORY d"}, waiting={"d/ 755": FAILED}
    ),
    "a deleted directory comes back for its content": Case(["d deleted"], ["d/f 644 x"], {}),
    "new content waits for a closing, a deletion doesn't": Case(
        ["d/ 755", "d/old 644 x"],
        ["d/key 644 y", "d/old deleted", "other 644 z"],
        {"d/key": "CLOSING d"},
        waiting={"d/ 700": FAILED},
        closed=["d/ 700"],
    ),
    "a file that keeps out the same users waits for no closing": Case(
        ["d/ 755"], ["d/key 600 y"], {}, waiting={"d/ 700": FAILED}, closed=["d/ 700"]
    ),
    "a host that lacks a closing doesn't rely on it": Case(["d/ 755"], ["d/f 644 y"], {}, waiting={"d/ 700": FAILED}),
    "an opening waits for its comparison, and so does a link": Case(
        ["d/ 700"], ["d/ 755", "f 644 x", "l -> f"], {"d": "COMPARISON", "l": "ORDER d"}, openings={"d": Verdict(False)}
    ),
    "an opening waits for a removal that has not arrived, a link doesn't": Case(
        ["d/ 700", "d/key 644 x"],
        ["d/ 755", "l -> d"],
        {"d": "OPENING d/key"},
        openings={"d": Verdict(True, b"d/key")},
    ),
    "an opening waits for a removal that has failed": Case(
        ["d/ 700", "d/key 644 x"],
        ["d/ 755"],
        {"d": "OPENING d/key"},
        waiting={"d/key deleted": FAILED},
        openings={"d": Verdict(True, None, {b"d/key"})},
    ),
    "an opening, a rename and a link that wait for each other go together": Case(
        ["d/ 700", "d/key 644 x"],
        ["d/ 755", "d/key moved", "key 644 x", "l -> d"],
        {},
        openings={"d": Verdict(True, None, {b"d/key"})},
    ),
    "an opening waits with the removal that waits": Case(
        ["d/ 700", "d/key 644 x"],
        ["d/ 755", "d/key deleted"],
        {"d": "OPENING d/key", "d/key": "CATCH_UP"},
        is_incomplete=True,
        openings={"d": Verdict(True, None, {b"d/key"})},
    ),
    "an old name stays while the new one fails": Case(
        ["a 644 x", "b 644 y"], ["a moved", "b moved", "d 644 y"], {"a": "NEW_NAME c"}, waiting={"c 644 x": FAILED}
    ),
    "so does that of a file which was written after its directory's move": Case(
        ["old/ 755", "old/f 644 x"],
        ["new/f 644 written", "old/f moved"],
        {"new/f": "DIRECTORY new", "old/f": "NEW_NAME new/f"},
        waiting={"new/ 755": FAILED},
    ),
    "a plain deletion waits for no equal file": Case(["a 644 x"], ["a deleted"], {}, waiting={"c 644 x": FAILED}),
    "a failed file holds up only the links to it": Case(
        ["v2/ 755"], ["current -> v2", "other -> v1"], {"current": "TARGET v2/f"}, waiting={"v2/f 644 x": FAILED}
    ),
    "so does a file whose content is fetched again": Case(
        ["v2/ 755"], ["current -> v2"], {"current": "TARGET v2/f"}, waiting={"v2/f 644 x": Wait(Reason.CONTENT)}
    ),
    "what a waiting link leads to stays": Case(
        ["current -> v1", "v0/ 755", "v1/ 755", "v1/f 644 x"],
        ["v0 deleted", "v1 deleted", "v1/f deleted"],
        {"v1": "LINK current", "v1/f": "LINK current"},
        waiting={"current -> v2": FAILED},
    ),
    "a file that is open here holds up no link": Case(
        ["v2/ 755", "v2/log 644 x"], ["current -> v2"], {}, waiting={"v2/log 644 y": IN_USE}
    ),
    "a brief wait holds up all pointers, and those the deletions": Case(
        ["f 644 x", "old 644 z"],
        ["l -> elsewhere", "old deleted", "g 644 w"],
        {"l": "ORDER f", "old": "ORDER l"},
        waiting={"f 644 y": CHANGED},
    ),
    "it holds up no deletion by itself": Case(
        ["f 644 x", "old 644 z"], ["old deleted"], {}, waiting={"f 644 y": CHANGED}
    ),
    "a file without its content is fetched before the link": Case(
        [], ["f 644 x", "l -> g"], {"f": "CONTENT", "l": "ORDER f"}, unstaged=("f",)
    ),
    "a change of rights needs no content": Case(["f 644 x"], ["f 600 x"], {}, unstaged=("f",)),
    "a directory that admits and shuts out users goes between removals and new content": Case(
        ["d/ 750", "d/old 644 x"],
        ["d/ 705", "d/old deleted", "d/new 644 y"],
        {"d/new": "CLOSING d"},
        closed=["d/ 705"],
        openings={"d": Verdict(True, None, {b"d/old"})},
    ),
    "content goes before a closing that waits for a joining tree's rename": Case(
        ["d/ 750", "d/old 644 x"],
        ["d/ 705", "d/old moved", "d/file 644 y", "new 644 x", "l -> d"],
        {"d/old": "NEXT_COMMIT", "d": "OPENING d/old"},
        closed=["d/ 705"],
        openings={"d": Verdict(True, None, {b"d/old"})},
        displacing=("d/old",),
    ),
    "a joining tree moves an old name aside after the new one is made": Case(
        ["a 644 x"], ["a deleted", "b 644 x"], {"a": "NEXT_COMMIT"}, displacing=("a",)
    ),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_what_waits(case):
    plan = case.plan()
    assert waits(plan) == case.expected
    assert len(plan.ready) + len(plan.waits) == len(case.received)


@given(st.sampled_from(list(CASES.values())), st.randoms(use_true_random=False))
def test_the_order_of_a_batch_makes_no_difference(case, random):
    shuffled = Case(**vars(case) | {"received": random.sample(case.received, len(case.received))})
    assert waits(shuffled.plan()) == case.expected


def test_a_wait_names_the_fault_at_the_end_of_its_chain():
    plan = CASES["so does that of a file which was written after its directory's move"].plan()
    assert sorted(wait.text for wait in plan.waits.values()) == [
        "its deletion waits for the new name new/f: Disk quota exceeded",
        "the directory above it could not be made: Disk quota exceeded",
    ]


@pytest.mark.parametrize(
    ("packed", "waiting", "is_incomplete", "is_admitted"),
    [
        (["d/new 644 y", "d/f deleted"], {}, False, True),
        (["d/new 644 y"], {"other 644 x": FAILED, "l -> d": CHANGED}, True, True),
        (["d/f deleted"], {"l -> e": FAILED}, False, False),
        (["missing/new 644 y"], {}, False, False),
        (["d/new 644 y"], {"d/ 700": FAILED}, False, False),
        (["d/f deleted"], {}, True, False),
        (["d/f deleted"], {"l -> d": CHANGED}, False, False),
    ],
)
def test_plain_files_stay_packed_unless_a_rule_may_concern_them(packed, waiting, is_incomplete, is_admitted):
    plan = Case(["d/ 755", "d/f 644 x"], ["g 644 z"], {}, waiting, is_incomplete=is_incomplete).plan()
    source = next(iter(plan.ready)).source
    assert plan.admits(PackedRecord(PackedEntries.of([entry(line, 3) for line in packed]), source)) == is_admitted


def test_the_manual_explains_each_reason():
    manual = (Path(__file__).parents[3] / "docs/architecture.md").read_text()
    section = manual.partition("## What an entry waits for")[2].partition("\n## ")[0]
    assert set(re.findall(r"\| `([A-Z_]+)` \|", section)) == set(Reason.__members__)


@pytest.mark.parametrize(("retry_s", "expected_s"), [(300, 105), (102, 102), (99, None)])
def test_an_entry_that_is_sent_again_backs_off_for_5_s_at_most(retry_s, expected_s):
    pending, file = PendingSet(), entry("f 644 text", 2)
    record = pending.add(file, Source(7, 1, 1, 0, {}), is_staged=True)
    pending.set_wait(record, Wait(Reason.CHANGED, retry_at=retry_s * SECOND))
    pending.add(file, Source(7, 2, 2, 100 * SECOND, {}), is_staged=True)
    assert (record.wait and record.wait.retry_at // SECOND) == expected_s
