"""The interface of the components that make up a node's protocol."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from l2sync.cluster import Event
from l2sync.frames import Message
from l2sync.node.api import DiskEvent, Request
from l2sync.node.tree.shared_tree import SharedTree


@dataclass(frozen=True, slots=True)
class Sender:
    """Who has sent a message. ``id`` is the node id; a host that has not joined has `NOID`.

    The other fields describe the frame that carried the message. They are not known of messages in a stream, which may
    have come in several frames.
    """

    id: int
    session: int
    serial: int = 0
    address: bytes | None = None
    """The Ethernet address that the frame came from; None if a relay has passed it on."""
    to_all: bool = True


class Component:
    """One concern of a node's protocol, such as the batches that it receives.

    `Node` passes on everything that it is told to each of its components, in the order of `Components.in_order`. A
    component implements the methods that it needs. It acts only by effects (`Context.emit`), by messages
    (`Cluster.send`), and by calls to the components that it was given. All times are in ns.

    What a component raises ends the work on the tree that it was working on, and this tree starts again from its index
    (decision 52). So no other tree may suffer if a method is left halfway.
    """

    messages: ClassVar[tuple[type[Message], ...]] = ()
    """The messages that `receive` takes. No other component takes them."""
    concerns_others: ClassVar[bool] = True
    """Whether the other components have to settle after `receive`, and deadlines may come earlier."""

    def receive(self, sender: Sender, message: Message, now: int) -> None:
        """A peer has sent one of ``messages``.

        Raises RemoteError, MalformedEntry or InvalidPath if no correct peer sends such a message. It is then counted
        against the peer, and dropped.
        """

    def cluster_reported(self, event: Event, now: int) -> None:
        """The cluster machine reports something: a peer has come or gone, say, or a lock was granted.

        If a component fails at an event, all components get this event again.
        """

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """The disk of a tree reports something. After an error in the tree's work, this is `TakenUp` or `Stored`."""

    def submit(self, request: Request, now: int) -> None:
        """A user of this node asks for something. One component emits the `Answer`, at once or later."""

    def handle_timer(self, now: int) -> None:
        """Do everything that is due. This may be called before `next_deadline`."""

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next; None if nothing is due.

        Each needless wake-up costs every idle host (decision 44).
        """
        return None

    def settle(self, now: int) -> None:
        """All components know what the node was told: do what follows from their state as a whole.

        This ends each call to the node, so it has to be cheap if nothing has changed.
        """

    def busy(self, shared: SharedTree) -> bool:
        """Whether a change of this tree is under way here. Comparisons of trees wait for its end."""
        return False

    def forget(self, shared: SharedTree, now: int) -> None:
        """An error has ended the work on a tree: drop everything that rests on this state of it."""
