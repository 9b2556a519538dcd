"""Why the work on a tree, or on some of its deletions, waits, and what a user can do about it."""

from __future__ import annotations

from dataclasses import dataclass, field

from l2sync.frames import Verdict
from l2sync.node.api import KeptBack

from .deletion_guard import Loss


@dataclass(slots=True)
class Hold:
    """A whole tree that waits for a user's decision. ``loss`` is None if the disk asks for it, not the guard."""

    reason: str
    loss: Loss | None = None
    verdict: Verdict | None = None
    """The decision, which is carried out after the next full scan; None: there is none yet."""
    look_at: int | None = None


@dataclass(slots=True)
class Withheld:
    """Deletions that are not sent yet, while the rest of the tree goes on. Their paths are in ``local_only``.

    Times in ns, except for ``since``: when the first path vanished, in seconds since 1970; 0: unknown.
    """

    begun: int
    last: int
    """When a path last vanished or came back."""
    judge_at: int | None
    revision: tuple[int, int] = (0, 0)
    """`LocalOnly.revision` at the last check."""
    since: int = 0
    loss: Loss | None = None
    """Why they are held; None while they only wait for the deletion to come to rest."""
    alarm_at: int | None = None
    """When a user is asked, unless the files are back by then; None: he was asked, or nothing is held yet."""

    scans_asked_at: int | None = None
    """When the disk was asked for all changes so far, before the deletions may pass; None: no answer is awaited."""
    scanned_until: int | None = None
    """Up to when the disk has confirmed that all changes are known; None if it has not."""

    @property
    def asks(self) -> bool:
        """Whether a user has to decide."""
        return self.loss is not None and self.alarm_at is None


@dataclass(slots=True)
class Elsewhere:
    """Deletions that another node holds, as it described them. ``alarm_at``: until when (ns) it asks no user."""

    name: str
    text: str
    gone: int = 0
    of: int = 0
    sent: int = 0
    since: int = 0
    alarm_at: int | None = None


@dataclass(slots=True)
class Holds:
    """All that holds one tree. Each field has one writer, which is named here; ``tree`` is the name for the texts."""

    tree: str
    kept: KeptBack | None = None
    """The held deletions as the index remembers them (`PendingDeletions`)."""
    deletions: Withheld | None = None
    """Deletions that wait here, until they have come to rest or a user has decided (`PendingDeletions`)."""
    deletions_elsewhere: dict[int, Elsewhere] = field(default_factory=dict)
    """Deletions that other nodes hold, by session (`HoldManager`)."""
    whole_tree: Hold | None = None
    """The whole tree is held here until a user decides; None if it is not (`HoldManager`)."""
    by_peers: dict[int, str] = field(default_factory=dict)
    """Other nodes that hold the whole tree, by session: what each said of it (`HoldManager`)."""
    disk_pause: str | None = None
    """Why the tree's disk can't be used; None if it can (`HoldManager`)."""
    paused_until: int | None = None
    """Set if that is a user's pause: its end in seconds since 1970, or 0 if it has none (`HoldManager`)."""
    duplicate_identity: tuple[int, str] | None = None
    """The session that writes under this node's replica number, and what to do about it (`DuplicateIdentities`)."""

    @property
    def paused(self) -> str | None:
        """Why nothing is read from the tree or written to it, in words; None if nothing prevents that."""
        if self.paused_until is not None:
            return self.disk_pause
        if self.duplicate_identity is not None:
            return self.duplicate_identity[1]
        if self.whole_tree is not None:
            return f"held: {self.whole_tree.reason}; {self._choice_of_all}"
        if self.disk_pause is not None:
            return self.disk_pause
        for text in self.by_peers.values():
            return f"held by {text}; {self._choice_of_all}"
        return None

    @property
    def question(self) -> str | None:
        """The deletions that a user has to decide about, in words; None if there are none."""
        if self.deletions is not None and self.deletions.asks:
            return f"a mass deletion is held here: {self.deletions.loss}; {self._choice}"
        for other in self.deletions_elsewhere.values():
            if other.alarm_at is None:
                return f"a mass deletion is held on {other.name}: {other.text}; {self._choice}"
        return None

    @property
    def waits(self) -> str | None:
        """The deletions that wait in case the files come back, in words; None if there are none."""
        if self.deletions is not None and self.deletions.loss is not None:
            return f"a mass deletion waits here in case the files come back: {self.deletions.loss}; {self._choice}"
        for other in self.deletions_elsewhere.values():
            return f"a mass deletion waits on {other.name} in case the files come back: {other.text}; {self._choice}"
        return None

    @property
    def _choice(self) -> str:
        return (
            f"`l2sync restore {self.tree}` restores the files, `l2sync approve {self.tree}` deletes them on all hosts"
        )

    @property
    def _choice_of_all(self) -> str:
        """The choice in words. To approve an empty mount point empties every host, so the text says that."""
        restore = f"`l2sync restore {self.tree}` takes the content of the other hosts"
        return f"{restore}, `l2sync approve {self.tree}` makes all hosts like the held tree, deletions included"
