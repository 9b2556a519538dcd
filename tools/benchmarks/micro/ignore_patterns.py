"""The CPU time of ordinary and of costly ignore patterns: `python tools/benchmarks/micro/ignore_patterns.py`."""

from __future__ import annotations

import random
import time
from collections.abc import Sequence

from l2sync.modtree import TreePath
from l2sync.store.ignore.matcher import matcher

ORDINARY = ("*.swp", "*~", ".git/", "/cache/", "node_modules/", "logs/*.log")


def match_time(patterns: Sequence[str], names: Sequence[bytes]) -> float:
    """The mean CPU time (s) to match a name."""
    matches = matcher(patterns)
    begin = time.process_time()
    for name in names:
        matches(TreePath(name), False)
    return (time.process_time() - begin) / len(names)


def main() -> None:
    """Print both figures."""
    rng = random.Random(1)
    print(f"six ordinary patterns: {match_time(ORDINARY, [b'%d.php' % n for n in range(100_000)]) * 1e6:.1f} µs")
    costly = ["".join("*" + rng.choice("ab") for _ in range(31)) + "c" for _ in range(1000)]
    names = [bytes(rng.choices(b"ab", k=255)) for _ in range(10)]
    print(f"64 kB of patterns with 31 wildcards each, names of 255 bytes: {match_time(costly, names):.2f} s")


main()
