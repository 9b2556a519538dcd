"""What all demonstrations do with their nodes: copy a tree, edit it everywhere, wait, and compare."""

from __future__ import annotations

import contextlib
import os
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from pathlib import Path

from rich.live import Live
from rich.table import Table
from rich.text import Text

from l2sync.cli.base.console import console
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import printable
from l2sync.schema.wording import amount
from l2sync.system.installation import BUILD_PACKAGES
from l2sync.system.shared_files import shared_directory

from .nodes import DemoNode, Snapshot, wait_until_agreed
from .source import Source, walk
from .tree_compare import rsync_differences, tree_digest

FIRST_S = 900.0
LATER_S = 120.0


class Play(ABC):
    """What all demonstrations show, and their output."""

    def __init__(self, folder: Path, nodes: Sequence[DemoNode]) -> None:
        self.folder, self.nodes = folder, nodes
        self.console = console()

    def copy(self, source: Source, owners: bool) -> None:
        """Copy the files to the first node. ``owners``: keep those, which a user namespace can't."""
        self.act(f"copying {source}")
        source.copy(self.nodes[0].tree, owners)
        self.say(f"{self.count(self.nodes[0].tree):,} entries, {amount(source.size)}")

    @abstractmethod
    def play(self, size: int) -> None:
        """Run all steps on the copy, which has ``size`` bytes. Raises Failure if one has an unexpected result."""

    def edit_everywhere(self) -> None:
        """Edit the tree on three nodes at once, and wait until all have all of it."""
        self.act("edits on several nodes at once: new files, a moved directory, a deletion, a changed mode")
        first, second, last = self.nodes[0], self.nodes[1], self.nodes[-1]
        directory = _some_directory(first.tree)
        with self.timed("all edits are on all nodes"):
            (first.tree / "written-on-node1").write_text("a new file\n")
            (second.tree / "from-node2").mkdir()
            for number in range(100):
                (second.tree / "from-node2" / f"file{number}").write_text(f"{number}\n" * 50)
            if directory is not None:
                (last.tree / directory).rename(last.tree / f"{directory.name}-moved")
            if (victim := _some_file(second.tree)) is not None:
                victim.unlink()
            os.chmod(first.tree / "written-on-node1", 0o4750)
            for node in (first, second, last):
                node.flush(LATER_S)
            self.settle(LATER_S)

    def prove(self) -> None:
        """Compare all trees, and say which data path the agents ran. Raises Failure if they differ."""
        self.act("comparison of the trees, without the agents")
        for node in self.nodes:
            node.flush(LATER_S)
        self.settle(LATER_S)
        digests = {node.name: tree_digest(node.tree) for node in self.nodes}
        for name, digest in digests.items():
            self.say(f"{name}  sha256 of names, attributes and contents  {digest[:32]}…")
        different = [name for name, digest in digests.items() if digest != digests["node1"]]
        compared = True
        for node in self.nodes[1:]:
            found = rsync_differences(self.nodes[0].tree, node.tree)
            compared = found is not None
            if found:
                different.append(node.name)
                self.console.print(
                    Text(f"rsync finds between node1 and {node.name}:\n" + "\n".join(map(printable, found[:20])))
                )
        if different:
            raise Failure(f"not equal to node1: {', '.join(dict.fromkeys(different))}")
        paths = {status.node.data_path for node in self.nodes if (status := node.status()) is not None}
        for line in data_path_lines(paths):
            self.say(line)
        witness = "rsync -aHAXnc finds no difference" if compared else "rsync is not installed here"
        count = self.count(self.nodes[0].tree)
        verdict = f"EQUAL: {len(self.nodes)} trees of {count:,} entries; {witness}"
        self.console.print(Text(verdict, "bold green"), soft_wrap=True)

    def settle(self, seconds: float, least: int = 0) -> None:
        """Wait until the agents agree (on ``least`` entries or more), and show the progress."""
        if not self.console.is_terminal:
            wait_until_agreed(self.nodes, seconds, lambda snapshot: None, lambda snap: _enough(snap, least))
            return
        with Live(console=self.console, transient=True, auto_refresh=False) as live:

            def show(snapshot: Snapshot) -> None:
                live.update(_progress(self.nodes, snapshot), refresh=True)

            wait_until_agreed(self.nodes, seconds, show, lambda snap: _enough(snap, least))

    def act(self, title: str) -> None:
        self.console.print(Text(f"\n{title}", "bold"), soft_wrap=True)

    def say(self, text: str) -> None:
        self.console.print(Text(f"  {text}"), soft_wrap=True)

    @contextlib.contextmanager
    def timed(self, what: str) -> Iterator[None]:
        begin = time.monotonic()
        yield
        self.say(f"{what}: {time.monotonic() - begin:.2f} s")

    def count(self, tree: Path) -> int:
        """The number of entries with the root, as agents count them."""
        return 1 + sum(1 for _ in walk(tree))


def data_path_lines(paths: set[str]) -> list[str]:
    """Name the data paths that the agents ran. For the slow one, say how to get the C module."""
    lines = [f"the agents' data path: {' and '.join(sorted(paths))}"]
    if "python" not in paths:
        return lines
    lines.append("They ran without the C module, so transfers were slower than they can be.")
    if os.environ.get("L2SYNC_DATA_PATH") == "python":
        return [*lines, "To use it, unset L2SYNC_DATA_PATH."]
    again = "run tools/demo" if (shared_directory() / "tools/demo").exists() else "install l2sync"
    return [
        *lines,
        f"To build it, install these packages, and {again} again:",
        f"    sudo apt install {BUILD_PACKAGES}",
    ]


def _enough(snapshot: Snapshot, least: int) -> bool:
    trees = [snapshot.tree(name) for name in snapshot.seen]
    return all(tree is None or tree.entries >= least for tree in trees)


def _progress(nodes: Sequence[DemoNode], snapshot: Snapshot) -> Table:
    table = Table(box=None, header_style="dim", pad_edge=False)
    for column in ("  node", "state", "entries", "size", "pending", "digest"):
        table.add_column(column, justify="right" if column in {"entries", "size", "pending"} else "left")
    for node in nodes:
        tree = snapshot.tree(node.name)
        if tree is None:
            state = "killed" if node.process is None else "starting"
            table.add_row(f"  {node.name}", Text(state, "red" if state == "killed" else "yellow"))
            continue
        style = "green" if tree.state == "in sync" else "yellow"
        numbers = f"{tree.entries:,}", amount(tree.bytes), f"{tree.pending:,}"
        table.add_row(f"  {node.name}", Text(tree.state, style), *numbers, tree.root_digest[:12])
    return table


def _some_directory(tree: Path) -> Path | None:
    """A directory at the top of the tree that is not empty."""
    for entry in sorted(_top(tree), key=lambda entry: entry.name):
        if entry.is_dir(follow_symlinks=False) and any(os.scandir(entry.path)):
            return Path(entry.name)
    return None


def _some_file(tree: Path) -> Path | None:
    """A file that no other step changes."""
    for entry in sorted(_top(tree), key=lambda entry: entry.name, reverse=True):
        if entry.is_dir(follow_symlinks=False) and entry.name != "from-node2":
            for inner in sorted(os.listdir(entry.path)):
                path = Path(entry.path, inner)
                if path.is_file() and not path.is_symlink():
                    return path
    return None


def _top(tree: Path) -> list[os.DirEntry[str]]:
    return [entry for entry in os.scandir(tree) if entry.name != ".l2sync"]
