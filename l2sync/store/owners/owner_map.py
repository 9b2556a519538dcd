"""The two forms of an entry, and the translation between them (decision 127).

The node, the frames and the index's file have the *portable* form, which is the same on all hosts. Everything else in
the store has the *local* form, with this host's ids. So every check of rights is made on the ids that the kernel sees.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from typing import TypeVar

from l2sync.base.bounded_dict import BoundedDict
from l2sync.modtree import (
    OWNER_NAMES,
    Account,
    AccountKind,
    Entry,
    Kind,
    Observation,
    Target,
    TreePath,
    ancestors,
    map_ids,
    name_id,
    names_in,
    unfit,
    with_names,
)

from .accounts import Accounts, Lookups
from .name_service import AccountId, Question

T = TypeVar("T", bound=Observation)
NO_OWNER = 0xFFFFFFFF
"""The local id of an account that this host lacks. No file has it, and it is never set on one."""
_PORTABLE = "portable"
"""The key under which a local entry keeps its portable form. Two names may have one id, so it can't be computed."""
_MAX_MISSING, _CHECKED_AT_ONCE = 4096, 64
"""The most missing accounts that are remembered, and that one health check looks up again."""
_MAX_NAME_SHOWN = 64
_ABOVE = "a directory above it cannot be synced: "
_OR_AWAY = "or check the directory service if the account is there"


class NoAccount(OSError):
    """An owner can't be translated. The text says why, and what to do."""


class OwnerMap:
    """The translation for ``owners = "number"``: both forms are the same."""

    is_numeric = True
    """Whether entries need no translation."""

    def begin(self) -> None:
        """An operation begins: from now on, accounts count as they are now."""

    def local(self, entry: Entry) -> Entry:
        """The local form of a portable entry. Accounts that this host lacks become `NO_OWNER`."""
        return entry

    def portable(self, entry: Entry) -> Entry:
        """The portable form of an entry that `local` has returned."""
        return entry

    def all_portable(self, entries: Sequence[Entry]) -> Sequence[Entry]:
        """`portable` for many entries."""
        return entries

    def own(self, entries: Iterable[Entry]) -> Iterable[Entry]:
        """The local forms of the entries that this node has written."""
        return entries

    def incoming(
        self, entries: Iterable[Entry], known: Callable[[TreePath], Entry | None]
    ) -> tuple[Iterable[Entry], dict[TreePath, str]]:
        """The local forms of other nodes' entries, and the reasons for those that are refused.

        ``known``: the local entry that the index has of a path.
        """
        return entries, {}

    def targets(
        self, targets: Iterable[Target], known: Callable[[TreePath], Entry | None]
    ) -> tuple[Iterable[Target], dict[TreePath, str]]:
        """As `incoming`, for the targets of a commit."""
        return targets, {}

    def outgoing(
        self, found: list[Observation], failed_before: Mapping[TreePath, str] | None = None
    ) -> tuple[list[Observation], dict[TreePath, str]]:
        """The portable forms of what a scan found, parents first, and the reasons for those that have none.

        ``failed_before``: the reasons from earlier parts of the same scan.
        """
        return found, {}

    def named_ids(self, status: os.stat_result) -> tuple[int, int] | None:
        """The ids that stand for the names of a file's owner and group; None with numbers. Any thread."""
        return None

    def accounts_added(self) -> bool:
        """Whether an account that was missing has appeared since the last call."""
        return False


class NamedOwners(OwnerMap):
    """The translation for ``owners = "name"``. The tree's thread uses it.

    Entries from before the option was set have numbers. Those of the host ``author`` get the local id `NO_OWNER`. So
    they differ from their files, and the next scan gives them new versions with names.
    """

    is_numeric = False

    def __init__(self, author: str | None) -> None:
        self._author = author
        self._lookups = Lookups()
        self._accounts = Accounts(self._lookups)
        self._missing = BoundedDict[Question, None](_MAX_MISSING)
        """Names without an id, and ids without a name, for which paths have failed."""

    def begin(self) -> None:
        self._accounts = Accounts(self._lookups)

    def local(self, entry: Entry) -> Entry:
        if not (entry.uid or entry.gid or entry.xattrs):
            return entry
        names, rename = names_in(entry), entry.host == self._author and not entry.deleted

        def convert(kind: AccountKind, number: int) -> int:
            if (name := names.get((kind, number))) is None:
                return NO_OWNER if rename or names else number
            found = self._accounts.id_of(Account(kind, name))
            return NO_OWNER if found is None else found

        local = with_names(map_ids(entry, convert), ())
        local.__dict__[_PORTABLE] = entry
        return local

    def portable(self, entry: Entry) -> Entry:
        return entry.__dict__.get(_PORTABLE) or self._named(entry)

    def all_portable(self, entries: Sequence[Entry]) -> Sequence[Entry]:
        return [self.portable(entry) for entry in entries]

    def own(self, entries: Iterable[Entry]) -> Iterable[Entry]:
        return [self.local(entry) for entry in entries]

    def incoming(
        self, entries: Iterable[Entry], known: Callable[[TreePath], Entry | None]
    ) -> tuple[Iterable[Entry], dict[TreePath, str]]:
        entries = list(entries)
        refused = self._refused(entries, known)
        return [self.local(entry) for entry in entries if entry.path not in refused], refused

    def targets(
        self, targets: Iterable[Target], known: Callable[[TreePath], Entry | None]
    ) -> tuple[Iterable[Target], dict[TreePath, str]]:
        targets = list(targets)
        refused = self._refused([target.entry for target in targets], known)
        taken = (target for target in targets if target.entry.path not in refused)
        return [Target(self.local(one.entry), one.expected and self.local(one.expected)) for one in taken], refused

    def _refused(self, entries: list[Entry], known: Callable[[TreePath], Entry | None]) -> dict[TreePath, str]:
        refused = {one.path: why for one in entries if not one.deleted and (why := self._refusal(one, known))}
        closed = {one.path: refused[one.path] for one in entries if one.kind is Kind.DIR and one.path in refused}
        below = {one.path: why for one in entries if not one.deleted and (why := _above(one.path, closed))}
        return below | refused

    def _refusal(self, entry: Entry, known: Callable[[TreePath], Entry | None]) -> str | None:
        """Why an entry's owners can't be set here; None if they can."""
        names, ids = names_in(entry), _ids(entry)
        if not names.keys() >= set(ids):
            before = None if names else known(entry.path)
            if before is not None and not before.deleted and _ids(before) == ids:
                return None  # nobody gets a right that he hasn't now
            return f'{entry.host} wrote it before owners = "name" was set: touch it on a host where its owner is right'
        for kind, number in ids:
            if self._accounts.id_of(account := Account(kind, names[kind, number])) is None:
                return self._note_missing(account)
        return None

    def outgoing(
        self, found: list[Observation], failed_before: Mapping[TreePath, str] | None = None
    ) -> tuple[list[Observation], dict[TreePath, str]]:
        named, failed, closed = list[Observation](), dict[TreePath, str](), dict(failed_before or {})
        for seen in found:
            # Other hosts would put it into a directory that has its former owner.
            if not seen.deleted and (reason := _above(seen.path, closed)):
                failed[seen.path] = reason
                continue
            try:
                named.append(self._named(seen))
            except NoAccount as error:
                failed[seen.path] = str(error)
                if seen.kind is Kind.DIR:
                    closed[seen.path] = str(error)
        return named, failed

    def _named(self, seen: T) -> T:
        """The portable form by this host's accounts. Raises NoAccount."""
        if not (seen.uid or seen.gid or seen.xattrs):
            return seen
        if any(key == OWNER_NAMES for key, _ in seen.xattrs):
            raise NoAccount(f"its attribute {OWNER_NAMES.decode()} is reserved: remove it")
        accounts = set[Account]()

        def convert(kind: AccountKind, number: int) -> int:
            if (name := self._accounts.name_of(kind, number)) is None:
                raise NoAccount(self._note_missing(AccountId(kind, number)))
            accounts.add(Account(kind, name))
            return name_id(name)

        named = with_names(map_ids(seen, convert), accounts)
        if len(accounts) > 2 and len(names_in(named)) < len(accounts):
            raise NoAccount("two names in its access control list have the same hash: rename one of the accounts")
        if seen.xattrs and (reason := unfit(named)) is not None:
            raise NoAccount(reason)
        return named

    def _note_missing(self, what: Question) -> str:
        """Have `accounts_added` look for an account. Returns the reason for the failure."""
        self._missing[what] = None
        shown = _shown(what)
        if outage := self._accounts.result(what).outage:
            return f"the name service can't look up {shown} ({outage}): check the directory service, and nsswitch.conf"
        # libc reports only the last service's outcome, and some services answer "not found" while they are offline.
        if isinstance(what, Account):
            return f"there is no {shown}: create it on the host that lacks it, {_OR_AWAY}"
        return f"{shown} has no name on this host: create that {what.kind}, change the owner or the ACL, {_OR_AWAY}"

    def named_ids(self, status: os.stat_result) -> tuple[int, int] | None:
        accounts = Accounts(self._lookups)  # not those of the operation, since this may be another thread

        def named_id(kind: AccountKind, number: int) -> int:
            name = accounts.name_of(kind, number) if number else None
            return number if name is None else name_id(name)

        return named_id("user", status.st_uid), named_id("group", status.st_gid)

    def accounts_added(self) -> bool:
        self._lookups.refresh()
        self.begin()
        before = len(self._missing)
        for what in list(islice(self._missing, _CHECKED_AT_ONCE)):
            del self._missing[what]
            if self._accounts.result(what).found is None:
                self._missing[what] = None  # at the end, so that all get their turn
        return len(self._missing) < before


def _shown(what: Question) -> str:
    if isinstance(what, AccountId):
        return f"{what.kind} {what.number}"
    return f"{what.kind} {what.name[:_MAX_NAME_SHOWN].decode(errors='backslashreplace')!r}"


def has_numbers(entry: Entry) -> bool:
    """Whether a portable entry has an id without a name, other than 0."""
    return not names_in(entry).keys() >= set(_ids(entry))


def _ids(entry: Entry) -> list[tuple[AccountKind, int]]:
    """All ids of an entry but 0, in order."""
    found = list[tuple[AccountKind, int]]()

    def note(kind: AccountKind, number: int) -> int:
        found.append((kind, number))
        return number

    map_ids(entry, note)
    return found


def _above(path: TreePath, closed: dict[TreePath, str]) -> str | None:
    """The reason why a path fails if it is below one of these directories; None if it is not."""
    reason = next((closed[above] for above in ancestors(path) if above in closed), None) if closed and path else None
    return reason and _ABOVE + reason.removeprefix(_ABOVE)
