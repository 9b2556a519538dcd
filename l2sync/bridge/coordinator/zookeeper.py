"""A site's ZooKeeper as the coordinator. Its ephemeral nodes say who is there, and who is the bridge of each segment.

The nodes for l2sync are below ``l2sync``, where programs of the existing system do not look:

- ``segments`` has the names of all segments. Its children tell who was the last bridge of each.
- ``hosts`` and ``bridges`` have a child for each host, and for each candidate. Their names say all that others have to
  know. So a look takes two small requests if nothing has changed, and two answers if something has.

ZooKeeper ends a session by a clock that this host does not know. So the lock of a bridge has a time of its own, and who
is next waits for that time after the node has gone (decision 115).
"""

from __future__ import annotations

import json
import secrets
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

import msgspec
import trio
from kazoo.exceptions import BadVersionError, NoNodeError

from l2sync.base.decoders import json_decoder
from l2sync.base.time_units import SECOND
from l2sync.process.boot_clock import boot_time
from l2sync.schema.segment_locks import names_of, objection_to

from .base import Place
from .listing import Listing
from .registry import Candidate, Found, Unavailable
from .zookeeper_client import Login, ZookeeperClient, wake

_NUMBER = 10
"""The digits that ZooKeeper adds to the names of sequential nodes."""


class _Record(msgspec.Struct):
    """Who was the last bridge of a segment, by its token, and whether it has said that it is no more."""

    token: int = 0
    over: bool = True


_decode_record, _decode_place = json_decoder(_Record), json_decoder(Place)


@dataclass(slots=True)
class _Entry:
    """A node of this host. ``segment``: empty if it is on the list of hosts."""

    path: str
    segment: str = ""
    held: bool = False
    first_since: int | None = None
    """When this host found nobody before itself in the queue (`boot_time`)."""
    watched: str = ""
    gone: trio.Event = field(default_factory=trio.Event)
    """Set when something has happened to the watched node."""


class _Children:
    """The names of a node's children, read again only if they have changed."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._version: tuple[int, int] | None = None
        self.names: list[str] = []
        """In the order in which they were made."""

    @property
    def missing(self) -> bool:
        """Whether the node itself was not there at the last look."""
        return self._version is None

    async def look(self, client: ZookeeperClient) -> list[str]:
        stat = await client.ask(lambda asked: asked.exists_async(self.path))
        version = None if stat is None else (stat.czxid, stat.cversion)
        if version is None or version != self._version:
            try:
                names, found = await client.ask(lambda asked: asked.get_children_async(self.path, include_data=True))
            except NoNodeError:
                self._version, self.names = None, []
                return self.names
            self._version, self.names = (found.czxid, found.cversion), sorted(names, key=lambda name: name[-_NUMBER:])
        return self.names


class ZookeeperRegistry:
    """See `Registry`. ``session_s``: another host takes over within this time.

    ``make_listing`` is given the ZooKeeper session, and returns what else this host publishes in it.
    """

    host_s = 10
    bridge_s = 3

    def __init__(
        self,
        hosts: tuple[str, ...],
        root: str,
        session_s: int,
        make_listing: Callable[[ZookeeperClient], Listing],
        login: Login | None = None,
    ) -> None:
        # ZooKeeper notices the end of a session up to two seconds late, and then the lock's own time has to pass.
        self._client = ZookeeperClient(hosts, max(2, session_s - self.bridge_s - 2), login)
        self._listing = make_listing(self._client)
        self._here: Place | None = None
        self._root = f"{root}/l2sync"
        self._hosts, self._queue = _Children(f"{self._root}/hosts"), _Children(f"{self._root}/bridges")
        self._numbers: tuple[str, ...] = ()
        self._tokens: dict[str, int] = {}
        """The tokens of bridges, by the names of their nodes."""
        self._entries: dict[int, _Entry] = {}
        self._own = secrets.token_hex(8)
        """Finds a node that was made although its answer was lost."""

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        """See `Registry`."""
        async with self._client.connected():
            yield

    # --- who is there -----------------------------------------------------------------------------

    async def look(self, segment: str) -> Found:
        """See `Registry`."""
        hosts = tuple(filter(None, map(_place, await self._hosts.look(self._client))))
        queue = await self._queue.look(self._client)
        unknown = {segment, *(one.segment for one in hosts)} - set(self._numbers)
        if unknown or self._hosts.missing or self._queue.missing:
            try:
                self._numbers = await self._numbered(segment)
            except (BadVersionError, NoNodeError):
                raise Unavailable("somebody has changed the list of segments at the same time") from None
        if self._here is not None:
            await self._listing.publish(self._here, any(entry.held for entry in self._entries.values()))
        candidates, seen = [], set[str]()
        for name in queue:
            if (told := _candidate(name)) is not None:
                held = told[0] not in seen
                candidates.append(Candidate(*told, await self._token(name) if held else 0, held))
                seen.add(told[0])
        self._tokens = {name: token for name, token in self._tokens.items() if name in queue}
        return Found(self._numbers, hosts, tuple(candidates))

    async def _token(self, name: str) -> int:
        if name not in self._tokens:
            stat = await self._client.ask(lambda client: client.exists_async(f"{self._queue.path}/{name}"))
            self._tokens[name] = stat.czxid if stat else 0
        return self._tokens[name]

    async def _numbered(self, segment: str) -> tuple[str, ...]:
        """The names of all segments by number. This host's one is added if it is new."""
        path = f"{self._root}/segments"
        await self._client.make(path, b"[]")
        await self._client.make(self._hosts.path, b"")
        await self._client.make(self._queue.path, b"")
        value, stat = await self._client.ask(lambda client: client.get_async(path))
        stored = names_of(value or b"")
        names = stored or self._numbers  # if somebody has deleted them, the numbers stay nevertheless
        names += () if segment in names else (segment,)
        if names != stored:
            if reason := objection_to(listed := msgspec.json.encode(names)):
                raise Unavailable(reason)
            await self._client.ask(lambda client: client.set_async(path, listed, stat.version))
        return names

    # --- entries of this host ---------------------------------------------------------------------

    async def enter(self, here: Place) -> int:
        """See `Registry`."""
        self._here = here
        return await self._make(self._hosts.path, {"own": self._own, **msgspec.to_builtins(here)}, "")

    async def stand(self, here: Place) -> int:
        """See `Registry`."""
        await self._client.make(self._record_of(here.segment), msgspec.json.encode(_Record()))
        told = {"own": self._own, "segment": here.segment, "host": here.name}
        return await self._make(self._queue.path, told, here.segment)

    async def _make(self, parent: str, told: dict[str, Any], segment: str) -> int:
        prefix = _name(told)
        try:
            names = await self._client.ask(lambda client: client.get_children_async(parent))
            if found := sorted(name for name in names if name[:-_NUMBER] == prefix):
                path = f"{parent}/{found[0]}"
                stat = await self._client.ask(lambda client: client.exists_async(path))
                if stat is None or stat.ephemeralOwner != self._client.session:
                    raise Unavailable("this host's last session with ZooKeeper still ends")
            else:
                path, stat = await self._client.ask(
                    lambda client: client.create_async(
                        f"{parent}/{prefix}", ephemeral=True, sequence=True, include_data=True
                    )
                )
        except NoNodeError:
            raise Unavailable("this segment has no number yet") from None
        self._entries[stat.czxid] = _Entry(path, segment)
        return int(stat.czxid)

    async def renew(self, token: int, wait_s: float, within_s: float) -> bool | None:
        """See `Registry`."""
        entry = self._entries[token]
        with trio.move_on_after(within_s), suppress(NoNodeError):  # the next call finds out what was deleted
            if entry.held:
                # Others may hold the lock soon after the node has gone. So a majority has to say that it is there.
                there = await self._client.change(lambda change: change.check(entry.path, -1), within_s)
                held = True
            else:
                stat = await self._client.ask(lambda client: client.exists_async(entry.path), within_s)
                there = stat is not None and stat.ephemeralOwner == self._client.session
                held = there and (not entry.segment or await self._advance(token, entry, wait_s))
            if not there:
                del self._entries[token]
                return None
            return held
        raise Unavailable("ZooKeeper does not answer in time")

    async def _advance(self, token: int, entry: _Entry, wait_s: float) -> bool:
        """Take the lock if this host is next; else wait a moment for the one before it. Returns whether it is held."""
        names = await self._client.ask(lambda client: client.get_children_async(self._queue.path))
        own = entry.path.rpartition("/")[2]
        before = [name for name in names if name[-_NUMBER:] < own[-_NUMBER:] and _segment(name) == entry.segment]
        if before:
            entry.first_since = None
            await self._watch(entry, f"{self._queue.path}/{max(before, key=lambda name: name[-_NUMBER:])}", wait_s)
            return False
        entry.first_since = entry.first_since or boot_time()
        path = self._record_of(entry.segment)
        await self._client.make(path, b"")
        value, stat = await self._client.ask(lambda client: client.get_async(path))
        last = _record(value)
        rest = entry.first_since + self.bridge_s * SECOND * 11 // 10 - boot_time()
        if not last.over and last.token != token and rest > 0:
            await trio.sleep(min(wait_s, rest / SECOND))
            return False

        def take(change: Any) -> None:
            change.check(entry.path, -1)
            change.set_data(path, msgspec.json.encode(_Record(token, over=False)), stat.version)

        entry.held = await self._client.change(take)
        return entry.held

    async def _watch(self, entry: _Entry, path: str, wait_s: float) -> None:
        """Wait until something happens to a node. One watch is enough for many calls."""
        if entry.watched != path or entry.gone.is_set():
            token, gone = trio.lowlevel.current_trio_token(), trio.Event()
            entry.watched, entry.gone = path, gone
            if not await self._client.ask(lambda client: client.exists_async(path, lambda _: wake(token, gone))):
                entry.watched = ""
                return
        with trio.move_on_after(wait_s):
            await entry.gone.wait()

    async def release(self, token: int) -> None:
        """See `Registry`."""
        entry = self._entries.pop(token, None)
        if entry is None:
            return

        def end(change: Any) -> None:
            if entry.held:
                over = msgspec.json.encode(_Record(token, over=True))
                change.set_data(self._record_of(entry.segment), over)
            change.delete(entry.path)

        await self._client.change(end)

    def _record_of(self, segment: str) -> str:
        return f"{self._root}/segments/{quote(segment, safe=' ').replace('.', '%2E')}"


def _name(told: dict[str, Any]) -> str:
    """JSON as the name of a node, without characters that ZooKeeper refuses."""
    text = json.dumps(told, separators=(",", ":"))
    return text.replace("/", "\\u002f").replace("\x7f", "\\u007f")


def _record(value: bytes | None) -> _Record:
    """If it has no meaning, there may be a bridge still."""
    try:
        return _decode_record(value or b"")
    except msgspec.DecodeError:
        return _Record(over=False)


def _place(name: str) -> Place | None:
    try:
        return _decode_place(name[:-_NUMBER].encode())
    except msgspec.DecodeError:
        return None


def _candidate(name: str) -> tuple[str, str] | None:
    try:
        told = msgspec.json.decode(name[:-_NUMBER], type=dict[str, str])
        return told["segment"], told["host"]
    except (msgspec.DecodeError, KeyError):
        return None


def _segment(name: str) -> str | None:
    told = _candidate(name)
    return told[0] if told else None
