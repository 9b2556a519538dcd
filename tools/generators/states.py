"""Generates docs/reference/states.md from the transition tables, and wake-ups.md from the wake-up policy."""

from __future__ import annotations

import sys
from typing import Any

import l2sync.agent.node_runtime
import l2sync.workloads.instance  # noqa: F401  a table exists once its module is imported
from l2sync.base.time_units import MS
from l2sync.base.transitions import Transitions
from l2sync.base.wakeups import Wake

from . import notice

STATES = """\
# State machines

Each diagram is drawn from a transition table in the code. The simulation fails on a transition that no table lists.
An agent makes such a transition all the same, and logs `unlisted_transition` (`l2sync/base/transitions.py`)."""

WAKE_UPS = """\
# Wake-up policy

Work that may wake a thread has a row in `Wake` (`l2sync/base/wakeups.py`): how urgent it is, and how long it may be
deferred. [Architecture](../architecture.md) explains the policy.

| row | work | urgency | delay |
| --- | --- | --- | --- |"""

NOTES = {
    "Lock": "Each node has an entry for every lock of every node, but knows only of its own whether they are granted.",
    "Outgoing batch": "Entries and data are sent from the start, while the lock is still requested.",
    "Receiver of a batch": "The origin's view of one receiver.",
    "Content of an incoming batch": "A small batch stays in memory and goes to the disk thread once, with the commit.",
    "Commit of an incoming batch": "It runs concurrently with the transfer of the content.",
    "Initial scan": "The tree is not compared with other nodes until the scan is done.",
    "Scan in parts": "A large scan reports its results in parts, to bound memory.",
    "Pending path": "The scheduler has one record for each path whose last change the node lacks.",
    "Scan": "The scheduler's current scan. It ends when it fails, or when its last part has returned.",
    "Workload on a host": (
        "One for each host and workload. A host that loses the lock returns to `ABSENT`; the command has ended by then."
    ),
}

EVENTS = {
    "Membership of this node": {
        ("IDLE", "HELLO"): "started",
        ("HELLO", "REGISTERING"): "hellos sent, id chosen",
        ("HELLO", "REFUSED"): "our name is taken",
        ("HELLO", "LEFT"): "bye sent",
        ("REGISTERING", "MEMBER"): "all who welcomed have answered, or 5 s passed",
        ("REGISTERING", "REFUSED"): "our name is taken",
        ("REGISTERING", "LEFT"): "bye sent",
        ("MEMBER", "REGISTERING"): "another node keeps our id",
        ("MEMBER", "REFUSED"): "our name is taken, heard within 5 s of joining",
        ("MEMBER", "LEFT"): "bye sent",
    },
    "Lock": {
        ("REQUESTED", "GRANTED"): "all have acked it, and no earlier request overlaps",
        ("REQUESTED", "OUTLIVING"): "it is a user's, and its node went offline or skipped messages",
        ("REQUESTED", "ENDED"): "released, withdrawn or expired",
        ("GRANTED", "ENDED"): "released",
        ("OUTLIVING", "REQUESTED"): "its node is back, and has announced it again",
        ("OUTLIVING", "ENDED"): "it was not announced again within 10 s",
    },
    "Outgoing batch": {
        ("LOCKING", "LOCKED"): "the lock is granted",
        ("LOCKING", "OVER"): "a chunk can't be read, or the tree is reloaded",
        ("LOCKED", "RELEASED"): "every receiver has the content, or was left behind",
        ("LOCKED", "OVER"): "a chunk can't be read, or the tree is reloaded",
        ("RELEASED", "OVER"): "all have committed, or those left behind have had their time",
    },
    "Receiver of a batch": {
        ("ANNOUNCED", "WANTING"): "it asks for data, or reports losses",
        ("ANNOUNCED", "LATE"): "it is silent for too long",
        ("ANNOUNCED", "STAGED"): "it has all content",
        ("WANTING", "LATE"): "it is too slow",
        ("WANTING", "STAGED"): "it has all content",
        ("LATE", "STAGED"): "it has all content after all",
        ("STAGED", "COMMITTED"): "the changes are in place",
    },
    "Content of an incoming batch": {
        ("LISTING", "COLLECTING"): "all entries are here, and the batch is small",
        ("LISTING", "PREPARING"): "all entries are here, and the batch is large",
        ("LISTING", "IN_MEMORY"): "nothing of it is new here",
        ("COLLECTING", "IN_MEMORY"): "its last chunk is here",
        ("COLLECTING", "PREPARING"): "a chunk is late",
        ("PREPARING", "FETCHING"): "the disk names the missing chunks",
        ("PREPARING", "ARRIVED"): "the batch is small, and its last chunk is here",
        ("FETCHING", "STAGED"): "the last missing chunk is here",
        ("IN_MEMORY", "ARRIVED"): "the commit begins",
        ("ARRIVED", "STAGED"): "the disk has staged what it had",
    },
    "Commit of an incoming batch": {
        ("LOCKED", "RELEASED"): "the origin has ended the lock",
        ("LOCKED", "DROPPED"): "withdrawn, or the origin is gone",
        ("RELEASED", "QUEUED"): "the content is complete",
        ("RELEASED", "DROPPED"): "the content doesn't come, the origin is gone, or the tree could not take changes",
        ("QUEUED", "COMMITTING"): "its turn has come",
        ("QUEUED", "DROPPED"): "memory is short, or the tree is reloaded",
        ("COMMITTING", "COMMITTED"): "the disk has put it in place",
        ("COMMITTING", "DROPPED"): "the tree is reloaded",
    },
    "Initial scan": {
        ("SCANNING", "REPORTED"): "the whole tree was scanned",
        ("REPORTED", "DONE"): "all that was found has a version",
    },
    "Scan in parts": {
        ("NONE", "REPORTED"): "the disk has reported the first part",
        ("REPORTED", "SCANNING"): "it has its versions, and the node asks for the next part",
        ("SCANNING", "REPORTED"): "the disk has reported a part",
        ("SCANNING", "NONE"): "that was the last part",
    },
    "Pending path": {
        ("NONE", "SETTLING"): "reported by the kernel",
        ("NONE", "SCANNING"): "requested, or found in its directory",
        ("SETTLING", "SCANNING"): "settled, or a pointer or a flush waits for it",
        ("SCANNING", "NONE"): "the node has the result",
        ("SCANNING", "SETTLING"): "reported again, or the scan was broken off",
        ("SCANNING", "OPEN"): "new, and open for writing",
        ("SCANNING", "HASHING"): "read in the background",
        ("SCANNING", "PACED"): "large, and just written",
        ("SCANNING", "CHANGING"): "changed while it was read",
        ("SCANNING", "WITHHELD"): "an opened directory with deferred content",
        ("SCANNING", "FAILED"): "a scan of it alone has failed",
        ("SCANNING", "ORDERED"): "a pointer or a deletion",
        ("OPEN", "SCANNING"): "reported, or polled",
        ("HASHING", "SCANNING"): "the reading has ended",
        ("PACED", "SCANNING"): "settled again",
        ("CHANGING", "SCANNING"): "settled again",
        ("WITHHELD", "SCANNING"): "settled again",
        ("FAILED", "SCANNING"): "reported, or its back-off has ended",
        ("ORDERED", "NONE"): "all earlier changes are scanned, or a commit has replaced it",
        ("ORDERED", "SETTLING"): "reported again, or made after the barrier",
        ("ORDERED", "SCANNING"): "requested",
    },
    "Scan": {
        ("RUNNING", "RETURNED"): "the disk has a result",
        ("RETURNED", "REPORTED"): "the events up to then are read, and more parts follow",
        ("REPORTED", "PACED"): "the node asks for the next part",
        ("PACED", "RUNNING"): "little is unsent, sending has stalled, or other work waits",
    },
    "Workload on a host": {
        ("ABSENT", "REQUESTING"): "nobody has its lock, and this host may run it",
        ("REQUESTING", "RECORDING"): "the lock is granted",
        ("REQUESTING", "ABSENT"): "another host was faster",
        ("RECORDING", "RUNNING"): "the run is recorded, and the command started",
        ("RECORDING", "RELEASING"): "this host may not run it after all",
        ("RECORDING", "ABSENT"): "the lock is lost",
        ("RUNNING", "ENDING"): "it is stopped, moved or removed",
        ("RUNNING", "PAUSING"): "it has ended by itself",
        ("RUNNING", "ABSENT"): "the lock is lost",
        ("PAUSING", "RUNNING"): "it is started again",
        ("PAUSING", "SETTLING"): "it is stopped, moved or removed",
        ("PAUSING", "ABSENT"): "the lock is lost",
        ("ENDING", "SETTLING"): "it has ended",
        ("ENDING", "ABSENT"): "the lock is lost",
        ("SETTLING", "RELEASING"): "the other hosts have what it wrote",
        ("SETTLING", "ABSENT"): "the lock is lost",
        ("RELEASING", "ABSENT"): "the lock is released",
    },
}
"""For each table, in the order of the page: the event that causes each transition."""


def diagram(table: Transitions[Any]) -> str:
    """The section of one table. Fails unless `EVENTS` labels exactly its transitions."""
    events = EVENTS[table.name]
    arrows = {(before.name, after.name) for before, following in table.table.items() for after in following}
    if arrows != events.keys():
        raise LookupError(f"EVENTS and the table {table.name!r} differ in {sorted(arrows ^ events.keys())}")
    states = type(next(iter(table.table)))
    module = sys.modules[states.__module__]
    constant = next(name for name, value in vars(module).items() if value is table)
    lines = [
        f"[*] --> {next(iter(states)).name}",
        *(f"{before} --> {after}: {event}" for (before, after), event in events.items()),
        *(f"{state.name} --> [*]" for state in states if not table.table[state]),
    ]
    text = f"`{constant}` in `{module.__name__.replace('.', '/')}.py`. {NOTES.get(table.name, '')}".rstrip()
    body = "".join(f"    {line}\n" for line in lines)
    return f"## {table.name}\n\n{text}\n\n```mermaid\nstateDiagram-v2\n{body}```"


def wake_row(wake: Wake) -> str:
    """One row of the wake-up policy."""
    delay = f"{wake.delay / MS:g} ms" if wake.delay else ""
    return f"| `{wake.name}` | {wake.what} | {wake.urgency.name.lower().replace('_', ' ')} | {delay} |"


def pages() -> dict[str, str]:
    """The state diagrams and the wake-up policy."""
    tables = {table.name: table for table in Transitions.tables}
    if tables.keys() != EVENTS.keys():
        raise LookupError(f"EVENTS and the tables differ in {sorted(tables.keys() ^ EVENTS.keys())}")
    states = [notice("the transition tables and tools/generators/states.py"), STATES]
    states += [diagram(tables[name]) for name in EVENTS]
    wake_ups = [notice("l2sync/base/wakeups.py"), "", WAKE_UPS, *map(wake_row, Wake)]
    return {
        "docs/reference/states.md": "\n\n".join(states) + "\n",
        "docs/reference/wake-ups.md": "\n".join(wake_ups) + "\n",
    }
