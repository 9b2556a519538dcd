"""Old files that stay because their check has failed, and the warning about them (decision 142)."""

from __future__ import annotations

import errno
from collections import Counter
from collections.abc import Container
from typing import NamedTuple
from weakref import WeakKeyDictionary

from l2sync.base.display_path import display_path
from l2sync.store.fs.tree_root import System
from l2sync.store.private_area import RETIRED_AREA

from .probe import NoWatch, Unsupported


class Cause(NamedTuple):
    """Why a file is stuck. ``is_for_good``: no probe works on its file system."""

    reason: str
    remedy: str
    is_for_good: bool


class StuckFiles:
    """Those of one file system."""

    def __init__(self) -> None:
        self.causes: dict[bytes, Cause] = {}
        """By place."""
        self.may_have_ended = False
        """Whether the last check of a stuck file has succeeded. Then all are due."""

    def add(self, place: bytes, error: OSError) -> None:
        """Note that a file's check has failed."""
        if error.errno != errno.ENOENT:
            self.may_have_ended &= place not in self.causes
            self.causes[place] = Cause(error.strerror or str(error), _remedy(error), isinstance(error, Unsupported))

    def note_success(self, place: bytes) -> None:
        """Note that a file's check has succeeded."""
        if self.causes.pop(place, None) is not None:
            self.may_have_ended = bool(self.causes)

    def is_for_good(self, place: bytes) -> bool:
        """Whether a file is stuck on a file system on which no probe works."""
        return place in self.causes and self.causes[place].is_for_good

    def keep_only(self, area: bytes, places: Container[bytes]) -> None:
        """Forget the files below a directory that are not at these places."""
        for place in self.below(area):
            if place not in places:
                del self.causes[place]

    def below(self, area: bytes) -> list[bytes]:
        """The places of those below a directory."""
        return [place for place in self.causes if place.startswith(area + b"/")]

    def warning(self, area: bytes) -> str | None:
        """A sentence on the retired files, if any is stuck. ``area``: their directory's path in the tree."""
        if not (places := self.below(RETIRED_AREA)):
            return None
        (((reason, remedy, _), _),) = Counter(map(self.causes.__getitem__, places)).most_common(1)
        files = "1 old file stays" if len(places) == 1 else f"{len(places):,} old files stay"
        return f"{files} in {display_path(area)}, since the test for bind mounts fails: {reason}; {remedy}"


_stuck = WeakKeyDictionary[System, StuckFiles]()


def stuck_files(system: System) -> StuckFiles:
    """The stuck files of a file system."""
    return _stuck.setdefault(system, StuckFiles())


def _remedy(error: OSError) -> str:
    if isinstance(error, NoWatch):
        return "raise fs.inotify.max_user_watches and max_user_instances (sysctl)"
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return "free some space"
    if isinstance(error, Unsupported):
        return "if no container mounts a single file of the tree, empty that directory from time to time"
    if error.errno == errno.EROFS:
        return "make it writable"
    return "check the file system, and the agent's rights"
