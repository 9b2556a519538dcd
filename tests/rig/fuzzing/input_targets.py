"""What is read besides frames, as targets of the fuzzer: requests, configuration, keys, ignore files, the index."""

from __future__ import annotations

import atexit
import functools
import shutil
import socket
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import structlog
import trio
import trio.testing

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import TreeSection, parse_config
from l2sync.agent.control.server import ControlServer
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.node_runtime import open_tree
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.peer_calls import PeerCalls
from l2sync.base.formats import LaterFormat
from l2sync.frames import KEY_SIZE, LocalError, format_key, load_keys
from l2sync.modtree import ModTree, TreePath, to_entry
from l2sync.modtree.patterns import LONGEST_LINE, MOST_BYTES, MOST_LINES, read_patterns
from l2sync.modtree.rule_set import Rules
from l2sync.node import api
from l2sync.node.api import NodeSettings, TreeSetup
from l2sync.node.tree.conflict_copies import Conflict
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.requests import decode_reply
from l2sync.schema.status import NodeInfo, Status
from l2sync.store import Paused, TreeStore, is_damage
from tests.rig.agent_parts import control_service_of


def config(data: bytes) -> None:
    """A configuration's text: it is right, or every fault in it has a place, a reason and a remedy."""
    try:
        made = parse_config(data.decode(errors="replace"), "l2sync.toml")
    except ConfigError as error:
        assert error.faults
        for fault in error.faults:
            assert fault.reason and fault.remedy and str(fault)
        return
    assert made.trees and made.cluster.name and made.node.name
    assert parse_config(data.decode(errors="replace"), "l2sync.toml") == made


def key(data: bytes) -> None:
    """A key file's text: keys, or LocalError, which shows nothing of what may be a key."""
    text = data.decode(errors="replace")
    try:
        keys = load_keys(text)
    except LocalError as error:
        # A run of digits as long as a part of a key is one that should not be read on a screen.
        assert not any(word[at : at + 16] in str(error) for word in text.split() for at in range(len(word) - 15))
        return
    assert keys and all(0 <= number <= 255 and len(one) == KEY_SIZE for number, one in keys.items())
    assert load_keys("\n".join(format_key(number, one) for number, one in keys.items())) == keys


def ignore(data: bytes) -> None:
    """An ignore file, and, behind the first two NULs, paths: all patterns at once say what each alone says."""
    text, _, names = data.partition(b"\0\0")
    patterns, bad = read_patterns(text)
    assert len(patterns) <= MOST_LINES and sum(len(one.line) for one in patterns) <= MOST_BYTES
    assert all(len(one.line) <= LONGEST_LINE for one in patterns) and all(reason for *_, reason in bad)
    rules = Rules(patterns)
    alone = [Rules([one]) for one in patterns[:50]]
    for path in names.split(b"\0")[:20]:
        for directory in (False, True):
            last = Rules(patterns[:50]).last(path, directory) if len(patterns) > 50 else rules.last(path, directory)
            each = [at for at, one in enumerate(alone) if one.last(path, directory) is not None]
            assert last == max(each, default=None)
            rules.ignores(path, directory)


class _Answers:
    """A driver whose node says yes to everything, and a tree on no disk."""

    def __init__(self) -> None:
        self.node = self.link = self.reader = self.effect_runner = self
        self.stuck = self.link_down = None
        self.closed = True  # as a worker: it has no index to write marks to
        self.coalesced_timers = CoalescedTimers()
        self.faults = self.kernel_drops = self.refused = self.reopened = 0
        history = SimpleNamespace(versions=lambda path: [], chosen=lambda path, version: [])
        store = SimpleNamespace(warnings=(), history=history, allow_mount=lambda place: "it is right")
        store.mounts, store.options = None, SimpleNamespace(copies_aside=False)
        store.open_files = SimpleNamespace(writers=SimpleNamespace(warning=None))
        store.ignore_rules = SimpleNamespace(approve_deletion=lambda place: None)
        self.cluster = SimpleNamespace(cluster_state=SimpleNamespace(online=list))
        self.peer_calls = PeerCalls(self.ask, lambda make: None, list)
        self.trees = {"t": SharedTree(TreeSetup("t", "/srv/t", 1, 0, ModTree()), NodeSettings(), bytes)}
        self.ctx = SimpleNamespace(name="web0", sharing=lambda shared: (), online=tuple)
        self.tree_executors = {"t": SimpleNamespace(store=store, worker=self, name="t")}

    def status(self, now: int) -> Status:
        node = NodeInfo(1, "web0", "0", "0", ())
        return Status(node=node, peers=(), trees=(), in_sync=True, reasons=(), locks=(), counters={})

    def statistics(self) -> _Answers:
        return self

    def catch_up(self) -> None:
        """Nothing has come."""

    def lacking(self, tree: str | None) -> list[str]:
        return []

    def lag(self, tree: str, scanned_until: int | None, now: int) -> dict[str, int]:
        return {}

    def waiting_paths(self, tree: str | None) -> list[str]:
        return []

    def undoes(self, tree: str, path: TreePath) -> bool:
        return False

    def restored(self, tree: str, paths: Iterable[TreePath]) -> None:
        pass

    def is_out(self, tree: str) -> bool:
        return False

    def conflicts(self, tree: str) -> list[TreePath]:
        return [TreePath(b"a.conflict-web1-20260101-000000")]

    def in_conflict(self, tree: str) -> list[Conflict]:
        return []

    def cancel(self, number: int) -> None:
        """It was never asked."""

    async def ask(self, make: Callable[[int], api.Request]) -> tuple[int, api.Answer]:
        make(7)
        await trio.lowlevel.checkpoint()
        return 7, api.Answer(7, True, data={})

    async def run(self, work: Callable[[], Any]) -> Any:
        await trio.lowlevel.checkpoint()
        return work()


class _Seen:
    way = "inotify"
    mount_faults = advice = ()

    async def catch_up(self) -> int:
        return 0

    async def see_all(self, unreported: bool = False) -> None:
        """It has."""

    async def scan(self, paths: object) -> int:
        return 0


def control(data: bytes) -> None:
    """What a client sends: each line is answered with one line, and nothing of it ends the server."""
    with tempfile.TemporaryDirectory(prefix="l2s-fuzz-") as state_dir:
        trio.run(_converse, data, Path(state_dir), clock=trio.testing.MockClock(autojump_threshold=0))


async def _converse(data: bytes, state_dir: Path) -> None:
    answers = _Answers()
    control_service = control_service_of(cast(Driver, answers), {"t": _Seen()}, {"t": Path("/srv/t")}, state_dir)
    server = ControlServer(Path("/run/nowhere"), None, list)
    server.control_service = control_service
    ours, theirs = trio.testing.memory_stream_pair()
    near, far = socket.socketpair()
    cast(Any, theirs).socket = near  # by which the server knows its client
    with near, far, structlog.testing.capture_logs() as logged:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.attend, cast(trio.SocketStream, theirs))
            got = b""
            lines = data.split(b"\n")[:20]
            for line in lines:
                await ours.send_all(line + b"\n")
                while b"\n" not in got:
                    more = await ours.receive_some()
                    assert more, "the server went"
                    got += more
                reply, _, got = got.partition(b"\n")
                assert not got and decode_reply(reply).ok in (True, False)
            await ours.send_all(data[:1000].replace(b"\n", b""))
            await ours.send_eof()
    assert logged == [], "what goes wrong with a request is logged"


@functools.cache
def _sound() -> tuple[Path, bytes]:
    """A tree with a little in it, and its index."""
    base = Path(tempfile.mkdtemp(prefix="l2s-fuzz-"))
    atexit.register(shutil.rmtree, base, ignore_errors=True)
    root = base / "tree"
    (root / "d").mkdir(parents=True)
    for name in ("a", "b", "d/c"):
        (root / name).write_bytes(name.encode() * 100)
    (root / "link").symlink_to("a")
    (root / ".l2syncignore").write_text("*.swp\n")
    store, _ = open_tree(_section(root), base / "state", "web0")
    look(store)
    (root / "b").unlink()
    look(store)
    store.close()
    return base, (base / "state" / "trees" / "t.db").read_bytes()


def sound_index() -> bytes:
    """An index without damage."""
    return _sound()[1]


def _section(root: Path) -> TreeSection:
    return TreeSection("t", str(root))


def look(store: TreeStore) -> None:
    """What the agent does at a start: look at all, and write down what was found."""
    known = {entry.path: entry for entry in store.load()}
    counter = store.counter
    made = []
    for seen in store.scan(None):
        counter += 1
        made.append(to_entry(seen, known.get(seen.path), store.replica, counter, "web0"))
    store.persist(made, counter)


def damage(place: int, content: bytes) -> bytes:
    """One damage of the index, as an input has it: where, and what stands there then."""
    return place.to_bytes(4, "big") + bytes((len(content),)) + content


def damages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Where the index is damaged, and what stands there then: four bytes, a length, and so many bytes, each time."""
    at = 0
    while at + 5 <= len(data):
        yield int.from_bytes(data[at : at + 4], "big"), data[at + 5 : at + 5 + data[at + 4]]
        at += 5 + data[at + 4]


def index(data: bytes) -> None:
    """A damaged index: the tree is opened with it or with a new one, and says how it is; nothing else comes of it."""
    base, sound = _sound()
    damaged = bytearray(sound)
    for place, content in damages(data):
        place %= len(sound)
        damaged[place : place + len(content)] = content
    state = Path(tempfile.mkdtemp(prefix="l2s-fuzz-"))
    try:
        (state / "trees").mkdir()
        (state / "trees" / "t.db").write_bytes(damaged)
        try:
            with structlog.testing.capture_logs():
                store, setup = open_tree(_section(base / "tree"), state, "web0")
        except LaterFormat:  # the damage has hit the version
            return
        try:
            reason = store.health()
            assert reason is None or isinstance(reason, str)
            msgspec.json.encode([reason, store.warnings])
            try:
                look(store)
            except Paused:
                pass
            except Exception as error:
                # What the desk is told of a look that fails; SQLite cannot tell that an entry's bytes are other ones.
                assert is_damage(error)
        finally:
            store.close()
        assert setup.name == "t"
    finally:
        shutil.rmtree(state)


TARGETS = {"control": control, "config": config, "key": key, "ignore": ignore, "index": index}
