"""Trees on disk: scanning, watching, the index, and the safe application of changes. Knows the modtree only."""

from .commit.outcomes import CommitResult
from .history.copy_placement import locate_copies
from .history.resolve_conflict import CannotResolve, Settled
from .history.restore_directories import CannotRestore
from .ignore.matcher import matcher
from .index.damage import fails_check, is_damage, put_aside
from .index.database import INDEX_FORMAT
from .index.database_format import DatabaseFormat
from .index.outbox import Batch, Outbox
from .options import TreeOptions
from .root.mounts import NotCrossed
from .root.root_guard import Paused
from .root.root_identity import file_identity
from .scan.explain import Seen
from .scan.preview_scan import PreviewScan, glance
from .scan.scan_result import ScanResult
from .staging.prepare import StagingResult
from .tree_store import TreeStore, index_place
from .watch.choice import open_watcher
from .watch.debounce import Debouncer
from .watch.watcher import Naming, Touched, Watcher

__all__ = [
    "INDEX_FORMAT",
    "Batch",
    "CannotResolve",
    "CannotRestore",
    "CommitResult",
    "DatabaseFormat",
    "Debouncer",
    "Naming",
    "NotCrossed",
    "Outbox",
    "Paused",
    "PreviewScan",
    "ScanResult",
    "Seen",
    "Settled",
    "StagingResult",
    "Touched",
    "TreeOptions",
    "TreeStore",
    "Watcher",
    "fails_check",
    "file_identity",
    "glance",
    "index_place",
    "is_damage",
    "locate_copies",
    "matcher",
    "open_watcher",
    "put_aside",
]
