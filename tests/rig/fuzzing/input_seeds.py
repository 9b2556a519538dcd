"""What the fuzzer of requests, configuration, keys, ignore files and the index begins with."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from l2sync.agent.config.template import configuration_text
from l2sync.frames import format_key
from l2sync.schema.requests import (
    BanQuery,
    ConflictsQuery,
    DecideQuery,
    FlushQuery,
    LockQuery,
    Named,
    RescanQuery,
    RestoreQuery,
    StatusQuery,
    UnlockQuery,
    VersionsQuery,
    WhyQuery,
    encode_line,
)
from tests.rig.full_config import FULL_CONFIG

from .input_targets import damage, sound_index

_HERE = Named(b"/srv/t/a/b", b"/srv/t/a/b", b"a/b", True)
_TREE = Named(b"/root/t", b"/root/t", b"t")
_REQUESTS = [
    StatusQuery(),
    FlushQuery("t", 1.0),
    LockQuery((_HERE, Named(b"/srv/t")), 1.0),
    UnlockQuery(),
    RescanQuery(),
    ConflictsQuery("t"),
    WhyQuery(_HERE),
    WhyQuery(Named(b"/root/t:a", b"", b"t:a")),
    DecideQuery(_TREE),
    DecideQuery(_HERE),
    BanQuery("web1"),
    VersionsQuery(_HERE),
    RestoreQuery(_HERE, "x"),
    RestoreQuery(_TREE),
]


def control_seeds() -> Iterator[bytes]:
    """Each request, and all of them in one conversation."""
    lines = [encode_line(request) for request in _REQUESTS]
    yield from lines
    yield b"".join(lines)
    yield b'{"request":"lock","paths":[{"path":"!"}]}'
    yield b"[" * 1000


def config_seeds() -> Iterator[bytes]:
    """What init writes, a file with the keys of all tables, and tables of other kinds."""
    text = configuration_text("c", "/k", "eth0", "web0", [("t", "/srv/t"), ("u", "/srv/u")])
    yield text.encode()
    yield FULL_CONFIG.encode()
    yield b'cluster = 1\nnode = [2]\nlog = "x"\ntree = {}'
    yield b'[[tree]]\nname = "t"\npath = "/t"\nignore = ["[", "a\\u0000", "!"]\nwatch = 3'


def key_seeds() -> Iterator[bytes]:
    """A file with keys, and some with what is none."""
    yield f"# two\n{format_key(1, bytes(range(32)))}\n{format_key(2, bytes(32))} # the next".encode()
    yield b"1 " + b"ab" * 31 + b"\n"
    yield b"256 " + b"ab" * 32
    yield "\u0661 ".encode() + b"ab" * 32


def ignore_seeds() -> Iterator[bytes]:
    """Patterns of every kind, and paths that they bear on."""
    paths = b"\0".join((b"a", b"d/a.swp", b"d/e/f", b"keep.swp", b"\xff", b"a\nb"))
    yield b"*.swp\n!keep.swp\n/d/**/f\n[[:alpha:]-x]?\n\\#a\ncache/\n**/e\n\0\0" + paths
    yield b"*a" * 100 + b"b\n[!a\n[]]\na\\\n!\n\0\0" + b"a" * 250 + b"\0" + paths


def index_seeds() -> Iterator[bytes]:
    """Damage of the header, of each page's beginning, and at random."""
    sound = sound_index()
    yield b""
    yield damage(0, b"not an index")
    yield damage(16, b"\0\0")
    for page in range(0, len(sound), 4096):
        yield damage(page, b"\xff" * 8)
    for name in (b"replica", b"counter", b"marker", b"ignore_file"):
        yield damage(sound.index(name) + len(name), b"\xffx")
    rng = Random(5)
    for _ in range(60):
        yield b"".join(damage(rng.randrange(len(sound)), rng.randbytes(rng.choice((1, 2, 8)))) for _ in range(5))


SEEDS = {
    "control": control_seeds,
    "config": config_seeds,
    "key": key_seeds,
    "ignore": ignore_seeds,
    "index": index_seeds,
}
