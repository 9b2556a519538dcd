"""A `Registry` on ZooKeeper, whose ephemeral znodes record the live hosts and the bridge of each segment.

The nodes for l2sync are below ``l2sync``, where DiMint programs do not look:

- ``segments`` has the names of all segments. Its children tell who was the last bridge of each.
- ``hosts`` and ``bridges`` have a child for each host, and for each candidate. Their names say all that others have to
  know. So a poll takes two small requests if nothing has changed, and two replies if something has.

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

from .base import HostRecord
from .listing import Listing
from .registry import Candidate, Snapshot, Unavailable
from .zookeeper_client import Login, ZookeeperClient, wake

_SEQUENCE_DIGITS = 10
"""The digits that ZooKeeper adds to the names of sequential nodes."""


class _BridgeRecord(msgspec.Struct):
    """The token of a segment's last bridge, and whether that bridge has resigned (``over``)."""

    token: int = 0
    over: bool = True


_decode_record, _decode_host = json_decoder(_BridgeRecord), json_decoder(HostRecord)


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
    """A cache of the names of a znode's children, read again only if they have changed."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._version: tuple[int, int] | None = None
        self.names: list[str] = []
        """In the order in which they were made."""

    @property
    def missing(self) -> bool:
        """Whether the znode itself was missing at the last poll."""
        return self._version is None

    async def poll(self, client: ZookeeperClient) -> list[str]:
        stat = await client.call(lambda kazoo: kazoo.exists_async(self.path))
        version = None if stat is None else (stat.czxid, stat.cversion)
        if version is None or version != self._version:
            try:
                names, stat_now = await client.call(
                    lambda kazoo: kazoo.get_children_async(self.path, include_data=True)
                )
            except NoNodeError:
                self._version, self.names = None, []
                return self.names
            self._version, self.names = (
                (stat_now.czxid, stat_now.cversion),
                sorted(names, key=lambda name: name[-_SEQUENCE_DIGITS:]),
            )
        return self.names


class ZookeeperRegistry:
    """A `Registry` on ZooKeeper. ``session_s``: another host takes over within this time.

    ``make_listing`` is given the ZooKeeper session, and returns what else this host publishes in it.
    """

    host_ttl_s = 10
    bridge_ttl_s = 3

    def __init__(
        self,
        hosts: tuple[str, ...],
        root: str,
        session_s: int,
        make_listing: Callable[[ZookeeperClient], Listing],
        login: Login | None = None,
    ) -> None:
        # ZooKeeper notices the end of a session up to two seconds late, and then the lock's own time has to pass.
        self._client = ZookeeperClient(hosts, max(2, session_s - self.bridge_ttl_s - 2), login)
        self._listing = make_listing(self._client)
        self._here: HostRecord | None = None
        self._root = f"{root}/l2sync"
        self._hosts, self._queue = _Children(f"{self._root}/hosts"), _Children(f"{self._root}/bridges")
        self._numbers: tuple[str, ...] = ()
        self._tokens: dict[str, int] = {}
        """The tokens of bridges, by the names of their nodes."""
        self._entries: dict[int, _Entry] = {}
        self._nonce = secrets.token_hex(8)
        """Identifies a znode that was created although the reply was lost."""

    @asynccontextmanager
    async def session(self) -> AsyncIterator[None]:
        """See `Registry`."""
        async with self._client.session():
            yield

    # --- who is there -----------------------------------------------------------------------------

    async def poll(self, segment: str) -> Snapshot:
        """See `Registry`."""
        hosts = tuple(filter(None, map(_parse_host, await self._hosts.poll(self._client))))
        queue = await self._queue.poll(self._client)
        unknown = {segment, *(one.segment for one in hosts)} - set(self._numbers)
        if unknown or self._hosts.missing or self._queue.missing:
            try:
                self._numbers = await self._assign_number(segment)
            except BadVersionError, NoNodeError:
                raise Unavailable("somebody has changed the list of segments at the same time") from None
        if self._here is not None:
            await self._listing.publish(self._here, any(entry.held for entry in self._entries.values()))
        candidates, seen = [], set[str]()
        for name in queue:
            if (candidate := _parse_candidate(name)) is not None:
                held = candidate[0] not in seen
                candidates.append(Candidate(*candidate, await self._token(name) if held else 0, held))
                seen.add(candidate[0])
        self._tokens = {name: token for name, token in self._tokens.items() if name in queue}
        return Snapshot(self._numbers, hosts, tuple(candidates))

    async def _token(self, name: str) -> int:
        if name not in self._tokens:
            stat = await self._client.call(lambda client: client.exists_async(f"{self._queue.path}/{name}"))
            self._tokens[name] = stat.czxid if stat else 0
        return self._tokens[name]

    async def _assign_number(self, segment: str) -> tuple[str, ...]:
        """The names of all segments by number. This host's one is added if it is new."""
        path = f"{self._root}/segments"
        await self._client.ensure_node(path, b"[]")
        await self._client.ensure_node(self._hosts.path, b"")
        await self._client.ensure_node(self._queue.path, b"")
        value, stat = await self._client.call(lambda client: client.get_async(path))
        stored = names_of(value or b"")
        names = stored or self._numbers  # if somebody has deleted them, the numbers stay nevertheless
        names += () if segment in names else (segment,)
        if names != stored:
            if reason := objection_to(listed := msgspec.json.encode(names)):
                raise Unavailable(reason)
            await self._client.call(lambda client: client.set_async(path, listed, stat.version))
        return names

    # --- entries of this host ---------------------------------------------------------------------

    async def register(self, here: HostRecord) -> int:
        """See `Registry`."""
        self._here = here
        return await self._create_entry(self._hosts.path, {"own": self._nonce, **msgspec.to_builtins(here)}, "")

    async def campaign(self, here: HostRecord) -> int:
        """See `Registry`."""
        await self._client.ensure_node(self._record_path(here.segment), msgspec.json.encode(_BridgeRecord()))
        fields = {"own": self._nonce, "segment": here.segment, "host": here.name}
        return await self._create_entry(self._queue.path, fields, here.segment)

    async def _create_entry(self, parent: str, fields: dict[str, Any], segment: str) -> int:
        prefix = _znode_name(fields)
        try:
            names = await self._client.call(lambda client: client.get_children_async(parent))
            if existing := sorted(name for name in names if name[:-_SEQUENCE_DIGITS] == prefix):
                path = f"{parent}/{existing[0]}"
                stat = await self._client.call(lambda client: client.exists_async(path))
                if stat is None or stat.ephemeralOwner != self._client.session_id:
                    raise Unavailable("waiting for this host's last ZooKeeper session to expire")
            else:
                path, stat = await self._client.call(
                    lambda client: client.create_async(
                        f"{parent}/{prefix}", ephemeral=True, sequence=True, include_data=True
                    )
                )
        except NoNodeError:
            raise Unavailable("this segment has no number yet") from None
        if stat.czxid in self._entries and self._entries[stat.czxid].path != path:
            # A ZooKeeper that was set up anew uses zxids again. The older entry goes with its next renewal.
            raise Unavailable("waiting for this host's entry from before ZooKeeper's data loss to expire")
        self._entries[stat.czxid] = _Entry(path, segment)
        return int(stat.czxid)

    async def renew(self, token: int, wait_s: float, within_s: float) -> bool | None:
        """See `Registry`."""
        entry = self._entries[token]
        with trio.move_on_after(within_s), suppress(NoNodeError):  # the next call finds out what was deleted
            if entry.held:
                # Others may hold the lock soon after the node has gone. So a majority has to say that it is there.
                exists = await self._client.transact(lambda transaction: transaction.check(entry.path, -1), within_s)
                held = True
            else:
                stat = await self._client.call(lambda client: client.exists_async(entry.path), within_s)
                exists = stat is not None and stat.ephemeralOwner == self._client.session_id
                held = exists and (not entry.segment or await self._try_acquire(token, entry, wait_s))
            if not exists:
                del self._entries[token]
                return None
            return held
        raise Unavailable("ZooKeeper does not answer in time")

    async def _try_acquire(self, token: int, entry: _Entry, wait_s: float) -> bool:
        """Take the lock if this host is next; else wait a moment for the one before it. Returns whether it is held."""
        names = await self._client.call(lambda client: client.get_children_async(self._queue.path))
        own = entry.path.rpartition("/")[2]
        before = [
            name
            for name in names
            if name[-_SEQUENCE_DIGITS:] < own[-_SEQUENCE_DIGITS:] and _segment(name) == entry.segment
        ]
        if before:
            entry.first_since = None
            await self._watch(
                entry, f"{self._queue.path}/{max(before, key=lambda name: name[-_SEQUENCE_DIGITS:])}", wait_s
            )
            return False
        entry.first_since = entry.first_since or boot_time()
        path = self._record_path(entry.segment)
        await self._client.ensure_node(path, b"")
        value, stat = await self._client.call(lambda client: client.get_async(path))
        last = _parse_record(value)
        remaining = entry.first_since + self.bridge_ttl_s * SECOND * 11 // 10 - boot_time()
        if not last.over and last.token != token and remaining > 0:
            await trio.sleep(min(wait_s, remaining / SECOND))
            return False

        def acquire(transaction: Any) -> None:
            transaction.check(entry.path, -1)
            transaction.set_data(path, msgspec.json.encode(_BridgeRecord(token, over=False)), stat.version)

        entry.held = await self._client.transact(acquire)
        return entry.held

    async def _watch(self, entry: _Entry, path: str, wait_s: float) -> None:
        """Wait until something happens to a node. One watch is enough for many calls."""
        if entry.watched != path or entry.gone.is_set():
            token, gone = trio.lowlevel.current_trio_token(), trio.Event()
            entry.watched, entry.gone = path, gone
            if not await self._client.call(lambda client: client.exists_async(path, lambda _: wake(token, gone))):
                entry.watched = ""
                return
        with trio.move_on_after(wait_s):
            await entry.gone.wait()

    async def release(self, token: int) -> None:
        """See `Registry`."""
        entry = self._entries.pop(token, None)
        if entry is None:
            return

        def remove(transaction: Any) -> None:
            if entry.held:
                over = msgspec.json.encode(_BridgeRecord(token, over=True))
                transaction.set_data(self._record_path(entry.segment), over)
            transaction.delete(entry.path)

        await self._client.transact(remove)

    def _record_path(self, segment: str) -> str:
        return f"{self._root}/segments/{quote(segment, safe=' ').replace('.', '%2E')}"


def _znode_name(fields: dict[str, Any]) -> str:
    """JSON as the name of a node, without characters that ZooKeeper refuses."""
    text = json.dumps(fields, separators=(",", ":"))
    return text.replace("/", "\\u002f").replace("\x7f", "\\u007f")


def _parse_record(value: bytes | None) -> _BridgeRecord:
    """Decode a bridge record. An unreadable one counts as a bridge that may still be active."""
    try:
        return _decode_record(value or b"")
    except msgspec.DecodeError:
        return _BridgeRecord(over=False)


def _parse_host(name: str) -> HostRecord | None:
    try:
        return _decode_host(name[:-_SEQUENCE_DIGITS].encode())
    except msgspec.DecodeError:
        return None


def _parse_candidate(name: str) -> tuple[str, str] | None:
    try:
        fields = msgspec.json.decode(name[:-_SEQUENCE_DIGITS], type=dict[str, str])
        return fields["segment"], fields["host"]
    except msgspec.DecodeError, KeyError:
        return None


def _segment(name: str) -> str | None:
    candidate = _parse_candidate(name)
    return candidate[0] if candidate else None
