"""What happens in a simulated world, told in lines for people: frames, what becomes of disks, events."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from textwrap import shorten

from l2sync import frames as fr
from l2sync.frames import NOID, STREAMED, Header, Keyring, Kind, Reassembler
from l2sync.frames.updtree import Backlog, TreeSize
from l2sync.modtree import unpack_entry
from l2sync.node.api import Answer, Committed, Notify, Persist, Send, SendRun
from tests.rig.world import MS, Host, World

UPKEEP = frozenset({Kind.PING, Kind.ACK, Kind.ROLL, Kind.PROBE, Kind.PROBED, Kind.TALLY, Kind.REPAIR})
"""Kinds of frames that say that all is well; a script sees them when it asks for them."""
_KNOWN_FROM_DISK = frozenset({"batch_committed"})
"""Events that say what the disk's lines have said."""
_PROGRESS = "progress"
"""Stands for a report for the status. It is upkeep, like a ping."""
_AGAIN = " (again)"
_MOST_NAMED = 3
_MOST_TEXT = 120


class Narrator:
    """Writes a line for each thing that happens; ``keys`` open the frames."""

    def __init__(self, world: World, keys: Mapping[int, bytes]) -> None:
        self.world = world
        self.hidden = set(UPKEEP)
        self.lines: list[str] = []
        self.since = world.now
        self.asked: dict[int, str] = {}
        """What users have asked for, by the numbers of their requests."""
        self._keyring = Keyring("sim", keys, 1, lambda: bytes(16))
        self._said: dict[tuple[int, int, int], str] = {}
        self._streams: defaultdict[tuple[int, int], Reassembler] = defaultdict(Reassembler)
        world.observer = self.observe

    def take(self) -> list[str]:
        """What was written since the last call. Time is counted from here again."""
        lines, self.lines, self.since = self.lines, [], self.world.now
        return lines

    def tell(self, who: str, what: str, text: str) -> None:
        """Write one line."""
        time = (self.world.now - self.since) / MS
        self.lines.append(f"{time:8.1f} ms  {who:<12}  {what:<9} {text}".rstrip())

    def observe(self, host: Host, what: object) -> None:
        """A host sends something, or its disk has done something."""
        match what:
            case Send(frame=frame):
                self.frame(host, frame)
            case SendRun(frames=frames):
                for frame in frames:
                    self.frame(host, frame)
            case Persist(entries=entries) if entries:
                self.tell(host.name, "index", _named(entry.path for entry in entries))
            case Committed():
                for verb, gone in (("writes", False), ("removes", True)):
                    if paths := [entry.path for entry in what.applied if entry.deleted is gone]:
                        self.tell(host.name, "disk", f"{verb} {_named(paths)}")
                for path, why in what.failed.items():
                    self.tell(host.name, "disk", f"{path.decode()} fails: {why}")
            case Notify() if what.event not in _KNOWN_FROM_DISK:
                fields = " ".join(f"{name}={value}" for name, value in what.fields.items())
                self.tell(host.name, "event", f"{what.event} {shorten(fields, _MOST_TEXT, placeholder=' …')}")
            case Answer():
                self.tell(
                    host.name, "answer", f"{self.asked[what.request]}: {'yes' if what.ok else 'no'} {what.detail}"
                )

    def frame(self, host: Host, frame: bytes, lost: str = "") -> None:
        """A host sends a frame, or it is lost on its way to another."""
        header = fr.parse_header(frame)
        if header.kind in self.hidden:
            return
        body = self._keyring.open(header, frame)
        text = self._of_stream(header, body) if header.kind in STREAMED else _said(header, body)
        if text.startswith(_PROGRESS) and Kind.PING in self.hidden:
            return
        kind = Kind(header.kind).name.lower()
        if lost:
            text = f"{text.removesuffix(_AGAIN)} IS LOST"
        self.tell(f"{host.name} → {lost or self._name(header.dst)}", kind, text)

    def _of_stream(self, header: Header, body: bytes) -> str:
        """What a fragment completes; one that is sent again says what it said."""
        prefix, fragment = fr.parse_prefix(body)
        stream = (header.session, header.dst if prefix.unicast else NOID)
        place = (*stream, prefix.seq)
        if place in self._said:
            return self._said[place] + _AGAIN
        message = self._streams[stream].feed(fragment, prefix.more)
        self._said[place] = "goes on in the next frame" if message is None else _said(header, message)
        return self._said[place]

    def _name(self, node: int) -> str:
        if node == NOID:
            return "all"
        return next((h.name for h in self.world.running() if h.node and h.node.cluster.id == node), f"node {node}")


def _said(header: Header, body: bytes) -> str:
    """The few fields of a message that matter to a reader."""
    match message := fr.parse_message(header.kind, body):
        case fr.Hello(name=name):
            return f"I am {name}"
        case fr.Welcome(newcomers=newcomers):
            return "to " + ", ".join(newcomer.name.replace("?", "a session unknown here") for newcomer in newcomers)
        case fr.Register():
            return f"I take id {header.src}"
        case fr.Lock(number=number, purpose=purpose, paths=paths):
            return f"{'batch' if purpose == fr.Purpose.BATCH else 'user lock'} {number}: {_named(paths)}"
        case fr.Unlockall(number=number, commit=commit):
            return f"{number}{': commit' if commit else ''}"
        case fr.Updtree(batch=batch):
            return _of_tree(batch, fr.unpack_updtree(message))
        case fr.Data(batch=batch, k=k, symbol=symbol):
            return f"batch {batch}: symbol {symbol + 1} of {k}"
        case fr.Want(batch=batch, ranges=ranges):
            return f"batch {batch}: chunks {', '.join(f'{first}-{last}' for first, last in ranges) or 'none'}"
        case fr.Done(batch=batch, stage=stage):
            return f"batch {batch}: {stage.name.lower()}"
        case fr.Decision(verdict=verdict, gone=gone, of=of):
            return verdict.name.lower() + (f": {gone} of {of} entries" if gone else "")
        case fr.Rej(text=text) | fr.Die(text=text) | fr.Bye(text=text):
            return text
    return ""


def _of_tree(batch: int, payload: fr.Payload) -> str:
    match payload:
        case fr.Entries(entries=entries):
            return f"batch {batch}: entries {_named(unpack_entry(packed)[0].path for packed in entries)}"
        case fr.Compare(pieces=pieces):
            return f"catches up on {_named(piece.path for piece in pieces)}"
        case fr.Compared(outcome=outcome):
            return f"compared: {outcome.name.lower()}"
        case fr.Waiting(paths=paths):
            return f"waits for the writers of {_named(paths)}"
        case Backlog() | TreeSize():
            return _PROGRESS
        case fr.Ask(items=items):
            return f"asks for {_named(path for path, _ in items)}"
    return f"digests of {_named(piece.path for piece in payload.pieces)}"


def _named(paths: Iterable[bytes]) -> str:
    names = [path.decode() or "/" for path in paths]
    more = len(names) - _MOST_NAMED
    return (", ".join(names[:_MOST_NAMED]) or "no path") + (f" and {more} more" if more > 0 else "")
