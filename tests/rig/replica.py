"""A tree with its store, and a stand-in for the node: what one store sees, another is made to show."""

from __future__ import annotations

import itertools
import subprocess
from collections.abc import Iterable
from pathlib import Path

import msgspec

from l2sync.modtree import Chunk, Entry, ModTree, Observation, Target, TreePath, fault, pack_entry, to_entry
from l2sync.modtree.packed_entries import PackedEntries, PackedTargets
from l2sync.modtree.packed_merge import SUPERSEDING, Comparison, Relation
from l2sync.modtree.rights_version import ChangedInPlace, with_rights_version
from l2sync.native.batch_loops import inspect_entries
from l2sync.store import CommitResult, TreeOptions, TreeStore

_numbers = itertools.count(1)


class Replica:
    """A tree, its store, and the entries that a node would hold of it."""

    marks_rights = False
    """Whether its versions show changes of rights, as a node's do. Else receivers take each for a replacement."""
    is_held = False
    """Whether its node would make no versions now, so that `restore_path` copies them back."""

    def __init__(self, base: Path, name: str, options: TreeOptions) -> None:
        self.name = name
        self.root = base / name
        self.state = base / f"{name}-state"
        self.root.mkdir(exist_ok=True)
        self.options = options
        self.unsent: list[Entry] = []
        """Entries that a restore has committed. The next scan returns them first."""
        self.open()

    def open(self) -> None:
        self.store = TreeStore.open("tree", self.root, self.state, self.options, self.name)
        self.entries = {entry.path: entry for entry in self.store.load()}
        self.counter = self.store.counter

    def reopen(self) -> None:
        self.store.close()
        self.open()

    def scan(self, *paths: bytes) -> list[Entry]:
        """Scan (no paths: all) and persist; the entries made."""
        seen = self.store.scan([TreePath(path) for path in paths] if paths else None)
        self.entries.update((entry.path, entry) for entry in self.store.take_adopted())
        unsent, self.unsent = self.unsent, []
        return unsent + self.take(seen)

    def take(self, observations: Iterable[Observation]) -> list[Entry]:
        """Persist what was seen; the entries made."""
        made = []
        for seen in observations:
            self.counter += 1
            old = self.entries.get(seen.path)
            entry = to_entry(seen, old, self.store.replica, self.counter, self.name)
            in_place = isinstance(seen, ChangedInPlace)
            made.append(with_rights_version(entry, old, in_place) if self.marks_rights else entry)
        self.store.persist(as_on_the_wire(made), self.counter)
        self.entries.update((entry.path, entry) for entry in made)
        return made

    def receive(self, source: Replica, entries: Iterable[Entry]) -> CommitResult:
        """Prepare, fetch what is missing from the source, commit."""
        key, entries = self.stage(source, entries)
        assert not self.unstaged
        return self.commit(key, entries)

    def stage(self, source: Replica, entries: Iterable[Entry]) -> tuple[tuple[int, int], list[Entry]]:
        key, entries = self.prepare(entries)
        self.deliver(source, key, entries)
        return key, entries

    def prepare(self, entries: Iterable[Entry]) -> tuple[tuple[int, int], list[Entry]]:
        """Stage what is at hand; ``unstaged`` says what cannot be."""
        entries = list(entries)
        key = (7, next(_numbers))
        prepared = self.store.prepare(key, as_on_the_wire(entries), chunk_table(entries)[0])
        self.missing, self.unstaged = prepared.missing, prepared.failed
        return key, entries

    def deliver(self, source: Replica, key: tuple[int, int], entries: list[Entry]) -> None:
        """Fetch what is missing from the source, a few chunks at a time."""
        table, places = chunk_table(entries)
        for at in range(0, len(self.missing), 8):
            wanted = [(n, *places[n], table[n].length, table[n].hash) for n in self.missing[at : at + 8]]
            got = source.store.read_chunks(wanted)
            self.store.store(key, [(n, data) for n, data in got if data is not None])

    def commit(self, key: tuple[int, int], entries: Iterable[Entry]) -> CommitResult:
        targets = [self.target(entry) for entry in entries]
        result = self.store.commit(key, packed_targets(targets))
        self.entries.update((entry.path, entry) for entry in result.applied)
        return result

    def target(self, entry: Entry) -> Target:
        """The entry as the winner over what is known here, whatever that is."""
        known = self.entries.get(entry.path)
        if known is not None:
            entry = msgspec.structs.replace(entry, version=entry.version.join(known.version))
        return Target(entry, known)

    def set_aside(self, *paths: bytes) -> tuple[list[Path], dict[TreePath, str]]:
        """Move these paths out of the tree, as they are known here."""
        known = ModTree(self.entries.values())
        return self.store.set_aside({TreePath(path): known.entry_digest(TreePath(path)) for path in paths})

    def mirror(self, source: Replica) -> CommitResult:
        """Scan the source, bring all that is new there over here."""
        return self.receive(source, source.scan())


def as_on_the_wire(entries: list[Entry]) -> PackedEntries:
    """The entries with the plain files packed, as a node hands them to its store."""
    forms = [b"" if fault(entry) else pack_entry(entry) for entry in entries]
    plain = inspect_entries(forms)[0]
    return PackedEntries.of(form if path else entry for entry, form, path in zip(entries, forms, plain, strict=True))


def packed_targets(targets: list[Target]) -> PackedTargets:
    """The targets with those files packed that a node's plan leaves so."""
    before = [one.expected and (b"" if fault(one.expected) else pack_entry(one.expected)) for one in targets]
    compared = Comparison.of(as_on_the_wire([one.entry for one in targets]), before)
    files = compared.unpacking_all_but(Relation.NEW, *SUPERSEDING).packed()
    packed = set(files.entries.paths)
    return PackedTargets([one for one in targets if one.entry.path not in packed], files.entries, files.before)


def chunk_table(entries: list[Entry]) -> tuple[list[Chunk], list[tuple[TreePath, int]]]:
    table: list[Chunk] = []
    places: list[tuple[TreePath, int]] = []
    known: set[bytes] = set()
    for entry in entries:
        offset = 0
        for chunk in entry.chunk_list():
            if chunk.hash not in known:
                known.add(chunk.hash)
                table.append(chunk)
                places.append((entry.path, offset))
            offset += chunk.length
    return table, places


def differences(a: Replica, b: Replica) -> list[str]:
    """What rsync, as a judge, finds different between two trees."""
    command = ["rsync", "-aHAXnc", "--delete", "--itemize-changes", "--exclude=/.l2sync", f"{a.root}/", f"{b.root}/"]
    return subprocess.run(command, check=True, capture_output=True, text=True, errors="replace").stdout.splitlines()
