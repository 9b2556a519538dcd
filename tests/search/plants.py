"""Bugs that are planted in the source as it is imported, to show that the search finds them."""

from __future__ import annotations

from typing import NamedTuple


class Edit(NamedTuple):
    """Replaces a text that occurs once in a source file."""

    file: str
    right: str
    wrong: str

    def apply(self, source: str) -> str:
        if source.count(self.right) != 1:
            raise LookupError(f"{self.file} must contain this once: {self.right}")
        return source.replace(self.right, self.wrong)


class Plant(NamedTuple):
    """A bug, and the judges that are meant to find it."""

    about: str
    judges: tuple[str, ...]
    edits: tuple[Edit, ...]
    needs_rules: bool = False
    """Whether only scenarios with ignore rules can show it."""
    needs_undo: bool = False
    """The same for scenarios with undos."""


PLANTS = {
    "open-barrier": Plant(
        "the scheduler reports a pointer although an earlier change is unscanned",
        ("order", "disclosure"),
        (
            Edit(
                "l2sync/agent/scheduler/scheduler.py", "oldest_complete()) <= held.barrier:", "oldest_complete()) < 0:"
            ),
        ),
    ),
    "no-overtaking": Plant(
        "a small change waits for a large one",
        ("together",),
        (Edit("l2sync/node/send/batch_pacing.py", "return len(batch.entries) <= MAX_URGENT and", "return False and"),),
    ),
    "restore-discloses": Plant(
        "restore ignores the directories that protected a file, as in 0.2.0",
        ("disclosure",),
        (
            Edit(
                "l2sync/store/history/kept_states.py",
                "doubt = self._check(kept, record, levels, Access.of(entry))",
                "doubt = None",
            ),
        ),
    ),
    "private-edits": Plant(
        "each edited file becomes 0600 on all hosts",
        ("given", "access", "outcome"),
        (
            Edit(
                "l2sync/store/scan/file_reader.py",
                "            status, chunks, attributes, moved = self._hasher.hash(",
                "            if before and before.mtime_ns != status.st_mtime_ns and status.st_mode & 0o077:\n"
                "                os.chmod(name(path), 0o600, dir_fd=directory)\n"
                "                status = os.stat(name(path), dir_fd=directory)\n"
                "            status, chunks, attributes, moved = self._hasher.hash(",
            ),
        ),
    ),
    "unconfined": Plant(
        "a joining host's files keep their modes when their directory is opened",
        ("disclosure",),
        (Edit("l2sync/node/rights/confinement.py", "plan.take(narrower)", "pass"),),
    ),
    "early-opening": Plant(
        "a directory opens before its writer's removals in it have arrived",
        ("disclosure",),
        (Edit("l2sync/node/receive/planner.py", "    _openings,\n", ""),),
    ),
    "skipped-grace": Plant(
        "a user's lock has no grace if its holder vanishes during a batch, as in 0.2.0",
        ("locks",),
        (
            Edit(
                "l2sync/cluster/lock/lock_manager.py",
                "if self.cluster_state.bans.banned(peer.name):\n            self.table.release(peer.session, 0)",
                "if any(one.session == peer.session and one.purpose == Purpose.BATCH for one in self.table):"
                "\n            self.table.release(peer.session, 0)",
            ),
        ),
    ),
    "lost-update": Plant(
        "a host that was rolled back counts on under its replica id, as in 0.2.0",
        ("loss",),
        (Edit("l2sync/modtree/replicas.py", "return lineage(replica) << _SEQUENCE_BITS | sequence", "return replica"),),
    ),
    "oldest-evicted": Plant(
        "kept versions are evicted by their age alone, as in 0.2.0",
        ("retention",),
        (Edit("l2sync/store/history/versions.py", "earlier = known.expendable(now_ns)", "earlier = []"),),
    ),
    "endless-conflicts": Plant(
        "conflict copies have no limit, as in 0.2.0",
        ("copies",),
        (Edit("l2sync/agent/config/tree_settings.py", "max_conflicts=tree.max_conflicts", "max_conflicts=None"),),
    ),
    "unreserved-space": Plant(
        "each file is admitted as if it were the only one, as in 0.2.0",
        ("space",),
        (Edit("l2sync/store/staging/free_space.py", "= reserved + need.size, inodes - 1", "= 0, inodes"),),
    ),
    "mounted-file-dropped": Plant(
        "a replaced file is kept or removed although it is mounted, as in 0.2.0",
        ("mounts",),
        (
            Edit("l2sync/store/history/mounted_files.py", "if not (files := self._linked | files):", "if True:"),
            Edit("l2sync/store/staging/sweep.py", "child = os.path.basename(place)", "return True"),
        ),
    ),
    "ignored-received": Plant(
        "a host takes the changes of others at the paths that it ignores, as in 0.3.0",
        ("ignored", "convergence"),
        (
            Edit(
                "l2sync/node/receive/entry_filter.py",
                "entries = shared.ignored.without_ignored(entries, ctx.name)",
                "pass",
            ),
        ),
        needs_rules=True,
    ),
    "ignored-sent": Plant(
        "a file is sent although it is ignored",
        ("ignored",),
        (
            Edit(
                "l2sync/store/scan/scanner.py",
                "if path != ROOT and self._ignore(path, kind_of(",
                "if False and (path, kind_of(",
            ),
            Edit("l2sync/node/tree/shared_tree.py", "self.ignored.note_scanned(made.paths)", "False"),
        ),
        needs_rules=True,
    ),
    "lasting-placeholders": Plant(
        "a host goes on announcing an ignored file that no host can send",
        ("convergence",),
        (Edit("l2sync/node/tree/ignored_paths.py", "self._drop_placeholders(paths)", "pass"),),
        needs_rules=True,
    ),
    "undo-keeps-modes": Plant(
        "an undo or a restore brings back contents and names, but skips changed attributes",
        ("undone",),
        (Edit("l2sync/agent/history/plan.py", " and wanted.same_state(old) and ", " and "),),
        needs_undo=True,
    ),
    "invited-overwrites": Plant(
        "an invited host that starts alone takes itself for the first, as in 0.2.0",
        ("joining",),
        (Edit("l2sync/agent/host/join_marks.py", "_State(token, JoinMark.EXPECTED, last_in_sync_s)", "_State(token)"),),
    ),
}
