"""Each script beside this file says what follows from its commands: see docs/testing.md."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from l2sync.frames import Kind, Verdict, parse_header
from l2sync.modtree import tree_path
from l2sync.node.api import DecideRequest, LockRequest, Request, UnlockRequest
from l2sync.node.peers.key_rotation import objections
from tests.rig.world import KEY, MS, SECOND, Host, World
from tests.simulation.swarm.plants import planted

from .narration import Narrator

HERE = Path(__file__).parent
SCRIPTS = sorted(HERE.glob("*.txt"))
KEYS = {1: KEY, 2: bytes(range(32, 64))}
_PATIENCE = 120 * SECOND
_AFTERWARDS = 100 * MS
_FOLLOWS = "----"


class Scenario:
    """A world, and the commands that a script can give: each ``do_`` method is one."""

    def __init__(self) -> None:
        self.world = World(0, seed=1)
        self.narrator = Narrator(self.world, KEYS)

    def play(self, block: str) -> str:
        """Carry out a block's commands; the block with what followed. Lines with # are comments."""
        lines = block.splitlines()
        if all(line.startswith("#") for line in lines):
            return block
        assert _FOLLOWS in lines, f"no {_FOLLOWS} after {lines[-1]!r}"
        said = lines[: lines.index(_FOLLOWS)]
        for name, *words in filter(None, (shlex.split(line, comments=True) for line in said)):
            getattr(self, f"do_{name}")(*words)
        return "\n".join([*said, _FOLLOWS, *self.narrator.take()])

    def _host(self, name: str) -> Host:
        while name not in {host.name for host in self.world.hosts}:
            self.world.add().wall = 1_800_000_000
        return next(host for host in self.world.hosts if host.name == name)

    def do_given(self, *names: str) -> None:
        """given HOST...: the agents of these hosts run and are in sync; nothing is told of how they came to be."""
        self.do_start(*names)
        self.do_settle()
        self.narrator.take()

    def do_start(self, *names: str) -> None:
        """start HOST...: start the agents of these hosts."""
        self.world.start(*map(self._host, names))

    def do_kill(self, name: str) -> None:
        """kill HOST: its agent is gone without a word."""
        self.world.kill(self._host(name))

    def do_write(self, name: str, path: str, text: str) -> None:
        """write HOST PATH TEXT: a user saves a file."""
        self.world.write(self._host(name), path.encode(), text.encode())

    def do_fill(self, name: str, directory: str, count: str) -> None:
        """fill HOST DIRECTORY COUNT: a user makes so many small files."""
        for number in range(int(count)):
            self.do_write(name, f"{directory}/{number}", f"file {number}")

    def do_delete(self, name: str, path: str) -> None:
        """delete HOST PATH: a user removes a file or a directory."""
        self.world.delete(self._host(name), path.encode())

    def do_lock(self, name: str, path: str) -> None:
        """lock HOST PATH: a user locks a path, as `l2sync lock` does."""
        self._ask(f"lock {name} {path}", name, LockRequest(self._next, "www", (tree_path(path.encode()),)))

    def do_unlock(self, name: str, path: str) -> None:
        """unlock HOST PATH: the user's lock ends."""
        lock = next(number for number, asked in self.narrator.asked.items() if asked == f"lock {name} {path}")
        self._ask(f"unlock {name} {path}", name, UnlockRequest(self._next, lock))

    def do_approve(self, name: str) -> None:
        """approve HOST: a user lets deletions go that are held."""
        self._ask(f"approve {name}", name, DecideRequest(self._next, "www", Verdict.APPROVE))

    def do_restore(self, name: str) -> None:
        """restore HOST: a user wants back what is held."""
        self._ask(f"restore {name}", name, DecideRequest(self._next, "www", Verdict.RESTORE))

    @property
    def _next(self) -> int:
        return len(self.narrator.asked) + 1

    def _ask(self, words: str, name: str, request: Request) -> None:
        self.narrator.asked[self._next] = words
        self.world.submit(self._host(name), request)

    def do_keys(self, name: str, *numbers: str) -> None:
        """keys HOST NUMBER...: the host's key file has these keys now, the first in use; `l2sync` reloads it."""
        node, keys = self._host(name).node, {int(number): KEYS[int(number)] for number in numbers}
        assert node is not None
        if why := objections(node.ctx.online(), keys, int(numbers[0])):
            self.narrator.tell(name, "refuses", "; ".join(why))
            return
        node.keyring.renew(keys, int(numbers[0]))
        node.keys_changed()
        self.narrator.tell(name, "keys", f"seals with {numbers[0]}, opens {', '.join(numbers)}")

    def do_lose(self, kind: str, receiver: str) -> None:
        """lose KIND HOST: the next frame of this kind does not reach the host."""
        segment, host = self.world.segment, self._host(receiver)

        def drop(source: int, port: int, payload: bytes) -> bool:
            if port != host.port or parse_header(payload).kind != Kind[kind.upper()]:
                return False
            segment.drop_when = None
            self.narrator.frame(next(h for h in self.world.hosts if h.port == source), payload, lost=receiver)
            return True

        segment.drop_when = drop

    def do_cut(self, name: str) -> None:
        """cut HOST: it hears nobody, and nobody hears it."""
        self.world.segment.partition([self._host(name).port])

    def do_heal(self) -> None:
        """heal: all hear each other again."""
        self.world.segment.heal()

    def do_show(self, *kinds: str) -> None:
        """show KIND...: tell of these kinds of frames, too, in this block and later ones."""
        self.narrator.hidden -= {Kind[kind.upper()] for kind in kinds}

    def do_run(self, seconds: str) -> None:
        """run SECONDS: let time pass."""
        self.world.run(int(float(seconds) * SECOND))

    def do_settle(self) -> None:
        """settle: let time pass until all hosts are in sync and their trees the same, and a tenth of a second more."""
        world = self.world
        assert world.run(_PATIENCE, lambda: world.in_sync() and world.same()), "the hosts do not get in sync"
        world.run(_AFTERWARDS)

    def do_cat(self, beginning: str) -> None:
        """cat BEGINNING: what each host has in files whose paths begin so."""
        for host in self.world.hosts:
            for known, node in sorted(host.disk.files.items()):
                if known.startswith(beginning.encode()) and node.data:
                    self.narrator.tell(host.name, "has", f"{known.decode()}: {node.data.decode()}")


def played(script: str) -> str:
    """The script with what follows now."""
    return "\n\n".join(map(Scenario().play, script.strip().split("\n\n"))) + "\n"


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.stem)
def test_what_follows_is_what_the_script_says(script: Path, request: pytest.FixtureRequest) -> None:
    said = script.read_text()
    followed = played(said)
    if request.config.getoption("rewrite"):
        script.write_text(followed)
    else:
        assert followed == said


@pytest.mark.parametrize(
    ("bug", "script"),
    [("grant-unheard", "lock-refused"), ("forget-deletions", "edit"), ("no-copies", "conflict")],
)
def test_a_script_shows_a_bug_that_is_planted(bug: str, script: str) -> None:
    said = (HERE / f"{script}.txt").read_text()
    with planted(bug):
        assert played(said) != said
