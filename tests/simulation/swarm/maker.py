"""From a seed to a scenario."""

from __future__ import annotations

from collections import Counter
from random import Random

from l2sync.cluster.paths.relay_routes import MOST_BETWEEN

from .busy import busy_operations
from .plan import Operation, Scenario

_DIRECTORIES = ("", "", "a", "a", "b", "a/x", "b/y", "a/x/deep")
_NAMES = ("one", "two", "three.txt", "four.c", "five", ".six")
_FILE_WORK = (
    ("save", 24), ("write", 12), ("append", 8), ("truncate", 4), ("touch", 3), ("chmod", 6), ("delete", 12),
    ("rename", 10), ("link", 4), ("mkdir", 4), ("turn", 5), ("ambush", 10), ("lock", 4), ("unlock", 3), ("sync", 3),
)  # fmt: skip
_SIZES = (0, 1, 40, 40, 300, 300, 300, 2000, 2000, 20_000, 60_000)


class Maker:
    """Chooses a run; ``nodes``: exactly so many hosts; ``light``: users do little, and the trouble is the same."""

    def __init__(self, seed: int, nodes: int | None = None, light: bool = False) -> None:
        self.rng = Random(seed)
        self.seed = seed
        self.light = light
        self.hosts = nodes or self.rng.choice((3,) * 8 + (4,) * 5 + (5, 5, 6, 8))
        if nodes is None and seed % 50 == 49:
            self.hosts = self.rng.randrange(9, 31)
        self.length = self.rng.choice((4_000, 8_000, 15_000, 25_000))
        self.operations: list[Operation] = []
        self._number = seed * 100_000

    def make(self) -> Scenario:
        """The scenario."""
        rng = self.rng
        for host in range(self.hosts):
            if rng.random() < 0.7:
                for _ in range(rng.randrange(6)):
                    self._add(0, "save", host)
            self._add(rng.choice((1, 1, 1, rng.randrange(3000))), "start", host)
        count = rng.choice((20, 60, 120, 240)) if self.hosts < 9 else 60
        quiet = rng.choice((0, 1500, 3000))
        for _ in range(20 if self.light else count):
            self._work(quiet + rng.randrange(self.length))
        for trouble in (self._crashes, self._network, self._clocks, self._refusals, self._state):
            if rng.random() < 0.6:
                trouble()
        self.operations.sort(key=lambda op: op.at)
        # Chosen apart, so that what else a seed stands for stays what it was.
        apart = Random(f"apart {self.seed}")
        some = tuple(sorted(apart.sample(range(self.hosts), 2)))
        receivers = some[:1] if apart.random() < 0.15 else ()
        unprivileged = some[1:] if apart.random() < 0.15 else ()
        if apart.random() < 0.3:
            self._stranger(apart)
        if (anew := Random(f"anew {self.seed}")).random() < 0.05:
            self._all_anew(anew)
        batch = 1000
        if (trees := Random(f"trees {self.seed}")).random() < 0.3 and self.hosts < 9 and not self.light:
            batch = trees.choice((5, 12, 40))
            self._whole_trees(trees)
        if self.seed % 10 == 7 and not self.light:
            busy = Random(f"busy {self.seed}")
            self.operations += busy_operations(busy, self.hosts, 500 + busy.randrange(self.length), 2000)
        self.operations.sort(key=lambda op: op.at)
        return Scenario(
            seed=self.seed,
            hosts=self.hosts,
            operations=tuple(self.operations),
            loss=rng.choice((0.0, 0.0, 0.01, 0.1, 0.25)),
            duplication=rng.choice((0.0, 0.0, 0.05, 0.3)),
            jitter=rng.choice((0, 20, 500, 5_000, 40_000)),
            delay=rng.choice((20, 50, 200, 2_000)),
            rate=rng.choice((0, 0, 0, 100_000_000)),
            disk=rng.choice((20, 100, 500, 3_000)),
            brake=rng.choice((100, 100, 100, 30)),
            receivers=receivers,
            unprivileged=unprivileged,
            cuts=self._cuts(),
            batch=batch,
        )

    def _add(
        self, at: int, do: str, host: int, path: str = "", to: str = "", size: int = 0, hosts: tuple[int, ...] = ()
    ) -> None:
        self._number += 1
        if do in ("save", "write", "append", "turn", "ambush"):
            path, size = path or self._path(), self.rng.choice(_SIZES)
        self.operations.append(Operation(max(0, at), do, host, path, to, size, self._number, hosts))

    def _path(self) -> str:
        directory, leaf = self.rng.choice(_DIRECTORIES), self.rng.choice(_NAMES)
        return f"{directory}/{leaf}" if directory else leaf

    def _place(self) -> str:
        """A file's path, or a directory's."""
        return self._path() if self.rng.random() < 0.8 else self.rng.choice(("a", "b", "a/x", "b/y"))

    def _some_host(self) -> int:
        return self.rng.randrange(self.hosts)

    def _time(self) -> int:
        return 500 + self.rng.randrange(self.length)

    def _work(self, at: int) -> None:
        rng, host = self.rng, self._some_host()
        what = rng.choices([name for name, _ in _FILE_WORK], [weight for _, weight in _FILE_WORK])[0]
        if what in ("delete", "chmod", "rename", "turn", "lock"):
            to = self._place() if what == "rename" else ""
            self._add(at, what, host, self._place(), to)
        elif what == "mkdir":
            self._add(at, what, host, rng.choice(("a", "b", "a/x", "b/y", "a/one", "five")))
        else:
            self._add(at, what, host, self._path())
        if rng.random() < 0.25:  # somebody else at the same path, at the same time
            last = self.operations[-1]
            self._add(
                at + rng.randrange(200), rng.choice(("save", "delete", "append", "chmod")), self._some_host(), last.path
            )

    def _crashes(self) -> None:
        for _ in range(self.rng.randrange(1, 5)):
            at, host = self._time(), self._some_host()
            self._add(at, self.rng.choice(("kill", "power", "power")), host)
            self._add(at + self.rng.choice((1, 200, 1000, 6000)), "start", host)

    def _network(self) -> None:
        for _ in range(self.rng.randrange(1, 4)):
            at = self._time()
            some = tuple(sorted(self.rng.sample(range(self.hosts), self.rng.randrange(1, self.hosts))))
            self._add(at, self.rng.choice(("split", "split", "deafen")), 0, hosts=some)
            self._add(at + self.rng.choice((100, 1000, 5000, 9000)), "heal", 0)

    def _clocks(self) -> None:
        for _ in range(self.rng.randrange(1, 4)):
            at, host, rng = self._time(), self._some_host(), self.rng
            what = rng.choice(("jump", "date", "date", "freeze"))
            size = {"jump": rng.choice((500, 10_000, 7_200_000)), "date": rng.randrange(40_000), "freeze": 0}[what]
            self._add(at, what, host, size=size)
            if what == "freeze":
                self._add(at + rng.choice((100, 2000, 7000)), "thaw", host)

    def _refusals(self) -> None:
        for _ in range(self.rng.randrange(1, 4)):
            at, host, rng = self._time(), self._some_host(), self.rng
            what = rng.choice(("slow", "full", "refuse", "blind"))
            self._add(
                at, what, host, self._place() if what in ("refuse", "blind") else "", size=rng.choice((10, 100, 1000))
            )
            after = at + rng.choice((300, 2000, 6000))
            self._add(after, {"slow": "slow", "full": "room"}.get(what, "mend"), host)

    def _state(self) -> None:
        host, rng = self._some_host(), self.rng
        at = self._time()
        self._add(at - rng.randrange(at + 1), "backup", host)
        self._add(at, "kill", host)
        self._add(at + 300, rng.choice(("restore", "restore", "wipe")), host)
        self._add(at + 301, "start", host)

    def _all_anew(self, rng: Random) -> None:
        """Every host is set up once more, with what is in its tree."""
        at = 500 + rng.randrange(self.length)
        for host in range(self.hosts):
            self._add(at, "kill", host)
            self._add(at + 1, "wipe", host)
            self._add(at + 2 + rng.randrange(2000), "start", host)

    def _cuts(self) -> tuple[tuple[int, int], ...]:
        """Who never hears whom, on one segment of five; pairs that hear each other lead from each to each.

        No more stand between than hand on for one sender: whom that leaves out, nobody promises that he is met.
        Never on nine hosts or more: each frame is on the segment several times there, and a run takes ten minutes.
        """
        rng = Random(f"cuts {self.seed}")
        if rng.random() >= 0.2 or self.hosts >= 9:
            return ()
        order = rng.sample(range(self.hosts), self.hosts)
        pairs = {frozenset((host, rng.choice(order[:place]))) for place, host in enumerate(order) if place}
        if sum(count > 1 for count in Counter(host for pair in pairs for host in pair).values()) > MOST_BETWEEN:
            few = order[:MOST_BETWEEN]
            pairs = {frozenset((host, rng.choice(few[:place]))) for place, host in enumerate(order) if place}
        share = rng.choice((0.3, 1.0))
        apart = [(a, b) for a in order for b in order if a != b and frozenset((a, b)) not in pairs]
        return tuple(sorted(cut for cut in apart if rng.random() < share))

    def _whole_trees(self, rng: Random) -> None:
        """Users who unpack, build, switch between branches and clean up: more at once than a batch takes."""
        begin = min(op.at for op in self.operations)
        for place in ("m1", "m2", "a/m3"):
            self._tree_work(rng, begin, "unpack", place)
        for _ in range(rng.randrange(1, 7)):
            at, place = 1500 + rng.randrange(self.length), rng.choice(("m1", "m2", "a/m3", "a"))
            what = rng.choice(("raze", "raze", "renew", "rename", "checkout"))
            if what == "checkout":
                self._tree_work(rng, at, "raze", place)
                self._tree_work(rng, at, "unpack", rng.choice(("m1", "m2", "a/m3")), self.operations[-1].host)
            else:
                self._tree_work(rng, at, what, place)
            if rng.random() < 0.4:  # somebody else is at work next to it
                self._tree_work(rng, at, "unpack", "a/next")

    def _tree_work(self, rng: Random, at: int, do: str, place: str, host: int | None = None) -> None:
        self._number += 1
        size, to = rng.choice((12, 25, 50)), "moved" if do == "rename" else ""
        host = rng.randrange(self.hosts) if host is None else host
        self.operations.append(Operation(at, do, host, place, to, size, self._number))

    def _stranger(self, rng: Random) -> None:
        """He keeps what a host says in a short life of it, and plays it in its next; and recordings, at any time."""
        for _ in range(rng.randrange(1, 4)):
            at, host = 500 + rng.randrange(self.length), rng.randrange(self.hosts)
            self._add(at, "kill", host)
            self._add(at + 1, "hold", host)
            self._add(at + 2, "start", host)
            self._add(at + 1200, "kill", host)
            self._add(at + 1201, "let", host)
            self._add(at + 1202, "start", host)
            later = at + rng.choice((2500, 4000, 8000))
            self._add(later, "hush", host)
            self._add(later + 1800, "let", host)
        for _ in range(rng.randrange(12)):
            self._add(500 + rng.randrange(self.length), "play", rng.randrange(self.hosts))


def make(seed: int, nodes: int | None = None) -> Scenario:
    """The scenario of a seed."""
    return Maker(seed, nodes).make()
