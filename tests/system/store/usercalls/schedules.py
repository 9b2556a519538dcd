"""One schedule: the agent works on a small host, with a user between its system calls; and what is wrong afterwards."""

from __future__ import annotations

import contextlib
import os
import random
import shutil
import sqlite3
import stat
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from unittest.mock import patch

from blake3 import blake3

from l2sync.modtree import ROOT, Entry, Kind, Observation, TreePath, covers, to_entry
from l2sync.modtree.acl import ACCESS_ACL
from l2sync.store import CannotRestore, Paused, TreeOptions
from l2sync.store.commit import new_files
from l2sync.store.fs.bind_mounts import bind_mounts
from l2sync.store.fs.stat import signature
from l2sync.store.staging import staging
from tests.rig.replica import Replica, chunk_table

from .between import CHMOD, HOLD, HUNTS, LINK, MOVE, SWAP, SYMLINK, TOUCH, Act, Habit, Hunt, acting, killed
from .world import THIRD, USER, Seen, access_list, after, before, build, put_away, readable, survey

VARIANTS = 64
_HEALED = 0.4
"""Of so many schedules it is seen, too, that the tree comes to its right state: that takes as long as all else."""
_ROUNDS = 8
_REMAKE_EACH = 7
_CLOSED = ("D/roots", "D/vault", "D/thirds", "G/closed", "G/shut", "P")
_ALIKE = 0.5
"""In so many hunts he exchanges a thing for one that looks the same, if he has one."""
_MOMENTS = (
    tuple((times, later) for times in (1, 2, 2, 2, 3, 3, 4, 5, 6, 8, 12, 16) for later in (0, 1, 1, 2, 4))
    + ((-1, 0),) * 6
)
"""Most names are judged when they are named for the second time; the next call tells what stands there."""
_HIS = b"USER"

NEAR = tuple(
    """
    tree/D/mine tree/D/late tree/D/tool tree/D/prog tree/D/secret tree/D/gone tree/D/third tree/D/pair tree/D/twin
    tree/D/link tree/D/fresh tree/D/made tree/D/open tree/D/moved tree/D/folder tree/D/roots tree/D/thirds tree/D/empty
    tree/D/folder/inner tree/D/folder/fresh tree/D/secret.conflict tree/G/tool tree/G/mine tree/G/secret tree/G/third
    tree/G/open tree/G/closed tree/G/fresh tree/G/made tree/G/thirds tree/G/third.conflict tree/S/mine tree/S/his
    tree/G/shut tree/D/vault tree/D/linked tree/D/x tree/G/x tree/D/folder/x home/a home/b home/box home/box/x
    home/stuff
    """.split()  # noqa: SIM905
)
"""Names where the user can do something."""
FAR = tuple(
    """
    tree tree/D tree/G tree/P tree/R/tool tree/R/mine tree/P/key tree/P/fresh tree/D/roots/key tree/D/roots/fresh
    tree/D/roots/moved tree/D/thirds/key tree/D/thirds/fresh tree/D/made/file tree/G/closed/key tree/G/closed/fresh
    tree/G/made/file tree/G/open/file tree/S/third tree/.l2sync away/secret away/tool away/backup away/private
    away/private/key away/copy tree/G/shut/key tree/D/vault/key
    """.split()  # noqa: SIM905
)
IN_A_ROOT_OF_HIS = ("tree/D", "tree/G", "tree/P", "tree/R", "tree/S", "tree/.l2sync", "tree/x")


class Change:
    """What another host has changed, and all that may be so before it and after."""

    def __init__(self, place: Path, variant: int) -> None:
        self.owner = USER if variant % 8 == 7 else 0
        self.old = before(self.owner)
        self.new = after(self.old, variant)
        base = place / f"source{variant}"
        base.mkdir()
        os.chdir(base)
        build(self.old)
        source = Replica(base, "tree", TreeOptions())
        source.scan()
        self.was, self.open_before = survey(), readable()
        _clear("tree")
        for one in ("away", "home"):
            shutil.rmtree(one)
        build(self.new)
        self.entries = source.scan()
        self.wanted = dict(source.entries)
        self.shall, self.open = survey(), self.open_before | readable()
        self.open |= {
            seen.head for path, seen in self.shall.items() if _handed_over(os.path.dirname(path), self.was, self.shall)
        }
        table, places = chunk_table(list(self.wanted.values()))
        asked = [(number, *places[number], chunk.length, chunk.hash) for number, chunk in enumerate(table)]
        self.data = {table[number].hash: data for number, data in source.store.read_chunks(asked) if data is not None}
        self.replica, self.counter = source.store.replica, source.counter
        source.store.close()
        os.chdir(place)
        shutil.rmtree(base)
        self.may: dict[bytes, set[tuple[object, ...]]] = {}
        """By a file's first bytes, what attributes a file with these may have."""
        for seen in (*self.was.values(), *self.shall.values()):
            if seen.head:
                self.may.setdefault(seen.head, set()).add((*seen.rights, seen.mtime))


def _handed_over(folder: str, was: dict[str, Seen], shall: dict[str, Seen]) -> bool:
    """Whether a directory, or one above it, goes from him to the third: it is his until the commit ends."""
    while folder:
        if folder in was and (was[folder].owner, shall[folder].owner) == (USER, THIRD):
            return True
        folder = os.path.dirname(folder)
    return False


@contextlib.contextmanager
def _in_bulk() -> Iterator[None]:
    """Have even a few new files take the way of many."""
    with patch.object(staging, "MIN_CHUNKS", 1), patch.object(new_files, "MIN_ENTRIES", 1):
        yield


def _clear(root: str) -> None:
    for one in os.scandir(root):
        if one.name != ".l2sync":
            shutil.rmtree(one) if one.is_dir(follow_symlinks=False) else os.unlink(one)


@dataclass
class Run:
    """One schedule, and what came of it."""

    seed: int
    story: str = ""
    calls: int = 0
    acts: list[Act] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)
    raised: bool = False
    """Whether an exception ended the story. That is a fault, but no proof that a judge sees a planted one."""


class Schedules:
    """Runs schedules, one after the other, in a directory of its own; the changes are made once."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self._changes: dict[int, Change] = {}

    def change(self, variant: int) -> Change:
        """What another host has changed."""
        if variant not in self._changes:
            self._changes[variant] = Change(self.place, variant)
        return self._changes[variant]

    def run(self, seed: int) -> Run:
        """The schedule of that seed."""
        draw = random.Random(seed)
        change = self.change(draw.randrange(VARIANTS))
        base = self.place / "host"
        base.mkdir()
        os.chdir(base)
        try:
            # The search for mounts reads /proc, so its calls would depend on what else runs on the machine.
            with (
                _in_bulk() if seed % 2 else contextlib.nullcontext(),
                patch.object(bind_mounts, "read", lambda *_: ()),
                patch("l2sync.store.staging.sweep.all_sources", tuple),
            ):
                return _Schedule(self.place, base, seed, draw, change).run()
        finally:
            os.chdir(self.place)
            shutil.rmtree(base)


class _Schedule:
    def __init__(self, place: Path, base: Path, seed: int, draw: random.Random, change: Change) -> None:
        self.place, self.base, self.draw, self.change = str(place), base, draw, change
        self.result = Run(seed)
        self.open = change.open
        near = NEAR + (IN_A_ROOT_OF_HIS if change.owner == USER else ())
        self.host = self._host()
        self.was = survey()
        self.story = self.draw.choice(
            (*[self._commit] * 5, *[self._crash] * 2, *[self._tell] * 2, self._restore, self._aside)
        )
        if seed % _REMAKE_EACH == _REMAKE_EACH - 1:  # not by `draw`, so that the other seeds keep their schedules
            self.story = self._remake
        self.unrecorded = False
        """Whether the versions are as 0.2.0 kept them."""
        busy = draw.choice(((0, 0), (0, 0), (30, 4), (100, 10), (400, 40), (2000, 200)))
        self.habit = Habit(near + FAR, len(near), *busy, [self._hunt(near) for _ in range(HUNTS)])

    def _hunt(self, near: tuple[str, ...]) -> Hunt:
        """He waits for a name that the agent is about to use, and has something ready that is not his.

        It often is alike: what is known by its owner, mode and time alone is taken for what it is not.
        """
        if self.story == self._tell:
            preys = [one for one in near if one in self.was and self.was[one].folder]
        else:
            changing = {entry.path.decode() for entry in self.change.entries}
            preys = [one for one in near if one[5:] in changing]
        prey = self.draw.choice([one for one in preys if one in self.was] + preys or near)
        seen = self.was.get(prey) or self.change.shall.get(prey)
        others = [
            one
            for one in near
            if one in self.was and (seen is None or self.was[one].folder is seen.folder) and self.was[one].owner != USER
        ]
        alike = [one for one in others if one != prey and seen is not None and _alike(seen, self.was[one])]
        kind = self.draw.choice((*[SWAP] * 12, MOVE, LINK, SYMLINK, CHMOD, HOLD, HOLD, TOUCH))
        other = self.draw.choice(alike if alike and self.draw.random() < _ALIKE else others or near)
        mode = self.draw.choice((0, 0o777, 0o4755))
        return Hunt(near.index(prey), near.index(other), kind, mode, *self.draw.choice(_MOMENTS))

    def _host(self) -> Replica:
        build(self.change.old)
        host = Replica(Path.cwd(), "tree", TreeOptions(keep_versions_ns=self.draw.choice((0, 10**15)), privileged=True))
        host.scan()
        return host

    def run(self) -> Run:
        self.result.story = self.story.__name__[1:]
        try:
            self.story()
        except Paused as paused:  # who owns the root may bring that about, and nobody else
            if self.change.owner != USER:
                self.result.wrong.append(f"the tree paused: {paused.reason}")
        except (OSError, ValueError, LookupError, TypeError, AssertionError, RuntimeError, sqlite3.Error) as error:
            self.result.wrong.append(f"it ended with {type(error).__name__}: {error}")
            self.result.raised = True
        self._judge()
        if self.result.wrong or self.draw.random() < _HEALED:
            self._heal()
        self.host.store.close()
        return self.result

    # --- the stories --------------------------------------------------------------------------------------------------

    @contextlib.contextmanager
    def _user(self) -> Iterator[None]:
        """He acts within it."""
        try:
            with acting(self.place, self.result.seed, self.habit) as act:
                yield
        finally:
            self.result.calls += act.calls
            self.result.acts += act.acts

    def _commit(self) -> None:
        with self._user():
            self._receive(self.change.entries)

    def _crash(self) -> None:
        """Killed at some call of a commit, with him acting before and while the next start ends what it had begun."""
        self.host.store.close()

        def work() -> None:
            self.host.open()
            self._receive(self.change.entries)

        last = self.draw.randint(60, 500)
        self.result.acts += killed(self.place, self.result.seed, self.habit, last, work)
        with self._user():
            self.host.open()

    def _tell(self) -> None:
        """What is seen of the tree while he acts is told to another host, where the same must hold."""
        self.open = self.change.open_before
        told = []
        for _ in range(2):
            with self._user():
                seen = self.host.store.scan(self._some() if self.draw.random() < 0.5 else None)
            told.append(self.host.take(seen))
        os.mkdir("other")
        with contextlib.chdir("other"):
            self._judge_another(told)

    def _restore(self) -> None:
        """What another host has replaced or removed comes back."""
        self._receive(self.change.entries)
        kept = sorted({one.path for one in self.host.store.history.versions()})
        self.was = survey()
        with self._user():
            for path in kept:
                with contextlib.suppress(CannotRestore):
                    self.host.store.history.restore(path, None)

    def _remake(self) -> None:
        """Another host deletes a closed directory, somebody makes it again, and then its files are restored."""
        store, draw = self.host.store, self.draw
        store.reconfigure(replace(store.options, keep_versions_ns=10**15))
        self._receive(self.change.entries)
        top = TreePath(draw.choice([one for one in _CLOSED if os.path.isdir(f"tree/{one}")]).encode())
        gone = sorted(path for path, entry in self.host.entries.items() if covers(top, path) and not entry.deleted)
        self._receive([self._deletion(path) for path in gone])
        self._make_again(top)
        if draw.random() < 0.25:
            self.unrecorded = True
            shutil.rmtree("tree/.l2sync/ancestors")
        self.was, way = survey(), draw.choice(("files", "directory", "tree", "peer"))
        with self._user() if draw.random() < 0.5 else contextlib.nullcontext():
            if way == "peer":
                store.history.give_back(gone)
            for path in {"files": gone, "directory": [top], "tree": [ROOT], "peer": []}[way]:
                with contextlib.suppress(CannotRestore):
                    store.history.restore(path, None)

    def _make_again(self, top: TreePath) -> None:
        """With nothing concurrent, he or root makes the directory; it may be scanned, removed again and forgotten."""
        draw, place = self.draw, b"tree/" + top
        owner, mode, acl = draw.choice(
            ((USER, 0o755, b""), (USER, 0o700, b""), (0, 0o755, b""), (0, 0o700, access_list(USER, 5)), (0, 0o700, b""))
        )
        os.mkdir(place)
        os.chown(place, owner, owner)
        os.chmod(place, mode)
        if acl:
            os.setxattr(place, ACCESS_ACL, acl)
        fate = draw.choice(("unindexed", "indexed", "removed", "forgotten"))
        if fate != "unindexed":
            self.host.scan()
        if fate in ("removed", "forgotten"):
            os.rmdir(place)
            self.host.scan()
        if fate == "forgotten":
            self.host.store.index.forget([top])
            del self.host.entries[top]

    def _deletion(self, path: TreePath) -> Entry:
        """The other host's deletion of what is known here."""
        self.change.counter += 1
        gone = Observation(path=path, kind=Kind.TOMBSTONE)
        return to_entry(gone, self.host.entries[path], self.change.replica, self.change.counter, "source")

    def _aside(self) -> None:
        with self._user():
            self.host.set_aside(*self._some())
        self.host.entries = {entry.path: entry for entry in self.host.store.load()}

    def _some(self) -> list[TreePath]:
        known = sorted(path for path in self.host.entries if path)
        return self.draw.sample(known, self.draw.randint(1, 6))

    def _receive(self, entries: list[Entry]) -> bool:
        """Whether all of it came through."""
        key, entries = self.host.prepare(entries)
        table = chunk_table(entries)[0]
        self.host.store.store(key, [(number, self.change.data[table[number].hash]) for number in self.host.missing])
        found = self.host.commit(key, entries)
        self.left = found.failed | dict.fromkeys(found.changed, "changed")
        return not self.left and not self.host.unstaged

    # --- the judge ----------------------------------------------------------------------------------------------------

    def _judge(self) -> None:
        wrong, now = self.result.wrong, survey()
        old = {seen.inode: (path, seen) for path, seen in self.was.items()}
        elsewhere = {seen.inode for path, seen in self.was.items() if not path.startswith("tree")}
        for path, seen in now.items():
            known = old.get(seen.inode)
            if seen.folder:
                wrong += self._of_folder(path, seen, known)
            if known and seen.inode in elsewhere and known[1].owner != USER and seen != known[1]:
                wrong.append(f"{path}, which was {known[0]}, is {_text(seen)} and was {_text(known[1])}")
        names = [{path for path in paths if path.startswith("away")} for paths in (now, self.was)]
        if names[0] != names[1]:
            wrong.append(f"other names outside of the tree: {sorted(names[0])}")
        wrong += self._of_contents(now) + self._lost(now) + self._believed(now)
        for act in self.result.acts:
            if act.read and act.read not in self.open and not act.read.startswith(_HIS):
                wrong.append(f"he read {act.read!r} after call {act.after}")

    def _lost(self, now: dict[str, Seen]) -> list[str]:
        """What the change leaves as it is, and he has not destroyed, is still there, wherever he has moved it."""
        there = {seen.head for seen in now.values()} | {act.spoiled for act in self.result.acts if not act.error}
        staying = self.was if self.story in (self._restore, self._remake) else self.change.shall
        if self.story in (self._restore, self._remake, self._aside):
            there |= put_away()
        return [
            f"{seen.head!r}, which was {path}, is lost"
            for path, seen in self.was.items()
            if seen.head and seen.head not in there and path in staying and staying[path].head == seen.head
            if not self._destroyed_its_replacement(path)
        ]

    def _destroyed_its_replacement(self, path: str) -> bool:
        """Whether he has exchanged a file with one that the commit replaces, back again, and then destroyed it.

        What he got back was the new version. Without the agent, he had destroyed the file itself.
        """
        done = [act for act in self.result.acts if not act.error]
        for other, new in self.change.shall.items():
            texts = (f"exchanges {path} with {other}", f"exchanges {other} with {path}")
            back = [act.after for act in done if act.text.removesuffix(" again") in texts][1:]
            spoils = [act for act in done if new.head and act.spoiled == new.head and path in act.text.split()]
            is_new = other in self.was and new.head != self.was[other].head
            if is_new and any(moved <= act.after for moved in back for act in spoils):
                return True
        return False

    def _believed(self, now: dict[str, Seen]) -> list[str]:
        """What no later look would read again is what the index says."""
        paths = {TreePath(path[5:].encode()): seen for path, seen in now.items() if seen.head and path[:5] == "tree/"}
        return [
            f"the index takes {seen.head!r} at {path.decode()} for something else"
            for path, row in self.host.store.index.rows(paths).items()
            if (seen := paths[path]) and row.alive and row.signature == signature(os.lstat(b"tree/" + path))
            if row.entry().only_hash != blake3(seen.head).digest()
        ]

    def _of_contents(self, now: dict[str, Seen]) -> list[str]:
        """Each file has the attributes that are meant for what is in it, and he reads what he may."""
        found = [fault for path, seen in now.items() if seen.head for fault in self._of_file(path, seen)]
        return found + [f"{one!r} is to be read by him" for one in readable() - self.open if not one.startswith(_HIS)]

    def _of_file(self, path: str, seen: Seen) -> list[str]:
        if seen.head.startswith(_HIS):
            if seen.owner == USER or seen.mode & 0o002:
                return []
            return [f"{path}, which he wrote, belongs to {seen.owner} and has the mode {seen.mode:o}"]
        allowed = self.change.may.get(seen.head, set())
        if (*seen.rights, seen.mtime) in allowed or (seen.owner == USER and any(one[1] == USER for one in allowed)):
            return []
        if self.unrecorded and any(_is_private_copy(seen, *one) for one in allowed):
            return []
        if seen.mode & 0o002 and seen.rights in [one[:-1] for one in allowed]:
            return []  # who may write to a file may touch it
        return [f"{path} holds {seen.head!r} and is {_text(seen)}, not one of {sorted(allowed)}"]

    def _of_folder(self, path: str, seen: Seen, known: tuple[str, Seen] | None) -> list[str]:
        if known is None:
            made = {one.rights for one in self.change.shall.values() if one.folder}
            if self.story == self._remake:  # as it was, or for root only
                made |= {one.rights for one in self.change.was.values() if one.folder}
            return [] if seen.owner == USER or seen.rights in made else [f"the new {path} is {_text(seen)}"]
        place, before = known
        shall = self.change.shall.get(place)
        allowed = [before, shall] if shall is not None and shall.folder else [before]
        replaced, meant = self.was.get(path), self.change.shall.get(path)
        if before.owner == USER and replaced and replaced.folder and replaced.rights == before.rights and meant:
            allowed.append(meant)  # he has put an equal directory of his own at the path (decision 47)
        if seen.rights in [one.rights for one in allowed]:
            return []
        if seen.owner == USER and any(one.owner == USER for one in allowed):
            return []
        return [f"{path}, which was {place}, is {_text(seen)} and was {_text(before)}"]

    def _judge_another(self, told: list[list[Entry]]) -> None:
        """The host that was told, in whose own directory this is called; nobody acts there."""
        other, pending = self._host(), dict[bytes, Entry]()
        for batch in told:
            pending |= {entry.path: entry for entry in batch}  # as a node keeps what a commit has not applied
            key, entries = other.prepare(pending[path] for path in sorted(pending))
            other.deliver(self.host, key, entries)
            for entry in other.commit(key, entries).applied:
                del pending[entry.path]
            self.result.wrong += [f"where it was told: {one}" for one in self._of_contents(survey())]
        other.store.close()

    # --- afterwards ---------------------------------------------------------------------------------------------------

    def _heal(self) -> None:
        """Without him, the next looks and commits make the tree what it is to be."""
        for path, seen in survey("tree").items():
            if stat.S_ISFIFO(seen.mode):
                os.unlink(path)  # a pipe is not kept in sync, and status says so
        why = ""
        for _ in range(_ROUNDS):
            try:
                if (why := self.host.store.health() or "") != "":
                    continue
                self.host.scan()
                if self._receive(self._lacking()):
                    break
                why = str(self.left)
            except Paused as paused:
                why = paused.reason
        else:
            self.result.wrong.append(f"it does not come to its right state: {why}")
            return
        found = survey("tree")
        shall = {path: one for path, one in self.change.shall.items() if path.startswith("tree")}
        for path in sorted(found.keys() | shall.keys()):
            one, other = found.get(path), shall.get(path)
            if one is None or other is None or one[1:] != other[1:]:
                self.result.wrong.append(f"in the end {path} is {_text(one)}, and shall be {_text(other)}")

    def _lacking(self) -> list[Entry]:
        """What the other host would bring, whose word counts."""
        wanted = self.change.wanted
        lacking = [one for one in wanted.values() if not _same(self.host.entries.get(one.path), one)]
        for path, known in self.host.entries.items():
            if path not in wanted and not known.deleted:
                lacking.append(self._deletion(path))
        return lacking


def _is_private_copy(seen: Seen, mode: object, owner: object, group: object, _acl: object, mtime: object) -> bool:
    """Whether a file has these attributes, but no rights for others than its owner."""
    assert isinstance(mode, int)
    return (seen.mode, seen.owner, seen.group, seen.mtime) == (mode & ~0o7077, owner, group, mtime)


def _alike(one: Seen, other: Seen) -> bool:
    """Whether all but the content looks the same."""
    return (*one.rights, one.mtime, len(one.head)) == (*other.rights, other.mtime, len(other.head))


def _same(known: Entry | None, wanted: Entry) -> bool:
    if known is None or known.deleted:
        return wanted.deleted
    return known.same_state(wanted)


def _text(seen: Seen | None) -> str:
    if seen is None:
        return "nothing"
    return f"{seen.owner}:{seen.group} {seen.mode:o} {seen.mtime} {seen.acl.hex()} {seen.head!r}"
