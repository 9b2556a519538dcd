"""git itself as the judge of what ignore files say: trees of odd names, and which of their paths git ignores.

    python -m tests.unit.store.ignore.gitoracle [--sets N] [--seed N]

compares that many generated sets of ignore files, and prints each difference with as few lines as show it.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from random import Random
from typing import NamedTuple, TypeAlias

from l2sync.modtree import TreePath
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import FILE, IgnoreMatcher

_ENVIRONMENT = {
    **os.environ,
    "GIT_CONFIG_GLOBAL": os.devnull,
    "GIT_CONFIG_NOSYSTEM": "1",
    "XDG_CONFIG_HOME": os.devnull,
    "LC_ALL": "C",
}
_PLAIN = b"a|b|c|ab|ba|abc|aab|A|a.b|b.c|.a|a b|a |  |{a,b}|a-b".split(b"|")
_ODD = b"-|]|[|!|!a|#a|#|\\|\\a|*|**|?|^|\n|a\nb|\t|\r|\x01|\x0b|\x7f".split(b"|")
NAMES = [*_PLAIN, *_ODD, "ä".encode(), "aä".encode(), b"\xff", b"a\xff", b"\xc3", b"a" * 200]
"""What stands in the trees: what patterns have as characters of their own, and bytes that are no text."""

_SIGNS = [b"*", b"**", b"/", b"/", b"?", b"[", b"]", b"[!", b"[^", b"-", b"\\", b" ", b"!", b"#", b":", b"[:", b":]"]
_WHOLE = rb"**/ /** /**/ *** *.* [a-c] [!a] []a] [z-a] [\]] [a-\c] [/] \/".split(b" ")
_CLASSES = b"alnum alpha blank cntrl digit graph lower print punct space upper xdigit nosuch alpha-z".split(b" ")
_BEGINNINGS = [b"", b"", b"", b"!", b"!", b"/", b"#", b"\\#", b"\\!", b"**/", b"*"]
_ENDINGS = [b"", b"", b"", b"/", b"/", b" ", b"\\ ", b"  ", b"\r", b"*", b"/*", b"/**", b"\\"]
_LONGEST = 256
"""Bytes of a line beyond which we differ from git on purpose."""
_TREES = 200
"""Sets that one process of git judges."""

Files: TypeAlias = dict[bytes, bytes]
"""By directory (with a slash at its end; empty: the root), the text of its ignore file."""


class Difference(NamedTuple):
    """What one side ignores and the other does not."""

    files: Files
    git: set[bytes]
    ours: set[bytes]


class Trees:
    """Trees of one repository, so that a single process of git judges a set of ignore files for each of them."""

    def __init__(self, root: Path, count: int, seed: int = 0) -> None:
        """The same trees for the same seed."""
        self._root = os.fsencode(root)
        os.makedirs(self._root)
        subprocess.run(["git", "init", "-q", root], check=True, env=_ENVIRONMENT)
        self.trees = [self._tree(b"%d/" % number, Random(f"{seed} {number}")) for number in range(count)]
        """Of each: its paths, and whether each is a directory."""
        self._written: list[bytes] = []

    def _tree(self, top: bytes, rng: Random) -> dict[bytes, bool]:
        """Only directories are made: git takes what does not exist for a file."""
        os.mkdir(os.path.join(self._root, top))
        paths, tops = dict[bytes, bool](), [b""]
        for name in rng.sample(NAMES, 25) + rng.choices(NAMES, k=35):
            path = rng.choice(tops) + name
            if path in paths or path.count(b"/") > 4:
                continue
            paths[path] = rng.random() < 0.4
            if paths[path]:
                os.mkdir(os.path.join(self._root, top + path))
                tops.append(path + b"/")
        return paths

    def compare(self, sets: Mapping[int, Files]) -> list[Difference]:
        """Where git and we ignore different paths, when the trees of these numbers have these ignore files."""
        for place in self._written:
            os.unlink(place)
        self._written = [
            self._write(b"%d/" % number + directory + name, text)
            for number, files in sets.items()
            for directory, text in files.items()
            for name in (b".gitignore", FILE)
        ]
        judged = self._ignored_by_git(sets)
        mine = {number: self._ignored_by_us(number) for number in sets}
        return [
            Difference(files, judged[number] - mine[number], mine[number] - judged[number])
            for number, files in sets.items()
            if judged[number] != mine[number]
        ]

    def _write(self, path: bytes, text: bytes) -> bytes:
        place = os.path.join(self._root, path)
        with open(place, "wb") as file:
            file.write(text)
        return place

    def _ignored_by_git(self, numbers: Mapping[int, Files]) -> dict[int, set[bytes]]:
        asked = b"".join(b"%d/%s\0" % (number, path) for number in numbers for path in self.trees[number])
        command = ["git", "check-ignore", "--no-index", "-z", "--stdin"]
        done = subprocess.run(command, input=asked, capture_output=True, cwd=self._root, env=_ENVIRONMENT, check=False)
        if done.returncode not in (0, 1):
            raise RuntimeError(done.stderr.decode(errors="replace"))
        found: dict[int, set[bytes]] = {number: set() for number in numbers}
        for line in done.stdout.split(b"\0")[:-1]:
            number, _, path = line.partition(b"/")
            found[int(number)].add(path)
        return found

    def _ignored_by_us(self, number: int) -> set[bytes]:
        beneath = Beneath(Path(os.fsdecode(self._root)) / str(number))
        try:
            ignore = IgnoreMatcher()
            ignore.refresh(beneath)
            paths = {TreePath(path): directory for path, directory in self.trees[number].items()}
            for path in sorted(path for path, directory in paths.items() if directory):
                if not ignore(path, True) and not ignore.any_above(path):  # as a scan walks
                    fd = beneath.open(path, os.O_RDONLY | os.O_DIRECTORY)
                    ignore.meet(path, fd)
                    os.close(fd)
        finally:
            beneath.close()
        return {bytes(path) for path, directory in paths.items() if ignore(path, directory) or ignore.any_above(path)}

    def reduced(self, number: int, files: Files) -> Difference:
        """The same kind of difference with as few lines as show one."""
        (best,) = self.compare({number: files})
        smaller = True
        while smaller:
            smaller = False
            for fewer in _without_a_line(best.files):
                if found := self.compare({number: fewer}):
                    best, smaller = found[0], True
                    break
        return best


def _without_a_line(files: Files) -> Iterator[Files]:
    for directory, text in files.items():
        lines = text.split(b"\n")
        if len(lines) == 1:
            yield {place: other for place, other in files.items() if place != directory}
        for at in range(len(lines) if len(lines) > 1 else 0):
            yield {**files, directory: b"\n".join(lines[:at] + lines[at + 1 :])}


def generated(tree: Mapping[bytes, bool], rng: Random) -> Files:
    """Ignore files in the root of a tree and in some directories of it."""
    directories = [path + b"/" for path, directory in tree.items() if directory]
    places = [b"", *rng.sample(directories, min(len(directories), rng.choice([0, 0, 1, 2, 4])))]
    return {place: _text(rng) for place in places}


def _text(rng: Random) -> bytes:
    lines = [_line(rng) for _ in range(rng.randint(0, 8))]
    text = b"\n".join(line for line in lines if len(line) <= _LONGEST)
    text = rng.choice([b"", b"", b"", b"\xef\xbb\xbf"]) + text + rng.choice([b"", b"\n"])
    return text + b"\n" if b"\r" in text and b"\n" not in text else text  # unlike git, we take a lone CR for a line end


def _line(rng: Random) -> bytes:
    pattern = b"".join(_piece(rng) for _ in range(rng.choice([1, 1, 2, 2, 3, 4, 6])))
    return rng.choice(_BEGINNINGS) + pattern + rng.choice(_ENDINGS)


def _piece(rng: Random) -> bytes:
    match rng.randrange(6):
        case 0:
            return rng.choice([b"a", b"b", b"c", b"ab"])
        case 1:
            return rng.choice(NAMES)
        case 2:
            return rng.choice(_SIGNS)
        case 3:
            return rng.choice(_WHOLE)
        case 4:
            return b"[[:%s:]a-]" % rng.choice([*_CLASSES, b""])
    return bytes(rng.choice([one for one in range(1, 256) if one != 10]) for _ in range(rng.randint(1, 2)))


def differences(place: Path, sets: int, seed: int = 0) -> Iterator[Difference]:
    """Compare so many generated sets; ``place``: a directory to be made."""
    trees = Trees(place, min(sets, _TREES), seed)
    rng = Random(seed)
    for first in range(0, sets, _TREES):
        some = {number: generated(trees.trees[number], rng) for number in range(min(_TREES, sets - first))}
        for found in trees.compare(some):
            number = next(number for number, files in some.items() if files is found.files)
            yield trees.reduced(number, found.files)


def main() -> int:
    """Compare, and say where we differ; 1 if we do."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sets", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as place:
        found = 0
        for one in differences(Path(place) / "trees", options.sets, options.seed):
            print(f"{one.files}\n  only git ignores {sorted(one.git)}\n  only we ignore {sorted(one.ours)}", flush=True)
            found += 1
    print(f"{options.sets:,} sets, {found:,} differences")
    return int(found > 0)


if __name__ == "__main__":
    sys.exit(main())
