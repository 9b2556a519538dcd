"""Reads what a tree contains in a cluster, without joining it (decision 87). Pure: frames and time in, frames out.

The client first asks all nodes, and those that have the tree report its state. Then it reads the tree from one of them,
part by part, and repeats each question until its answer has come.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from l2sync.base.time_units import MS, SECOND
from l2sync.frames import (
    NO_OPTIONS,
    NOID,
    OVERHEAD,
    Keyring,
    Kind,
    Outlook,
    RemoteError,
    Survey,
    Surveyed,
    TreeOption,
    group_address,
    parse_header,
    tree_tag,
)
from l2sync.modtree import ROOT, Entry, InvalidPath, TreePath

from .survey import MOST_UNTOLD, from_outline

_CALL_EACH = 200 * MS
_PATIENCE = 3500 * MS
"""ns to wait for a first answer. By then every online node has sent a ping."""
_GATHER = 500 * MS
"""ns to wait for further answers after the first."""
_AGAIN = 200 * MS
_SILENCE = 5 * SECOND
"""ns without an answer after which the node that was asked counts as gone."""


@dataclass(frozen=True, slots=True)
class Host:
    """A node that has answered, and the state of its tree."""

    name: str
    outlook: Outlook
    text: str
    digest: bytes
    entries: int


class CannotSurvey(Exception):
    """The tree can't be read. The text says why, and what to do."""


@dataclass(slots=True)
class _Answerer:
    host: Host
    id: int
    address: bytes | None
    nonce: bytes


@dataclass(slots=True)
class SurveyClient:
    """Reads one tree of a cluster.

    ``mtu``: size of a frame in bytes, without the Ethernet header. ``session`` and ``nonce`` are random.
    """

    name: str
    cluster: str
    tree: str
    keyring: Keyring
    session: int
    nonce: bytes
    mtu: int
    options: TreeOption = NO_OPTIONS
    out: list[tuple[bytes, bytes | None]] = field(default_factory=list)
    """Frames to send, each with its MAC address; None: broadcast."""
    entries: dict[TreePath, Entry] = field(default_factory=dict)
    """The entries of the tree that have come so far."""
    untold: int = 0
    """The number of entries that are too long to be sent."""
    heard: Counter[str] = field(default_factory=Counter)
    """Frames of the cluster that were heard, by what became of them."""
    called: bool = False
    """Whether all nodes have had the time to answer."""
    done: bool = False
    """Whether the whole tree has been read."""
    changed: bool = False
    """Whether the tree has changed while it was read."""
    answerers: dict[int, _Answerer] = field(default_factory=dict)
    """The nodes that have answered, by their sessions."""
    _asked: int | None = None
    _began: int | None = None
    _first: int | None = None
    _next: int = 0
    _heard_at: int = 0
    _serial: int = 0
    _number: int = 0
    _part: int = 0
    _after: TreePath = ROOT
    _skip: int = 0

    @property
    def hosts(self) -> list[Host]:
        """The nodes that have answered, by name."""
        return sorted((one.host for one in self.answerers.values()), key=lambda host: host.name)

    @property
    def source(self) -> str:
        """The name of the node from which the tree is read; empty before that."""
        return "" if self._asked is None else self.answerers[self._asked].host.name

    def handle_timer(self, now: int) -> None:
        """Ask, or ask again, if it is time. Raises CannotSurvey."""
        if self._began is None:
            self._began = now
        if now < self._next:
            return
        if self._asked is None:
            patience = _PATIENCE if self._first is None else self._first - self._began + _GATHER
            self.called = now - self._began >= patience
            self._next = now + _CALL_EACH
            if not self.called:
                for address in (None, group_address(self.keyring.tag)):
                    self._say(self._question(bytes(8)), NOID, address)
        elif now - self._heard_at > _SILENCE:
            name = self.answerers[self._asked].host.name
            raise CannotSurvey(f"{name} stopped answering while it sent the tree: try again")
        elif not self.done:
            self._ask(now)

    def next_deadline(self) -> int:
        """When `handle_timer` has something to do (ns)."""
        return self._next

    def read(self, now: int) -> Host:
        """Begin to read the tree from one of the nodes that have it. Raises CannotSurvey if none is ready."""
        ready = [(session, one) for session, one in self.answerers.items() if one.host.outlook is Outlook.READY]
        if not ready:
            raise CannotSurvey(self._why_not())
        ready = [pair for pair in ready if not pair[1].host.text] or ready  # a text says that the tree is partial
        digests = Counter(one.host.digest for _, one in ready)
        self._asked, chosen = min(ready, key=lambda one: (-digests[one[1].host.digest], one[1].host.name))
        self._heard_at = now
        self._ask(now)
        return chosen.host

    def _why_not(self) -> str:
        """Why no node can give the tree, and what to do."""
        hosts, cluster = self.hosts, f"the cluster {self.cluster!r}"
        for outlook, told in (
            (Outlook.BANNED, "refuses a host named {me!r}: {text}"),
            (Outlook.BUSY, "cannot send {tree!r} now: {text}"),
        ):
            for host in hosts:
                if host.outlook is outlook:
                    return f"{host.name} " + told.format(me=self.name, tree=self.tree, text=host.text)
        if hosts:
            names = ", ".join(host.name for host in hosts)
            remedy = "it must have the same name on all hosts, and the same `owners` and `conflicts`"
            return f"{names}: no tree is named {self.tree!r}; {remedy}"
        if self.heard["forged"] or self.heard["unknown_key"]:
            return f"hosts of {cluster} are on this segment, but have another key: copy the key file from one of them"
        if self.heard["version"]:
            return f"hosts of {cluster} are on this segment, but run an incompatible version of l2sync"
        if self.heard["opened"]:
            return f"hosts of {cluster} are on this segment, but none answers: do they run this version of l2sync?"
        return f"no host of {cluster} answers: does l2sync run on another host of this network, with this cluster name?"

    # --- frames -----------------------------------------------------------------------------------

    def receive(self, frame: bytes, now: int, source: bytes | None) -> None:
        """Take a frame. Those for others only show that somebody is there. Raises CannotSurvey."""
        try:
            header = parse_header(frame)
            body = self.keyring.open(header, frame)
            self.heard["opened"] += 1
            if header.kind != Kind.SURVEYED:
                return
            answer = Surveyed.parse(body)
            entries = [from_outline(one) for one in answer.outlines]
        except RemoteError as error:
            self.heard[error.reason] += 1
            return
        except InvalidPath, ValueError:
            self.heard["malformed"] += 1
            return
        if answer.echo != self.nonce:
            return
        host = Host(answer.name, answer.outlook, answer.text, answer.digest, answer.entries)
        known = self.answerers.setdefault(header.session, _Answerer(host, header.src, source, answer.nonce))
        known.nonce, known.address = answer.nonce, source
        if self._first is None:
            self._first = now
        if header.session == self._asked:
            self._take(answer, entries, known, now)
        elif self._asked is None:
            known.host = host

    def _take(self, answer: Surveyed, entries: list[Entry], known: _Answerer, now: int) -> None:
        if self.done or answer.number != self._number or answer.part != self._part:
            return
        self._heard_at, self._next = now, now + _AGAIN
        if answer.outlook is not Outlook.READY:
            raise CannotSurvey(f"{answer.name} can no longer send {self.tree!r}: {answer.text or 'it is gone'}")
        if not entries and not answer.untold and not answer.ends:
            self._next = now  # the node no longer knew the number that was echoed, and has sent a new one
            return
        self.changed |= answer.digest != known.host.digest
        self._part += 1
        self.entries.update((entry.path, entry) for entry in entries)
        self.untold += answer.untold
        if entries:
            self._after, self._skip = entries[-1].path, 0
        self._skip += answer.untold
        if self._skip > MOST_UNTOLD:
            raise CannotSurvey(f"more than {MOST_UNTOLD:,} successive paths of {self.tree!r} are too long")
        if answer.last and answer.ends:
            self.done = True
        elif answer.last:
            self._ask(now)

    def _ask(self, now: int) -> None:
        assert self._asked is not None
        asked = self.answerers[self._asked]
        self._number, self._part, self._next = self._number + 1, 0, now + _AGAIN
        self._say(self._question(asked.nonce), asked.id, asked.address)

    def _question(self, echo: bytes) -> Survey:
        room = self.mtu - OVERHEAD
        return Survey(
            self.name, self.nonce, echo, self._number, tree_tag(self.tree, self.options), room, self._after, self._skip
        )

    def _say(self, question: Survey, to: int, address: bytes | None) -> None:
        frame = self.keyring.seal(Kind.SURVEY, NOID, to, self.session, self._serial, question.pack())
        self._serial += 1
        self.out.append((frame, address))
