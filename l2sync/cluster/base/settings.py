"""Limits and waiting times of the cluster protocol. All times are in ns."""

from __future__ import annotations

from dataclasses import dataclass

from l2sync.base.time_units import MS, SECOND
from l2sync.base.wakeups import Wake


@dataclass(frozen=True, slots=True)
class ClusterSettings:
    """Settings of the cluster protocol. Equal settings on all nodes work best, but correctness doesn't need them."""

    hello_tries: int = 3
    hello_interval: int = 100 * MS
    gather_min: int = 5 * MS
    gather_max: int = 30 * MS
    """Welcomes and registers are delayed by a random time in this range, so that one frame answers many nodes."""
    crowd: int = 16
    """Above this number of nodes, registers are acked in batches (decision 41). With so many new nodes, the delays are
    longer."""
    challenge_interval: int = 200 * MS
    nonce_interval: int = 30 * SECOND
    """A new nonce is drawn this often. The last two are valid, each for two intervals (decision 55)."""
    retired_for: int = 30 * SECOND
    """If a session that was taken for ended still sends frames, it is challenged after this time."""
    refuse_interval: int = SECOND
    """The shortest time between two refusals of one name."""
    behind_interval: int = 10 * SECOND
    """The shortest time between two challenges of a session that reuses serials."""
    register_interval: int = 100 * MS
    register_timeout: int = 5 * SECOND
    ping_interval: int = SECOND
    pings_missed: int = 3
    near_for: int = 2500 * MS
    """A peer that was heard without a bridge counts as near for this long, whatever frames with a bridge's mark say."""
    announce_interval: int = 100 * MS
    ack_delay: int = Wake.ACK.delay
    """The longest delay of an ack, as in QUIC (RFC 9000, section 18.2). One ack then covers several messages."""
    initial_rto: int = 200 * MS
    min_rto: int = 20 * MS
    max_rto: int = SECOND
    answer_timeout: int = 5 * SECOND
    """A peer that leaves a message unacked for this long is taken offline, even if it still pings."""
    settled: int = SECOND
    """A member keeps its id against a newcomer if it has had it for this long. Before that, the lower session wins."""
    doubt_after: int = 3
    """After so many repetitions in a row, we doubt that frames to a peer's address reach it."""
    doubt_patience: int = SECOND
    """The repetitions must also span this time. A host short of CPU time acks late, and then everything at once."""
    doubt_interval: int = 10 * SECOND
    """Frames to a doubted peer are broadcast for this long."""
    window: int = 256
    """The most unacked fragments of one stream."""
    most_sessions: int = 4096
    """The most ended sessions that are remembered, and the most pending peers."""
    most_peers: int = 1024
    """The most known sessions. If there are more, the one that has been offline longest is removed."""
    most_names: int = 4096
    """The most names whose ids are remembered."""
    most_names_per_address: int = 16
    """The most online peers with one Ethernet address. A bridge may hide a few hosts behind its own address."""
    most_newcomers: int = 100
    """The most newcomers that are answered at a time. The others wait for the next welcome."""
    welcome_interval: int = 40 * MS
    """The shortest time between two answers to one session, so that recordings of it cause little traffic."""
    lamport_step: int = 1 << 24
    """A peer's logical time may be ahead of ours by this at any time."""
    lamport_leap: int = 1 << 40
    """It may be ahead by this if two parts of a cluster meet. No cluster counts so far in its life."""
    leap_interval: int = 60 * SECOND
    """The shortest time between two such leaps, so that no member can drive the counter to its end."""
    most_unfinished: int = 256 << 20
    """The most bytes that the incomplete messages and batches of all peers may take together (decision 56)."""
    message_patience: int = 30 * SECOND
    """A stream is ended if a message in it stays incomplete for this long. Its sender then has to register again."""
    most_new_names: int = 1024
    """The most unknown names that may become members at once, as when a whole cluster starts."""
    new_names_per_minute: int = 64
    """The unknown names that may become members in each further minute."""
    new_names_per_address: int = 16
    """The same two limits for one Ethernet address."""
    claim_patience: int = 30 * SECOND
    """A batch's lock that is first in line ends if the batch makes no progress for this long."""
    claim_outlives: int = 10 * SECOND
    """A user's lock ends this long after its node went offline, as the command under it may still run (decision 69)."""
    claim_most: int = 12 * 3600 * SECOND
    """The longest time that any lock of a peer may be first in line, even if its batch makes progress."""
