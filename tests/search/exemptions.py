"""All exemptions: the situations in which a judge counts a case, but does not judge it."""

from __future__ import annotations

from enum import Enum


class Exemption(Enum):
    """A situation, and why a user would accept what happens in it."""

    def __init__(self, situation: str, justification: str) -> None:
        self.situation, self.justification = situation, justification

    def __str__(self) -> str:
        return self.situation

    # Old agents. No change of the current release can remove these.
    OF_0_2_0 = (
        "a known fault of 0.2.0",
        "Fixes hold on upgraded hosts only. Each judge exempts only what such an agent took part in.",
    )
    OF_0_3_0 = (
        "a known fault of 0.3.0",
        "It sets and merges rights, and holds deletions, by its former rules until it is upgraded.",
    )

    # Disks that were erased, set back or newly brought in.
    DESTROYED = (
        "the only disk that had it was erased or rolled back",
        "Replication is asynchronous: what no other host had yet can't survive.",
    )
    SET_BACK = (
        "a snapshot has brought former versions back",
        "They must not overwrite the cluster, but one may be the only copy of a write. So each may go or stay.",
    )
    NO_HISTORY = (
        "a host's index is lost, or is not that of its tree",
        "The host can't tell its own changes from outdated files. So it keeps both, or asks before it deletes.",
    )
    NOT_JOINED = (
        "a host has not joined yet",
        "Until its first merge it exchanges no changes, and in that merge the members' versions win.",
    )
    UNINDEXED = (
        "the index could not record a file's arrival",
        "A file too many comes back, and no content is lost.",
    )
    LOCK_FORGOTTEN = (
        "the second holder has restarted",
        "A lock without --quorum holds only among agents that have seen it.",
    )

    # Holds and restores.
    UNDONE = ("undone by restore", "The administrator has asked for it.")
    LAPSED = (
        "a mass deletion that nobody has approved gives way to a concurrent change",
        "It may be a mistake, so too much is kept rather than too little.",
    )
    CHANGED_IN_PRIVATE = (
        "chown -R or the like has reached a staged file or a kept version (decision 49)",
        "The file has the rights that the command gave the whole tree.",
    )
    HELD = (
        "a change waits with a held deletion or a held tree",
        "The status names the hold, and a decision ends it.",
    )

    # Order and promptness beside a fault.
    UNWATCHED = (
        "the kernel reports no event: of a rename that no watch sees, or a write through an ignored hard link",
        "Only a scan finds such a change, later and without its order.",
    )
    OPEN_FILE = (
        "a file that is open on the receiver waits, with a rename onto it, and other paths pass it",
        "One open log must not stop all deployments, or keep a whole site closed.",
    )
    FAILING_FILE = (
        "a file may fail on an old agent or a relay, for lack of space or of an account, and other paths pass it",
        "One file's fault must not stop the tree. The status names the file, and it follows.",
    )
    MISSED_RENAME = (
        "the directory has changed since, and the host has missed or deferred its rename",
        "The renamed state exists nowhere any more.",
    )
    MADE_ELSEWHERE = ("another host has made a directory of the same name", "Two directories are merged file by file.")
    TIMEOUT = (
        "a host that hangs, or hears nothing, has not timed out yet",
        "The wait ends by itself: within 25 s for an index write, and 40 s for a host that only sends.",
    )
    SPACE_TAKEN = ("the space was taken after its reservation", "Another program has filled the disk, not the agent.")

    # Rights.
    OWNER_LET_IN = (
        "the owner of a file that the opener could not know is not locked out, nor the group that it prefers",
        "An owner can give himself any right, and a group that has more than others was meant to (decision 157).",
    )
    HANDED_OVER = (
        "a change that both admits and shuts out users comes after the files that it waits for",
        "Only the directory's former users see the file, and only until the change arrives.",
    )
    LINGERS = (
        "a directory lingers in place of a file, with the file's rights or its owner's alone",
        "It keeps a concurrent write, and shows that to no further user.",
    )

    # What needs a person.
    PRIVATE_DIRECTORY = (
        "a private directory is replaced beside a write in it, and a local user may have done so",
        "Otherwise root would hand one user's files to another; the status names the directory.",
    )
    IN_THE_WAY = (
        "the administrator removes an excluded or ignored file that is in the way",
        "No agent may delete a file that is not synced; the status names it.",
    )

    # What the oracle can't tell from the disks. The user sees no fault.
    AMBIGUOUS = (
        "two acts have the same result, and the disk doesn't show which has arrived",
        "By one of them, all is right. The user sees no more than the judge.",
    )
