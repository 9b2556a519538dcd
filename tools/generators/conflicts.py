"""Generates docs/reference/conflict-outcomes.md from the outcomes that tests/simulation/test_conflicts.py asserts."""

from __future__ import annotations

from tests.simulation.conflicts import CELLS, GROUPS
from tests.simulation.expected import OUTCOMES
from tests.simulation.expected_links import LINKED

from . import notice

INTRODUCTION = """\
# Conflict outcomes

The result of each pair of concurrent changes on two nodes. [Conflicts](../conflicts.md) has the rules. Each row is a
test with three simulated nodes, which also checks that all trees end up equal and that no written content is lost.

At the start, a directory `d` has a file `f` (content `old`, mode 644) and a symbolic link `l` to `old`. The changes
write `first` and `second`: as content, as a link target, as the suffix of a new name, as the value of the attribute
`by`, or into a new directory. The new modes are 600 and 640. The second change has the later modification time.

`(copy)` is a conflict copy, a trailing `/` an empty directory, and `→` a symbolic link."""

HARD_LINKS = """\
## Changes to hard links

At the start, `d` has one file with the two names `f` and `g`. These rows run on a real file system. `=` joins names of
one inode.

- An edit in place is visible under all names.
- If a file is saved anew (written to a temporary file and renamed), its other names keep the old content.
- A name that is linked to a file while another node edits it becomes a separate file with the old content.

See [decision 11](../decisions/0011-hard-links-by-label.md)."""


def table(rows: list[tuple[str, str, str]]) -> str:
    """A table of two changes and their outcome."""
    lines = [("first", "second", "every node ends with"), ("---", "---", "---"), *rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def pages() -> dict[str, str]:
    """The page, by its path."""
    parts = [notice("tests/simulation/expected.py and expected_links.py"), INTRODUCTION]
    for group in GROUPS:
        cells = [cell for cell in CELLS if cell.group == group]
        rows = [(cell.first, cell.second, OUTCOMES[group, cell.first, cell.second]) for cell in cells]
        parts += [f"## Changes to {group}", table(rows)]
    parts += [HARD_LINKS, table([(first, second, outcome) for (first, second), outcome in LINKED.items()])]
    return {"docs/reference/conflict-outcomes.md": "\n\n".join(parts) + "\n"}
