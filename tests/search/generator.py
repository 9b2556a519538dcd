"""Makes small, dense scenarios from a seed, and mutates them.

Each scenario uses a random subset of the operations and of the paths (swarm testing, Groce et al. 2012).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from random import Random

from msgspec.structs import replace

from .busy_tree import BUSY_LOGS, with_busy_tree
from .disk import ancestors
from .releases import Release
from .scenario import Operation, Scenario
from .simulated_names import OUTAGE, with_name_outage

FILES = ("a", "b", "d/f", "d/g", "d/s/h", "e/f")
DIRECTORIES = ("d", "d", "e", "d/s")
CHANGES = {
    "write": 6,
    "save": 4,
    "append": 2,
    "log": 2,
    "remove": 5,
    "rename": 4,
    "mkdir": 2,
    "symlink": 2,
    "deploy": 3,
    "hardlink": 1,
    "chmod": 3,
    "chown": 1,
    "chmod_all": 2,
    "chown_all": 2,
    "swap": 2,
    "rsync": 2,
    "remake": 2,
}
COMMANDS = {"status": 3, "flush": 3, "restore": 5, "resolve": 2, "pause": 2, "lock": 5, "rescan": 1, "why": 1}
FAULTS = {
    "kill": 4,
    "restart": 2,
    "unplug": 2,
    "cut": 4,
    "stall": 2,
    "fill": 3,
    "replay": 1,
    "rollback": 5,
    "rollback_tree": 1,
    "reinstall": 4,
    "clone": 2,
}
"""The operations, each with its weight."""
_ACL_CHANGES = {"chmod": "setfacl", "chown": "setfacl", "chmod_all": "setfacl_all", "chown_all": "setfacl_all"}
"""What may take the place of an operation in a scenario with ACLs."""
OPERATIONS = {*CHANGES, *COMMANDS, *FAULTS, "unpack", "odd", "mkfifo", "decide", "snapshot"} - {"remake"}
OPERATIONS |= {
    *_ACL_CHANGES.values(),
    "churn",
    "tighten",
    "mount",
    "jam",
    "boot",
    "wipe",
    "exclude",
    "ignore",
    "ignore_file",
    "undo",
    "revert",
    OUTAGE,
    BUSY_LOGS,
}
"""All that a scenario may have."""
_MODES = (0o700, 0o700, 0o755, 0o755, 0o750)
_GROUP_MODES = (0o750, 0o750, 0o750, 0o755, 0o700)
_OWNERS = (0, 1001, 1002)
_USERS = (1001, 1002, 1003)
_GAPS_MS = (0, 0, 1, 5, 20, 45, 52, 55, 60, 100, 130, 300, 300, 1000, 2500)
"""Most are near the time in which a change is scanned and sent."""
_OUTAGES_MS = (1, 1, 50, 300, 300, 1000, 2500, 2500, 4000, 4000, 4000, 6000, 12_000, 22_000)
_OF_HISTORY = ("unpack", "snapshot", "reinstall", "clone")
"""These need the marker or the kept versions, which a wipe destroys."""
_PACES = (70, 150, 400)
_MAX_OPERATIONS = 30
_PERMISSIONS = 0.15
"""The share of scenarios that are mostly about owners and modes: a disclosure takes several such changes."""
_ACLS = 0.35
"""The share of scenarios in which `setfacl` takes the place of many changes of owners and modes."""
_ACL_OPTIONS = (
    *("-m u:{0}:rX", "-m u:{0}:rX,d:u:{0}:rX") * 2,
    *("-m g:{0}:rX", "-m u:{0}:rwX", "-m u:{0}:-", "-m d:u:{0}:rX", "-x u:{0}", "-x u:{0},d:u:{0}", "-b", "-k"),
)
_SITES = 0.15
"""The share of scenarios with an episode of `_on_a_site`."""
_RACES = 0.3
"""The share of scenarios in which changes race with scans and commits. A random gap seldom hits one."""
_ODDITIES = 0.05
"""The share of scenarios with unusual names, sizes or times."""
_FIFOS = 0.06
"""The share of scenarios in which users make FIFOs in place of most files."""
_HASHING = 0.06
"""The share of scenarios in which most files are large enough to be hashed in the background."""
_SERVERS = 0.15
"""The share of scenarios with an episode of `_on_a_server`."""
_TRANSFERS = 0.005
"""The share of scenarios in which a small write meets a transfer that lasts far longer than the write may take."""
_EXCLUDES = ("/d/", "s/", "/d/s/", "f", "/d/f /a", "/e/ g", "/* !/d/", "/d/* !/d/g")
_PARENT_RENAMES = (
    *((),) * 3,
    (("d", "r"),),
    (("d", "e/r"),),
    (("d", "r"), ("r", "d")),
    (("d", "r"), ("r", "q")),
    (("d/s", "d/r"), ("d", "q")),
)
"""What partial hosts rename in a scenario. A random rename is seldom one of a directory above excluded paths."""
_IGNORES = ("/d/", "s/", "/d/s/", "f", "f", "/d/f /a", "/e/ g", "a b", "/d/* !/d/g", "f/ a/", "*-*", "* !*/ !f")
_UDP = 0.12
"""The share of scenarios over UDP, of those that have neither an old release nor a standby interface."""
_BESIDE_0_3_0 = 0.1
"""The share of scenarios with agents of 0.3.0, of those that have none of 0.2.0."""


def make(seed: int) -> Scenario:
    scenario = _over_ethernet(seed)
    is_udp = Random(f"udp {seed}").random() < _UDP and not (scenario.released or scenario.standby)
    scenario = make_udp(seed) if is_udp else scenario
    has_0_3_0 = Random(f"0.3.0 {seed}").random() < _BESIDE_0_3_0 and not scenario.released
    return with_old_agents(scenario, Release.V0_3_0) if has_0_3_0 else scenario


def with_old_agents(scenario: Scenario, release: Release) -> Scenario:
    """Let some hosts begin with an old release, but not all."""
    rng = Random(f"old agents {scenario.seed}")
    released = rng.sample(range(scenario.hosts), min(rng.choice((1, 1, 2)), scenario.hosts - 1))
    if release is Release.V0_2_0:  # it has neither
        scenario = replace(scenario, udp="", standby=False)
    return replace(scenario, released=tuple(sorted(released)), release=release)


def make_udp(seed: int) -> Scenario:
    """A scenario over UDP. Most get a third host, since two use neither the multicast group nor a bulk chain."""
    scenario, rng = _over_ethernet(seed), Random(f"network {seed}")
    hosts = max(scenario.hosts, rng.choice((2, 3, 3, 3, 3, 4)))
    scenario = replace(scenario, hosts=hosts, released=(), standby=False, udp="multicast")
    if rng.random() < 0.4:
        return scenario
    operations = _with_large_files(list(scenario.operations), rng) if rng.random() < 0.6 else scenario.operations
    return replace(scenario, operations=tuple(operations), udp="unicast")


def make_partial(seed: int) -> Scenario:
    """A scenario in which some hosts exclude paths, and change their patterns. Host 0 has the whole tree."""
    scenario, rng = _over_ethernet(seed), Random(f"parts {seed}")
    hosts = max(scenario.hosts, rng.choice((2, 3, 3, 4)))
    excludes = [rng.choice(_EXCLUDES), *(rng.choice(("", rng.choice(_EXCLUDES))) for _ in range(hosts - 2))]
    rng.shuffle(excludes)
    # The judges of flush and of a server's episodes assume that all hosts have all files.
    kinds = {*CHANGES, *_ACL_CHANGES.values(), *COMMANDS, *FAULTS, "unpack", "snapshot"} - {"flush"}
    operations = [op for op in scenario.operations if op.do in kinds]
    for _ in range(rng.choice((0, 0, 1, 2))):
        patterns = rng.choice(("", rng.choice(_EXCLUDES)))
        times = {"ms": rng.choice(_OUTAGES_MS), "after_ms": rng.choice(_GAPS_MS)}
        change = Operation("exclude", rng.randrange(1, hosts), other=patterns, n=rng.randrange(2), **times)
        operations.insert(rng.randint(0, len(operations)), change)
    at, partial_hosts = 0, [number for number, patterns in enumerate(excludes, 1) if patterns]
    for old, new in rng.choice(_PARENT_RENAMES):
        at = rng.randint(at, (at + len(operations)) // 2)
        operations.insert(at, Operation("rename", rng.choice(partial_hosts), old, new, after_ms=rng.choice(_GAPS_MS)))
        at += 1
    return replace(scenario, hosts=hosts, released=(), operations=tuple(operations), excludes=("", *excludes))


def make_ignoring(seed: int) -> Scenario:
    """A scenario in which ignore rules differ between hosts, and are added and removed.

    A host with 0.2.0 has none, since its own faults would show.
    """
    scenario, rng = _over_ethernet(seed), Random(f"ignores {seed}")
    hosts = max(scenario.hosts, rng.choice((2, 3, 3, 4)))
    kinds = {*CHANGES, *_ACL_CHANGES.values(), *COMMANDS, *FAULTS, "unpack", "snapshot", "decide"}
    operations = [op for op in scenario.operations if op.do in kinds]
    used = [op for op in (*scenario.initial, *operations) if op.path in FILES]
    choices = ["", *rng.sample(_IGNORES, 2), *(f"/{op.path}" for op in rng.sample(used, min(len(used), 2)))]
    for _ in range(rng.randint(1, 4)):
        op = Operation("ignore", rng.randrange(hosts), other=rng.choice(choices), after_ms=rng.choice(_GAPS_MS))
        if (way := rng.random()) < 0.3 and not scenario.released:
            episode = [replace(op, do="ignore_file", path=rng.choice(("", "", "d")))]
        elif way < 0.5:
            episode = [
                replace(op, host=host, after_ms=rng.choice(_GAPS_MS)) for host in rng.sample(range(hosts), hosts)
            ]
        else:
            episode = [replace(op, n=rng.choice((0, 0, 0, 1, 2)), ms=rng.choice(_OUTAGES_MS[:7]))]
        for _ in range(rng.randint(0, 2) * bool(used)):
            do, after_ms = rng.choice(("write", "write", "remove", "remove", "flush")), rng.choice(_GAPS_MS[-6:])
            path = rng.choice(used).path
            path = rng.choice((path, *ancestors(path)[1:])) if do == "remove" else path
            episode.append(Operation(do, rng.randrange(hosts), path, after_ms=after_ms))
        at = rng.randint(0, len(operations))
        operations[at:at] = episode
    ignores = ("" if host in scenario.released else rng.choice(("", rng.choice(choices))) for host in range(hosts))
    return replace(scenario, hosts=hosts, operations=tuple(operations), ignores=tuple(ignores), standby=False)


def make_undo(seed: int) -> Scenario:
    """A scenario with point-in-time restores, each to a moment between two earlier operations.

    Half of them also undo a deployment: some changes under a lock.
    """
    scenario, rng = _over_ethernet(seed), Random(f"undo {seed}")
    operations = list(scenario.operations)
    for _ in range(rng.randint(1, 3)):
        at, after_ms = rng.randint(1, len(operations)), rng.choice(_GAPS_MS[-6:])
        ago = after_ms + sum(op.after_ms for op in operations[rng.randrange(at) + 1 : at]) + 1
        host, path = rng.randrange(scenario.hosts), rng.choice(("", "", "", *DIRECTORIES))
        operations.insert(at, Operation("undo", host, path, ms=ago, after_ms=after_ms))
    if rng.random() < 0.5:
        host, chooser = rng.randrange(scenario.hosts), _Chooser(rng, scenario.hosts)
        changes = [op for _ in range(rng.randint(1, 4)) for op in chooser.change(host)]
        changes = [replace(op, after_ms=rng.choice((200, 200, 300, 2500))) for op in changes]
        lock = Operation("lock", host, ms=sum(op.after_ms for op in changes) + 300, after_ms=1000)
        at = rng.randint(0, len(operations))
        later = rng.choice((at, rng.randint(at, len(operations))))
        revert = Operation("revert", rng.randrange(scenario.hosts), n=rng.random() < 0.3, after_ms=1500)
        operations[at:later] = [lock, *changes, *operations[at:later], replace(revert, n=int(revert.n))]
    return replace(scenario, released=(), operations=tuple(operations))


def make_units(seed: int) -> Scenario:
    """A scenario with one command over a whole directory, which mostly meets a crash or another change."""
    scenario, rng = _over_ethernet(seed), Random(f"units {seed}")
    host, other = rng.sample(range(scenario.hosts), 2)
    op = Operation("", host, "d", ms=rng.choice((0, 0, 0, 2)), after_ms=rng.choice(_GAPS_MS[-3:]))
    initial = [Operation("write", path=path) for path in ("d/f", "d/s/h", "e/f")]
    initial += [Operation("unpack", path="d/s", n=rng.randint(2, 6)), Operation("symlink", path="d/k", other="f")]
    new = rng.choice(("r", "r", "e/r"))
    move = replace(op, do="rename", other=new)
    fill = [replace(op, do="unpack", path=f"{new}/s", n=rng.randint(2, 6)), Operation("write", host, f"{new}/f")]
    fill += [Operation("symlink", host, rng.choice((f"{new}/k", "l")), "f")] * rng.randrange(2)
    back = replace(move, path=new, other=rng.choice(("d", "q")), after_ms=rng.choice(_GAPS_MS))
    rights = replace(op, do="chown_all", n=rng.choice(_USERS)), replace(op, do="chmod_all", n=rng.choice(_MODES))
    episode = rng.choice(([move], [move], [move, back], fill, fill, [rng.choice(rights)], [replace(op, do="remove")]))
    race = Operation("", rng.choice((host, other, other)), after_ms=30, after_jobs=rng.randint(1, 8))
    path = rng.choice(("d/f", "d/s/h", "d/s/new", f"{new}/f", f"{new}/s/h"))
    kill = replace(race, do="kill", ms=rng.choice(_OUTAGES_MS[:7]))
    change = replace(race, do=rng.choice(("write", "write", "remove", "chmod")), path=path)
    change = replace(change, n=0o600) if change.do == "chmod" else change
    episode = [*episode, *rng.choice(([kill], [kill], [change], [change], []))]
    # Without other faults, more is promised. The judge of a standby interface assumes that no changes are concurrent.
    if rng.random() < 0.5 or scenario.standby:
        scenario = Scenario(seed, scenario.hosts, aside=scenario.aside, loss=scenario.loss)
    at = rng.choice((0, rng.randint(0, len(scenario.operations))))
    operations = (*scenario.operations[:at], *episode, *scenario.operations[at:])
    staging_ms = rng.choice((0, 1, 1, 30))
    scenario = replace(scenario, staging_ms=staging_ms, batch_entries=rng.choice((0, 2, 3)))
    return replace(scenario, initial=(*initial, *scenario.initial), operations=operations)


def _over_ethernet(seed: int) -> Scenario:
    rng = Random(seed)
    hosts = rng.choice((2, 2, 2, 3))
    chooser = _Chooser(rng, hosts)
    initial, operations = chooser.initial(), list[Operation]()
    least = rng.randint(2, 8)
    while len(operations) < least:
        operations += chooser.next()
    if chooser.bulk and rng.random() < 0.3:  # the deletion guard counts entries that are older than a minute
        operations[0] = replace(operations[0], after_ms=61_000)
    if (races := Random(f"races {seed}")).random() < _RACES:
        operations = list(_with_races(operations, hosts, races))
    if (oddities := Random(f"oddities {seed}")).random() < _ODDITIES:
        odd = Operation("odd", oddities.randrange(hosts), oddities.choice(DIRECTORIES), n=oddities.randrange(1, 64))
        operations.insert(oddities.randrange(len(operations)), odd)
    operations = [replace(op, n=oddities.randrange(3) * seed) if op.do == "replay" else op for op in operations]
    if (fifos := Random(f"fifos {seed}")).random() < _FIFOS:
        initial, operations = _with_fifos(initial, fifos), _with_fifos(operations, fifos)
    hashing = Random(f"hashing {seed}")
    if hashing_ms := hashing.choice((5, 100, 3000)) * (hashing.random() < _HASHING):
        operations = _with_large_files(operations, hashing)
    scenario = Scenario(
        seed,
        hosts,
        tuple(initial),
        tuple(operations),
        released=(rng.randrange(hosts),) if rng.random() < 0.08 else (),
        aside=rng.random() < 0.4,
        loss=rng.choice((0, 0, 0, 0, 0.02, 0.1)),
        jitter_us=rng.choice((0, 0, 0, 2000)),
        rate_mbit=rng.choice((0, 0, 10, 100)),
        slow_jobs=rng.choice((0, 0, 0.05, 0.3)),
        approve=rng.random() < 0.5,
        mtu=rng.choice((1500, 9000)),
        hashing_ms=hashing_ms,
        staging_ms=Random(f"staging {seed}").choice((0, 0, 0, 0, 1, 30)),
    )
    if (sites := Random(f"sites {seed}")).random() < _SITES:
        scenario = _on_a_site(scenario, sites)
    if (lists := Random(f"acls {seed}")).random() < _ACLS:
        initial, operations = _with_acls(scenario.initial, lists), _with_acls(scenario.operations, lists)
        scenario = replace(scenario, initial=tuple(initial), operations=tuple(operations))
    if (servers := Random(f"servers {seed}")).random() < _SERVERS:
        scenario = _on_a_server(scenario, servers)
    transfers = Random(f"transfers {seed}")
    scenario = _with_transfer(scenario, transfers) if transfers.random() < _TRANSFERS else with_name_outage(scenario)
    return with_busy_tree(scenario)


def _on_a_server(scenario: Scenario, rng: Random) -> Scenario:
    """Insert one episode of what happens on real servers. That of a standby interface replaces the scenario."""
    host, other = rng.sample(range(scenario.hosts), 2)
    files = [op.path for op in scenario.initial if op.do == "write"] or ["a"]
    gap = partial(rng.choice, _GAPS_MS)
    initial: tuple[Operation, ...] = ()
    match rng.choice(("busy", "duel", "tight", "mount", "mount", "jam", "standby", "boot", "wipe")):
        case "busy":
            scenario = replace(scenario, versions_kib=rng.choice((30, 60, 100)))
            churn = Operation("churn", host, "busy", n=rng.randint(6, 12), ms=150, after_ms=gap())
            episode = [Operation("remove", host, rng.choice(files)), churn]
        case "duel":
            scenario = replace(scenario, max_conflicts=rng.randint(1, 3))
            churn = Operation("churn", host, rng.choice(("duel", "d/duel")), n=rng.randint(4, 9), ms=rng.choice(_PACES))
            episode = [churn, replace(churn, host=other, after_ms=rng.choice((0, 1, 5)))]
        case "tight":
            initial = (Operation("write", path="config"),)
            episode = [
                Operation("tighten", host, n=rng.choice((150_000, 500_000)), ms=rng.choice((1000, 4000, 22_000)))
            ]
            pauses = rng.choice(((0,), (0, 60)))  # without any, the files share a batch, and must not count singly
            episode += [
                Operation("write", other, f"large{n}", n=120_000, after_ms=rng.choice(pauses)) for n in range(6)
            ]
            episode += [Operation(rng.choice(("write", "remove")), other, "config", after_ms=gap())]
        case "jam":
            episode = [Operation("jam", host, n=rng.randrange(2), ms=rng.choice(_OUTAGES_MS[3:]), after_frames=3)]
            episode += [Operation("write", host, rng.choice(files), n=rng.choice((0, 1_200_000)))]
        case "standby":
            large = Operation("write", rng.choice((host, other)), "large", n=1_500_000, after_ms=rng.choice((0, 8000)))
            jam = Operation("jam", host, n=rng.randrange(2), ms=16_000, after_ms=rng.choice((0, 60, 300, 1000)))
            small = Operation("write", host, "small", after_ms=gap())
            return Scenario(scenario.seed, scenario.hosts, (), (large, jam, small), rate_mbit=10, standby=True)
        case "boot":
            episode = [Operation("boot", host, n=rng.randint(1, 3), ms=rng.choice(_OUTAGES_MS[3:]), after_ms=gap())]
        case "wipe" if not any(op.do in _OF_HISTORY for op in (*scenario.initial, *scenario.operations)):
            scenario, edit = replace(scenario, aside=True), Operation("write", host, rng.choice(files))
            episode = [edit, replace(edit, host=other), Operation("wipe", host, after_ms=gap())]
        case _:
            mount = Operation("mount", host, rng.choice(files), n=rng.randrange(2), ms=rng.choice((300, 2500, 7000)))
            episode = [mount, Operation(rng.choice(("write", "save", "remove")), other, mount.path, after_ms=gap())]
    at = rng.randrange(len(scenario.operations) + 1)
    operations = (*scenario.operations[:at], *episode, *scenario.operations[at:])
    return replace(scenario, initial=scenario.initial + initial, operations=operations)


def _on_a_site(scenario: Scenario, rng: Random) -> Scenario:
    """Give the tree a group, and insert a recursive change of its rights, while other hosts work in it."""
    top, host = rng.choice(("", "d", "d")), rng.randrange(scenario.hosts)
    initial = [Operation("write", path=path) for path in ("d/f", "d/s/h", "d/log")]
    initial += [Operation("chown_all", path=top, other="group", n=_USERS[0])]
    initial += [Operation("chmod_all", path=top, n=rng.choice(_GROUP_MODES))]

    def change(host: int) -> Operation:
        op = Operation("", host, top, ms=rng.choice((0, 0, 2, 30)), after_ms=rng.choice(_GAPS_MS[:-2]))
        chown = replace(op, do="chown_all", n=rng.choice(_USERS), other=rng.choice(("", "group")))
        setfacl = replace(op, do="setfacl_all", other=_acl_option(rng))
        return rng.choice((replace(op, do="chmod_all", n=rng.choice(_MODES)), chown, setfacl))

    other = (host + rng.randrange(1, scenario.hosts)) % scenario.hosts
    log = Operation("log", other, "d/log", n=rng.randint(3, 8), ms=rng.choice((20, 100, 700)))
    edit = Operation(rng.choice(("append", "save", "remove")), other, "d/f")
    episode = [rng.choice((log, log, edit, change(other))), change(host)]
    if rng.random() < 0.3:  # a host joins with a file of its own, in a directory that the cluster may have opened
        own, mode = rng.choice(("d/own", "d/s/own")), rng.choice(("750", "750", "700"))
        joiner = Operation(
            "reinstall", max(other, 1), own, mode, rng.randrange(2), ms=300, after_ms=rng.choice(_GAPS_MS)
        )
        episode = [rng.choice((change(0), Operation("chmod_all", path=top, n=0o755))), joiner]
    if rng.random() < 0.3:  # without other faults, more is promised
        return Scenario(scenario.seed, scenario.hosts, tuple(initial), tuple(episode), aside=scenario.aside)
    at = rng.choice((0, rng.randrange(len(scenario.operations) + 1)))
    operations = (*scenario.operations[:at], *episode, *scenario.operations[at:])
    return replace(scenario, initial=(*scenario.initial, *initial), operations=operations)


def _with_acls(operations: Iterable[Operation], rng: Random) -> list[Operation]:
    return [
        replace(op, do=_ACL_CHANGES[op.do], other=_acl_option(rng), n=0)
        if op.do in _ACL_CHANGES and rng.random() < 0.5
        else op
        for op in operations
    ]


def _acl_option(rng: Random) -> str:
    return rng.choice(_ACL_OPTIONS).format(rng.choice(_USERS[:2]))


def _with_large_files(operations: list[Operation], rng: Random) -> list[Operation]:
    writes = ("write", "save", "append", "deploy")
    return [replace(op, n=max(op.n, 120_000)) if op.do in writes and rng.random() < 0.7 else op for op in operations]


def _with_transfer(scenario: Scenario, rng: Random) -> Scenario:
    """Two writes on a slow and faultless segment, on which the large one takes over 3 s."""
    large = Operation("write", rng.randrange(scenario.hosts), "large", n=4_000_000)
    host = rng.choice((large.host, large.host, rng.randrange(scenario.hosts)))
    small = Operation("write", host, rng.choice(FILES), after_ms=rng.choice(_GAPS_MS[:-1]))
    return Scenario(scenario.seed, scenario.hosts, scenario.initial, (large, small), rate_mbit=10, mtu=9000)


def _with_races(operations: list[Operation], hosts: int, rng: Random) -> Iterator[Operation]:
    """Let some changes follow a similar one, just when their host scans or commits that."""
    for op in operations:
        if op.do not in CHANGES or rng.random() > (0.9 if op.do in ("deploy", "save") else 0.2):
            yield op
            continue
        path = rng.choice([one for one in FILES if one != op.other]) if op.path in FILES else op.path
        yield replace(op, host=rng.choice((op.host, op.host, rng.randrange(hosts))), path=path, ms=0)
        yield replace(op, after_ms=30, after_jobs=rng.choice((1, 1, 1, 2, 3, 4)), ms=0)


def _with_fifos(operations: list[Operation], rng: Random) -> list[Operation]:
    writes = ("write", "save", "append", "log")
    return [replace(op, do="mkfifo", n=0) if op.do in writes and rng.random() < 0.7 else op for op in operations]


def mutate(scenario: Scenario, seed: int) -> Scenario:
    """Insert, remove, move or delay a few operations."""
    rng = Random(seed)
    chooser = _Chooser(rng, scenario.hosts, scenario)
    operations = list(scenario.operations) or chooser.next()
    has_acls = any(op.do in _ACL_CHANGES.values() for op in (*scenario.initial, *operations))
    for _ in range(rng.randint(1, 3)):
        at, choice = rng.randrange(len(operations)), rng.random()
        if choice < 0.45 and len(operations) < _MAX_OPERATIONS:
            operations[at + 1 : at + 1] = _with_acls(chooser.next(), rng) if has_acls else chooser.next()
        elif choice < 0.6 and len(operations) > 1:
            del operations[at]
        elif choice < 0.75:
            operations[at] = replace(operations[at], host=rng.randrange(scenario.hosts))
        else:
            operations[at] = replace(operations[at], after_ms=rng.choice(_GAPS_MS))
    return replace(scenario, seed=seed, operations=tuple(operations))


def _subset(rng: Random, weights: dict[str, int], count: int) -> list[str]:
    return rng.choices(list(weights), list(weights.values()), k=count)


class _Chooser:
    """Chooses operations from one subset. ``like``: a scenario whose paths it uses."""

    def __init__(self, rng: Random, hosts: int, like: Scenario | None = None) -> None:
        self._rng, self._hosts = rng, hosts
        self.bulk = rng.random() < 0.06 if like is None else any(op.do == "unpack" for op in like.initial)
        """Whether the tree has enough files for a mass deletion."""
        used = sorted({op.path for op in (*like.initial, *like.operations)} & set(FILES)) if like else []
        self._files = used or rng.sample(FILES, rng.randint(1, 4))
        above = [one for one in DIRECTORIES if any(file.startswith(f"{one}/") for file in self._files)]
        self._directories = above or ["d"]
        self._focus = self._files[0], self._directories[0]
        self._unused = _subset(rng, COMMANDS | FAULTS, rng.choice((0, 1, 1, 2, 2, 3)))
        """Commands and faults of the subset that have yet to occur."""
        self._kinds = _subset(rng, CHANGES, rng.randint(2, 4)) + self._unused
        self._permissions = rng.random() < _PERMISSIONS
        self._by_group = self._permissions and rng.random() < 0.3
        """Whether groups change without their owners, and so decide who has access."""
        self._modes = _GROUP_MODES if self._by_group else _MODES
        if self._permissions:
            self._kinds += ["hand_over", "hand_over", "chmod", "chown", "log", "remove"]
        if self.bulk:
            self._directories += ["d", "d"]
            self._kinds += ["remove", "remake", "rsync", "rename", "swap", "unpack", "decide", "status"]

    def initial(self) -> list[Operation]:
        rng = self._rng
        made = [Operation("mkdir", path=path, n=rng.choice(self._modes)) for path in sorted(set(self._directories))]
        made += [Operation("write", path=path) for path in self._files if rng.random() < 0.75]
        if self._permissions:
            made += [self._with_arguments(Operation(do)) for do in ("chmod", "chown") * 2]
        if self._permissions and rng.random() < 0.5:  # below a user's directory, a new owner may be refused
            paths = sorted({above for op in made for above in (op.path, *ancestors(op.path)) if above})
            made += [Operation("chown", path=path, n=rng.choice(_USERS)) for path in paths if rng.random() < 0.7]
        return made + [Operation("unpack", path="d", n=rng.randint(18, 30))] * self.bulk

    def next(self) -> list[Operation]:
        """One operation, often with those that give it something to do."""
        do = self._unused.pop() if self._unused and self._rng.random() < 0.6 else self._rng.choice(self._kinds)
        return self._episode(do, self._rng.randrange(do in ("reinstall", "clone"), self._hosts))

    def _episode(self, do: str, host: int) -> list[Operation]:
        rng = self._rng
        op = self._with_arguments(Operation(do, host, after_ms=rng.choice(_GAPS_MS)))
        other = (host + rng.randrange(1, self._hosts)) % self._hosts
        twin = replace(op, host=other, after_ms=rng.choice(_GAPS_MS))
        match do:
            case "remake":
                made = replace(twin, do="mkdir", host=rng.choice((host, other)), n=rng.choice(self._modes))
                return [replace(op, do="remove"), made]
            case "hand_over":  # a directory gets other users, and its host relies on that while another works in it
                handed = self._with_arguments(replace(op, do=rng.choice(("chown", "chown", "chmod"))))
                then = self._episode(rng.choice(("chmod", "chmod", "chown", "write", "rename")), host)
                return [
                    *self._episode(rng.choice(("log", "write")), other),
                    replace(handed, path=self._focus[1]),
                    *then,
                ]
            case "swap" | "rsync" | "chown_all" | "write" if rng.random() < 0.25:
                return [op, twin]
            case "restore":
                mistake = self._episode(rng.choice(("remove", "remake", "remake", "write", "rsync")), other)
                return [*mistake, replace(op, path=mistake[0].path, after_ms=rng.choice(_GAPS_MS[-5:]))]
            case "resolve":
                edit = self._with_arguments(replace(op, do="write"))
                return [edit, replace(edit, host=other, after_ms=1), replace(op, after_ms=rng.choice(_GAPS_MS[-5:]))]
            case "lock":
                fault = self._fault(rng.choice(("kill", "restart", "unplug", "cut")), host)
                wait = replace(twin, ms=min(twin.ms, 300), after_ms=twin.after_ms + rng.choice((0, 100, 100)))
                return [op, *fault * (rng.random() < 0.7), wait]
            case "status" | "flush":
                return [*self.change(host), op]
            case "rollback" | "rollback_tree":
                changes = [one for _ in range(rng.randint(1, 3)) for one in self.change(host)]
                lost = [replace(one, after_ms=one.after_ms + 60) for one in changes]
                return [replace(op, do="snapshot", n=0, ms=0), *lost, *self._fault(do, host), *self.change(host)]
            case _ if do in FAULTS:
                return [*self.change(rng.choice((host, host, other))), *self._fault(do, host)]
        return [op]

    def change(self, host: int) -> list[Operation]:
        return self._episode(self._rng.choice([kind for kind in self._kinds if kind in CHANGES] + ["write"] * 3), host)

    def _fault(self, do: str, host: int) -> list[Operation]:
        """A fault while the change before it is under way. The network of a replaced host may come up late."""
        rng = self._rng
        op = self._with_arguments(Operation(do, host, after_ms=rng.choice(_GAPS_MS)))
        if do not in ("reinstall", "clone", "rollback", "replay") and rng.random() < 0.6:
            return [replace(op, after_ms=30, after_frames=rng.choice((1, 1, 2, 3, 4, 5, 8)))]
        if do in ("reinstall", "clone", "rollback") and rng.random() < 0.5:
            cut = Operation("cut", host, ms=op.ms + rng.choice((1000, 4000, 6000, 6000, 8000)), after_ms=op.after_ms)
            return [cut, replace(op, after_ms=0)]
        return [op]

    def _with_arguments(self, op: Operation) -> Operation:
        rng = self._rng
        if rng.random() < 0.5:  # else it is about the same paths as the last one
            self._focus = rng.choice(self._files), rng.choice(self._directories)
        file, directory = self._focus
        either, pace = rng.choice((file, file, directory)), rng.choice((0, 0, 0, 2, 30, 70))
        size = rng.choices((0, 5000, 200_000, 1_200_000), (60, 6, 3, 1))[0]
        outage = rng.choice(_OUTAGES_MS)
        match op.do:
            case "write" | "save" | "append":
                return replace(op, path=file if rng.random() < 0.95 else directory, n=size, ms=pace)
            case "deploy":
                return replace(op, path=file, other=rng.choice(("l", "l", "d/l")), n=size, ms=pace)
            case "log":
                return replace(op, path=file, n=rng.randint(2, 8), ms=rng.choice((20, 100, 700)))
            case "remove" | "restore" | "why":
                return replace(op, path=either, ms=pace)
            case "remake":
                return replace(op, path=directory)
            case "rename" | "hardlink" | "symlink":
                others = (*self._files, "b") if either == file else (*DIRECTORIES, "x")
                return replace(op, path=either, other=rng.choice([one for one in (*others, "y") if one != either]))
            case "mkdir":
                return replace(op, path=rng.choice((directory, directory, file)), n=rng.choice(self._modes))
            case "chmod" | "chown" | "chmod_all" | "chown_all":
                path = rng.choice(("" if op.do.endswith("_all") else file, directory))
                op = replace(op, path=path, ms=pace if op.do.endswith("_all") else op.ms)
                if op.do.startswith("chmod"):
                    return replace(op, n=rng.choice(self._modes))
                return replace(op, n=rng.choice(_OWNERS), other="group" if self._by_group else "")
            case "swap":
                return replace(op, path=directory, n=rng.randrange(2), ms=pace)
            case "rsync":
                return replace(op, path=directory, n=rng.randrange(512), ms=pace)
            case "unpack":
                return replace(op, path=directory, n=rng.randint(10, 30), ms=pace)
            case "status":
                return replace(op, n=rng.randrange(6), ms=rng.choice((1, 15, 60, 1000)))
            case "flush" | "decide":
                return replace(op, n=rng.randrange(2))
            case "resolve":
                return replace(op, n=rng.randrange(4))
            case "lock":
                return replace(op, path=file, n=rng.choice((0, 300, 300, 100_000)), ms=rng.choice((1, 300, 4000, 4000)))
            case "cut":
                return replace(op, n=rng.choice((0, 0, 0, 1, 2, 3)), ms=outage)
            case "fill":
                return replace(op, n=rng.choice((0, 0, 8192)), other=rng.choice(("", "", "state")), ms=outage)
            case "reinstall":
                return replace(op, path=rng.choice((file, file, "")), n=rng.randrange(2), ms=min(outage, 4000))
            case "rollback" | "rollback_tree" | "clone" | "restart":
                return replace(op, n=rng.randrange(2), ms=rng.choice(_OUTAGES_MS[:7]))
            case "rescan":
                return op
        return replace(op, ms=outage)
