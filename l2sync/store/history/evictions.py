"""What a tree's kept versions have lost before their time for lack of space, so that the status can say it."""

from __future__ import annotations

from l2sync.base.display_path import display_path
from l2sync.base.time_units import DAY, SECOND
from l2sync.modtree import Kind, TreePath, original_path
from l2sync.schema.wording import count, span
from l2sync.store.index.index import Index

from .kept import Kept

_META = "evictions"
_REMEDY = "make room for them: on the disk, and in keep_versions_size"


class Evictions:
    """The newest evicted versions of one tree. Times are those at which they were kept, in ns since 1970."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._saved = index.meta(_META) or "0 0 "
        last, earlier, path = self._saved.split(" ")
        self._last_ns, self._earlier_ns, self._thinned = int(last), int(earlier), TreePath(bytes.fromhex(path))

    def note(self, kept: Kept, is_last: bool) -> None:
        if kept.kind is Kind.DIR:
            return
        if is_last:
            self._last_ns = max(self._last_ns, kept.kept_ns)
        elif kept.kept_ns > self._earlier_ns:
            self._earlier_ns, self._thinned = kept.kept_ns, original_path(kept.path)

    def save(self) -> None:
        """Write them to the index if they have changed. Raises sqlite3.Error."""
        if (text := f"{self._last_ns} {self._earlier_ns} {self._thinned.hex()}") != self._saved:
            self._index.set_meta(_META, text)
            self._saved = text

    def warnings(self, keep_ns: int, now_ns: int) -> tuple[str, ...]:
        """How far back the versions reach, if that is less than ``keep_ns``. Any thread."""
        wanted = count(keep_ns // DAY, "day")
        if keep_ns <= 0 or max(self._last_ns, self._earlier_ns) <= now_ns - keep_ns:
            return ()
        if self._last_ns > now_ns - keep_ns:
            return (f"kept versions reach back {span((now_ns - self._last_ns) / SECOND)}, not {wanted}: {_REMEDY}",)
        reach, path = span((now_ns - self._earlier_ns) / SECOND), display_path(self._thinned)
        return (
            f"files that change often, such as {path}, have all their versions only for {reach}, not {wanted} "
            f"(each path's last version is still kept that long): ignore such files, or {_REMEDY}",
        )
