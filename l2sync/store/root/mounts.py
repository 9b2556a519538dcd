"""File systems that are mounted within a tree: which belong to it, and which places are closed (decision 33).

If a file system is unmounted, its files were not deleted. So each one that belongs to the tree has a marker at its top,
and the index remembers which marker was where. A place whose marker is missing is closed: nothing at it or below it is
reported or changed. It opens when the marker is back, or when an administrator says that it won't come back.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import secrets
import select
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from shlex import quote

from l2sync.base.display_path import display_path
from l2sync.modtree import ROOT, TreePath, ancestors
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.mount_table import TABLE, mount_points
from l2sync.store.fs.openat import DIRECTORY, open_beneath
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Index
from l2sync.store.private_area import STAGING_AREA

from .marker import read_mark, settle, write_mark

_KEY = "mounts"
_WITHIN = b"within"
_APART = "another file system is mounted there, which is not part of the tree"


@dataclass(frozen=True, slots=True)
class View:
    """What is mounted.

    ``crossed``: devices of the file systems that belong to the tree, by mount point. ``closed``: closed places, with
    the reason.
    """

    crossed: Mapping[TreePath, int] = field(default_factory=dict)
    closed: Mapping[TreePath, str] = field(default_factory=dict)


class NotCrossed(Exception):
    """A file system doesn't belong to the tree. ``trouble``: whether an administrator has to do something."""

    def __init__(self, reason: str, trouble: bool = True) -> None:
        super().__init__(reason)
        self.trouble = trouble


class Mounts:
    """The mounts of one tree. ``cross``: whether new ones become part of it (`cross_mounts`)."""

    def __init__(self, name: str, root: Path, index: Index, cross: bool) -> None:
        self.view = View()
        """What was found last. Any thread."""
        self.troubles: dict[TreePath, str] = {}
        """Places where an administrator has to do something, and why."""
        self.fresh: list[System] = []
        """File systems that are new in the tree. A killed agent may have left staged files there, to be removed."""
        self.news: list[str] = []
        """How private directories were repaired that somebody had moved. For the log."""
        self._name = name
        self._root = root
        self._index = index
        self._cross = cross
        self._known: dict[TreePath, bytes] = _remembered(index)
        self._systems: dict[TreePath, System] = {}
        self._points: list[TreePath] = []
        self._users: dict[TreePath, int] = {}
        """Mounts of users' programs (FUSE), with the user."""
        self._over: dict[TreePath, str] = {}
        """Mounts that hide entries of the tree, with the reason. They aren't counted again."""
        self._table = os.open(TABLE, os.O_RDONLY | os.O_CLOEXEC)
        self._poll = select.poll()
        self._poll.register(self._table, select.POLLERR | select.POLLPRI)
        self._unseen = True
        self._news = False

    @property
    def stale(self) -> bool:
        """Whether anything was mounted or unmounted on this host since the last `enter`."""
        self._unseen |= any(events & select.POLLERR for _, events in self._poll.poll(0))
        return self._unseen

    def remounted(self) -> bool:
        """Whether `enter` has found a change since the last call."""
        news, self._news = self._news, False
        return news

    def enter(self, beneath: Beneath) -> None:
        """Read what is mounted now, and open the file systems of the tree until `leave`. Raises no OSError."""
        beneath.subscribe(partial(self._renew, beneath))
        if self.stale:
            self._unseen = False
            self._points, self._users = mount_points(self._root)
            self._over.clear()
        if not self._points and not self._known:
            if not beneath.plain:
                self._note(beneath, {}, {}, {})
            return
        tops, closed, troubles = dict[TreePath, System](), dict[TreePath, str](), dict[TreePath, str]()
        for path in self._points:
            if any(above in closed for above in ancestors(path)):
                continue
            try:
                tops[path] = self._open(path, beneath, tops)
            except NotCrossed as reason:
                closed[path] = str(reason)
                if reason.trouble or path in self._known:
                    troubles[path] = str(reason)
        for path in self._known:
            if path not in tops and not any(place in closed for place in (path, *ancestors(path))):
                closed[path] = troubles[path] = self._ask("the file system that was mounted here is missing: mount it")
        self._note(beneath, tops, closed, troubles)

    def _renew(self, beneath: Beneath) -> None:
        if self.stale:
            self.leave(beneath)
            self.enter(beneath)

    def leave(self, beneath: Beneath) -> None:
        """Close what `enter` has opened, since an open file system can't be unmounted."""
        for system in beneath.systems:
            if system.nested:
                system.close()
        beneath.attach({}, dict(self.view.closed) | dict.fromkeys(self.view.crossed, "it is not open"))

    def allow(self, path: TreePath, beneath: Beneath) -> str | None:
        """Accept what is at ``path`` now, as an administrator says. Returns what that means; None if there was no
        question.

        Raises NotCrossed.
        """
        if path not in self.troubles:
            return None
        self._over.pop(path, None)
        if self._cross and path in self._points:
            self._take(path, beneath)
            return "the file system there belongs to the tree, and files that it lacks count as deleted"
        self._known.pop(path, None)
        self._remember()
        if path in self._points:
            return "the file system there is not part of the tree any more"
        return "the file system that was mounted there does not come back, and its files count as deleted"

    def close(self) -> None:
        """Close the table of mounts."""
        table, self._table = self._table, -1
        if table >= 0:
            os.close(table)

    # --- finding out ------------------------------------------------------------------------------

    def _open(self, path: TreePath, beneath: Beneath, tops: Mapping[TreePath, System]) -> System:
        """Open the file system mounted at ``path``, if it belongs to the tree. Raises NotCrossed."""
        if not self._cross:
            raise NotCrossed(_APART, trouble=False)
        self._check_server(path)
        system = self._reopened(path, _opened(path, beneath, tops))
        try:
            if any(system.device == other.device for other in (beneath.home, *tops.values())):
                raise NotCrossed("a part of a file system of the tree is mounted here a second time", trouble=False)
            self._judge(path, system)
        except NotCrossed:
            system.close()
            raise
        except OSError as error:
            system.close()
            raise NotCrossed(f"the file system that is mounted here cannot be used: {error.strerror}") from error
        return system

    def _check_server(self, path: TreePath) -> None:
        """Raise NotCrossed if a user's program serves the file system: it could show any owner or set-user-id bit, or
        never answer.
        """
        if (user := self._users.get(path)) is not None:
            raise NotCrossed(f"a FUSE file system of user {user} is mounted here, which is never part of a tree")

    def _reopened(self, path: TreePath, fd: int) -> System:
        """Reuse the object of a file system that was open before, with what was found out about it."""
        known = self._systems.get(path)
        if known is not None and known.device == os.fstat(fd).st_dev:
            known.open_again(fd)
            return known
        return System(path, fd)

    def _judge(self, path: TreePath, system: System) -> None:
        """Check that the marker is the expected one. Raises NotCrossed, OSError."""
        if (moved := settle(system, system.private_inode)) is not None:
            self.news.append(f"{self._root / os.fsdecode(path)}: {moved}")
        mark, known = read_mark(system), self._known.get(path)
        if mark is not None and not mark.startswith(_WITHIN + b" "):
            raise NotCrossed("the root of another tree is mounted here")
        if known is not None:
            if mark != known:
                raise NotCrossed(self._ask("another file system than before is mounted here: mount the right one"))
        else:
            self._settle(path, mark, system)
        if self._systems.get(path) is not system:
            self._systems[path] = system
            self.fresh.append(system)

    def _settle(self, path: TreePath, mark: bytes | None, system: System) -> None:
        """Handle a file system at a new place. It is taken into the tree unless it hides entries."""
        if path not in self._over and (hidden := len(self._index.alive(path))):
            self._over[path] = self._ask(f"a file system is mounted over {hidden:,} entries: unmount it")
        if path in self._over:
            raise NotCrossed(self._over[path])
        for place in [place for place, one in self._known.items() if one == mark and place not in self._points]:
            del self._known[place]  # it has moved
        self._adopt(path, mark, system)

    def _adopt(self, path: TreePath, mark: bytes | None, system: System) -> None:
        if mark is None or mark in self._known.values():
            mark = b"%s %s" % (_WITHIN, secrets.token_hex(16).encode())
            write_mark(system, mark)
        self._known[path] = mark
        self._remember()

    def _take(self, path: TreePath, beneath: Beneath) -> None:
        """Take what is mounted at ``path`` into the tree, whatever it hides. Raises NotCrossed."""
        self._check_server(path)
        tops = {system.top: system for system in beneath.systems if system.nested}
        system = System(path, _opened(path, beneath, tops))
        try:
            mark = read_mark(system)
            if mark is not None and not mark.startswith(_WITHIN + b" "):
                raise NotCrossed("the root of another tree is mounted there")
            self._adopt(path, mark, system)
        except OSError as error:
            raise NotCrossed(f"it cannot be used: {error.strerror}") from error
        finally:
            system.close()

    def _ask(self, what: str) -> str:
        return f"{what}, or accept this with `l2sync approve {self._name}:PATH`"

    def _note(
        self,
        beneath: Beneath,
        tops: dict[TreePath, System],
        closed: dict[TreePath, str],
        troubles: dict[TreePath, str],
    ) -> None:
        self.troubles = {
            path: why.replace(f"{self._name}:PATH`", f"{quote(f'{self._name}:{display_path(path)}')}`")
            for path, why in troubles.items()
        }
        closed |= self.troubles
        beneath.attach(tops, closed)
        self._systems = {path: self._systems[path] for path in tops}
        before, self.view = self.view, View({path: system.device for path, system in tops.items()}, closed)
        self._news |= before != self.view

    def _remember(self) -> None:
        self._index.set_meta(_KEY, json.dumps({path.hex(): mark.decode() for path, mark in self._known.items()}))


@contextlib.contextmanager
def entered(beneath: Beneath, view: View) -> Iterator[Beneath]:
    """Open the file systems of ``view`` for a while, in a thread other than the tree's. Raises no OSError."""
    tops: dict[TreePath, System] = {}
    closed = dict(view.closed)
    for path, device in sorted(view.crossed.items()):
        try:
            system = System(path, _opened(path, beneath, tops))
        except NotCrossed as reason:
            closed[path] = str(reason)
            continue
        if system.device == device:
            tops[path] = system
        else:
            system.close()
            closed[path] = _APART
    beneath.attach(tops, closed)
    try:
        yield beneath
    finally:
        for system in tops.values():
            system.close()
        beneath.attach({}, {})


def clean(system: System, keep: frozenset[str] = frozenset()) -> None:
    """Remove the staged files that a killed agent left on a file system. Never raises OSError."""
    with contextlib.suppress(OSError), opened(system.open(STAGING_AREA, DIRECTORY)) as area:
        for child in set(os.listdir(area)) - keep:
            shutil.rmtree(child, ignore_errors=True, dir_fd=area)


def _opened(path: TreePath, beneath: Beneath, tops: Mapping[TreePath, System]) -> int:
    above = next((one for one in ancestors(path) if one in tops), ROOT)
    system = tops.get(above, beneath.home)
    try:
        return open_beneath(system.fd, path[len(above) + 1 :] if above else path, DIRECTORY, crossing=True)
    except OSError as error:
        trouble = error.errno != errno.ENOTDIR  # a file may be a mount point as well
        raise NotCrossed(f"what is mounted here cannot be opened: {error.strerror}", trouble) from error


def _remembered(index: Index) -> dict[TreePath, bytes]:
    found = json.loads(index.meta(_KEY) or "{}")
    return {TreePath(bytes.fromhex(path)): mark.encode() for path, mark in found.items()}
