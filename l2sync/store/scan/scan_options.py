"""The options of a scan."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from l2sync.modtree import Observation, TreePath, VersionVector

from .file_hasher import FileHasher
from .file_identities import FileIdentities
from .open_files import OpenFiles
from .scan_result import Deferral, Logs
from .scanned_content import ScannedContent

Told: TypeAlias = Mapping[TreePath, tuple[bytes, Observation]]
"""What earlier scans have reported, each with its signature."""


@dataclass(frozen=True, slots=True)
class ScanOptions:
    """How to scan, and what earlier scans have left to this one."""

    special: bool
    """Whether FIFOs and devices are kept in sync."""
    told: Told = field(default_factory=dict)
    """What earlier scans of a receive-only tree have reported. The index never gets it."""
    ahead: Told = field(default_factory=dict)
    """What earlier scans have reported, and the index doesn't have yet."""
    discarded: Container[TreePath] = frozenset()
    deferred: Mapping[TreePath, Deferral] = field(default_factory=dict)
    logs: Logs = field(default_factory=dict)
    interlude: Callable[[], None] | None = None
    """For these four, see `ScanRequest`."""
    restless: Container[TreePath] = ()
    """Files that have changed during every scan for long. They are read as they are (decision 123)."""
    overdue: Container[TreePath] = ()
    """Opened directories that are reported now, although something in them could not be scanned for long."""
    blocked: Mapping[TreePath, VersionVector] = field(default_factory=dict)
    """Directories that a commit has failed to delete or replace, with the versions that they had then."""
    hasher: FileHasher | None = None
    """Reads the content of files. None: each is read at once, and nothing is kept."""
    settle_ns: int = 0
    """For how long a large file with new content must not have been written."""
    open_files: OpenFiles | None = None
    """Decides which files wait until they are closed; None: none do."""
    identities: FileIdentities | None = None
    """Recognises renames onto files of equal state; None: they are not reported."""
    content: ScannedContent | None = None
    """Keeps what is read of small files; None: no peer is likely to ask for it soon."""
    packs: bool = False
    """Whether the result may have `packed_files`."""
