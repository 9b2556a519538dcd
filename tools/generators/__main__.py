"""Regenerate docs/reference/ and the man pages from the code."""

from __future__ import annotations

import argparse
import sys

from . import ROOT, names, stale


def main() -> int:
    """Write or check the pages. Returns the exit status."""
    parser = argparse.ArgumentParser(prog="tools/reference", description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing; exit with 1 if a page is stale")
    parser.add_argument("generators", nargs="*", metavar="NAME", help=f"only these: {', '.join(names())}")
    options = parser.parse_args()
    if unknown := sorted(set(options.generators) - set(names())):
        parser.error(f"no such generator: {', '.join(unknown)}")
    pages = {path: text for name in options.generators or names() for path, text in stale(name).items()}
    for path, text in pages.items():
        if options.check:
            print(f"{path} is stale: run tools/reference", file=sys.stderr)
        else:
            (ROOT / path).parent.mkdir(parents=True, exist_ok=True)
            (ROOT / path).write_text(text)
            print(f"wrote {path}")
    return 1 if options.check and pages else 0


if __name__ == "__main__":
    sys.exit(main())
