"""`owners = "name"` with real agents, each of which has its own passwd and group files."""

from __future__ import annotations

import json
import os
import struct
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

from tests.rig.agents import Agent, Cluster, wait

BY_NAME = 'owners = "name"\nkeep_versions_days = 1\n'
EARLIER = next((Path(__file__).parent / "released").glob("e8db0998*"))
ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"
_WITH_ACCOUNTS = 'mount --bind "$0/passwd" /etc/passwd && mount --bind "$0/group" /etc/group && exec "$@"'


def add_accounts(agent: Agent, **ids: int) -> None:
    """Add a user and a group for each name. The files are written in place, since they are mounted."""
    with open(agent.place / "passwd", "a") as users, open(agent.place / "group", "a") as groups:
        for name, number in ids.items():
            users.write(f"{name}:x:{number}:{number}::/:/bin/false\n")
            groups.write(f"{name}:x:{number}:\n")


def with_accounts(agent: Agent, *words: str) -> list[str]:
    own = ["unshare", "--mount", "sh", "-c", _WITH_ACCOUNTS, str(agent.place)]
    return [*own, sys.executable, "-m", "l2sync.cli", *words, "--config", str(agent.config)]


def start(agent: Agent) -> None:
    with open(agent.place / "log", "ab") as log:
        command = with_accounts(agent, "run")
        agent.process = agent.host.popen(command, stdout=log, stderr=subprocess.STDOUT, cwd=agent.code)


def configure(agent: Agent, lines: str) -> None:
    agent.config.write_text(agent.config.read_text().replace(BY_NAME, "") + lines)


def acl(uid: int, gid: int) -> bytes:
    entries = ((1, 7, -1), (2, 5, uid), (4, 5, -1), (8, 4, gid), (0x10, 5, -1), (0x20, 0, -1))
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def write(path: Path, text: str, uid: int, gid: int) -> None:
    """Put a file in place with its owner, in one step."""
    new = path.parents[len(path.parts) - path.parts.index("tree") - 1] / "new"
    new.write_text(text)
    os.chown(new, uid, gid)
    new.rename(path)


def owner(path: Path) -> tuple[int, int] | None:
    return (path.lstat().st_uid, path.lstat().st_gid) if os.path.lexists(path) else None


def told(agent: Agent) -> str:
    return json.dumps(agent.status())


def two_hosts(cluster: Callable[[int], Cluster]) -> tuple[Cluster, Agent, Agent]:
    made = cluster(2)
    a, b = made.agents
    add_accounts(a, root=0, ann=1001, cert=105, mail=110)
    add_accounts(b, root=0, ann=2001, cert=110, mail=105)
    return made, a, b


def test_owners_are_matched_by_name(cluster: Callable[[int], Cluster]) -> None:
    made, a, b = two_hosts(cluster)
    add_accounts(a, eve=1002)
    write(a.tree / "key", "one", 1001, 105)
    (a.tree / "shared").mkdir()
    os.setxattr(a.tree / "shared", ACCESS, acl(1001, 105))
    os.setxattr(a.tree / "shared", DEFAULT, acl(105, 110))
    write(a.tree / "of-eve", "", 1002, 0)
    write(a.tree / "nameless", "", 0, 4242)
    for agent in (a, b):
        configure(agent, BY_NAME)
    start(a)
    assert wait(lambda: "group 4242 has no name" in told(a) and a.status()["trees"][0]["state"] != "scanning")
    write(b.tree / "key", "one", 2001, 105)
    preview = b.host.run(with_accounts(b, "join", "--preview", "www"), capture_output=True, text=True)
    assert "owner ann:mail here, ann:cert there" in preview.stdout, preview
    (b.tree / "key").unlink()
    start(b)
    assert wait(lambda: "there is no user 'eve'" in told(b) and owner(b.tree / "shared") is not None)
    assert wait(lambda: (b.tree / "key").exists() and {ACCESS, DEFAULT} <= {*os.listxattr(b.tree / "shared")})
    assert owner(b.tree / "key") == (2001, 110)
    assert [os.getxattr(b.tree / "shared", kind) for kind in (ACCESS, DEFAULT)] == [acl(2001, 110), acl(110, 105)]
    assert owner(b.tree / "of-eve") is owner(b.tree / "nameless") is None

    add_accounts(a, late=4242)
    add_accounts(b, eve=2002, late=4343)
    assert wait(lambda: (owner(b.tree / "of-eve"), owner(b.tree / "nameless")) == ((2002, 0), (0, 4343)))
    made.settle()
    why = b.ask("why", str(b.tree / "key")).stdout
    assert "owner ann:cert" in why and "changed on disk" not in why

    b.end()
    write(a.tree / "key", "of a", 1001, 105)
    write(b.tree / "key", "of b", 2001, 105)
    start(b)
    assert wait(lambda: all(any(agent.tree.glob("key.conflict-*")) for agent in (a, b)))
    made.settle()
    assert (owner(a.tree / "key"), owner(next(b.tree.glob("key.conflict-*")))) == ((1001, 110), (2001, 110))
    assert b.ask("resolve", "--keep", "theirs", str(b.tree / "key")).returncode == 0
    assert wait(lambda: owner(a.tree / "key") == (1001, 105))
    assert a.ask("restore", str(a.tree / "key")).returncode == 0
    assert wait(lambda: owner(b.tree / "key") == (2001, 105) and (b.tree / "key").read_text() == "of b")
    made.settle()
    assert len({agent.status()["trees"][0]["root_digest"] for agent in (a, b)}) == 1


def test_a_tree_is_switched_beside_an_earlier_agent(cluster: Callable[[int], Cluster], place: Path) -> None:
    made, a, b = two_hosts(cluster)
    b.code = place / "earlier"
    with tarfile.open(EARLIER) as archive:
        archive.extractall(b.code)
    write(a.tree / "key", "secret", 0, 105)
    os.link(a.tree / "key", a.tree / "link")
    for agent in (a, b):
        start(agent)
    made.settle()
    assert owner(b.tree / "key") == (0, 105)

    configure(a, BY_NAME)
    assert a.ask("reload").returncode == 0
    assert wait(lambda: "which the agent on web1 is too old for" in told(a))
    write(a.tree / "from-a", "a", 1001, 105)
    write(b.tree / "from-b", "b", 2001, 110)
    assert wait(lambda: "which the agent on web1 is too old for" in told(b))
    checked, flushed = a.ask("status", "--check"), a.ask("flush")
    assert (checked.returncode, flushed.returncode) == (2, 1) and "not synced with web1" in flushed.stderr
    assert not b.status()["in_sync"]
    assert owner(b.tree / "from-a") is owner(a.tree / "from-b") is None

    b.end()
    b.code = None
    configure(b, BY_NAME)
    start(b)
    made.settle()
    assert [owner(b.tree / name) for name in ("key", "from-a")] == [(0, 110), (2001, 110)]
    assert [owner(a.tree / name) for name in ("key", "from-b")] == [(0, 105), (1001, 105)]
    assert (b.tree / "key").samefile(b.tree / "link") and not any(b.tree.glob("*.conflict-*"))
