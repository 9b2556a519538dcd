"""Looks up this host's users and groups in the name service (NSS), with a cache and a time-out."""

from __future__ import annotations

import grp
import os
import pwd
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from l2sync.modtree import Account, AccountKind

T = TypeVar("T")
TIMEOUT_S = 2.0
"""How long a look-up may take. A directory server that hangs must not stop the tree's thread."""


class Accounts:
    """The accounts of this host. One thread at a time uses it.

    Each result is cached until `forget`, so that one operation sees one state. A look-up that fails, or takes too long,
    finds nothing.
    """

    def __init__(self) -> None:
        self._ids: dict[Account, int | None] = {}
        self._names: dict[tuple[AccountKind, int], bytes | None] = {}
        self._lookup: threading.Thread | None = None

    @property
    def stalled(self) -> bool:
        """Whether a look-up has timed out and still runs. Until it ends, all others fail at once."""
        return self._lookup is not None and self._lookup.is_alive()

    def forget(self) -> None:
        """Empty the cache."""
        self._ids.clear()
        self._names.clear()

    def id_of(self, account: Account) -> int | None:
        """The uid or gid of an account; None if there is no such account."""
        if account not in self._ids:
            name, is_user = os.fsdecode(account.name), account.kind == "user"
            self._ids[account] = self._ask(lambda: pwd.getpwnam(name).pw_uid if is_user else grp.getgrnam(name).gr_gid)
        return self._ids[account]

    def name_of(self, kind: AccountKind, number: int) -> bytes | None:
        """The name of a uid or gid; None if it has none, or if that name means another id."""
        if (kind, number) not in self._names:
            text = self._ask(lambda: pwd.getpwuid(number).pw_name if kind == "user" else grp.getgrgid(number).gr_name)
            name = os.fsencode(text or "")
            self._names[kind, number] = name if name and self.id_of(Account(kind, name)) == number else None
        return self._names[kind, number]

    def _ask(self, lookup: Callable[[], T]) -> T | None:
        if self.stalled:
            return None
        found: list[T] = []

        def run() -> None:
            with suppress(KeyError, ValueError, OverflowError, OSError):
                found.append(lookup())

        self._lookup = threading.Thread(target=run, name="accounts", daemon=True)
        try:
            self._lookup.start()
        except RuntimeError:  # the limit of threads is reached
            run()
        else:
            self._lookup.join(TIMEOUT_S)
        return found[0] if found else None
