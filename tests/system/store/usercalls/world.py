"""A small host: a tree that two users and root have things in, what lies beside it, and what another host changes."""

from __future__ import annotations

import os
import random
import stat
import struct
from collections.abc import Callable
from typing import NamedTuple

from l2sync.modtree.acl import ACCESS_ACL

USER, THIRD = 12345, 23456
"""Who acts between the calls, and who has nothing to do with him."""
HEAD = 23
"""Bytes by which contents are told apart."""
_OLD, _NEW = 1_600_000_000_000_000_000, 1_700_000_000_000_000_000
NO_RIGHTS = b""


def access_list(user: int, rights: int) -> bytes:
    """An access control list that gives a user rights besides what mode 0640 says."""
    rows = [(1, 6, 0xFFFFFFFF), (2, rights, user), (4, 4, 0xFFFFFFFF), (0x10, rights | 4, 0xFFFFFFFF)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *row) for row in [*rows, (0x20, 0, 0xFFFFFFFF)])


class Thing(NamedTuple):
    """What shall stand at a path; content None: a directory."""

    owner: int
    mode: int
    content: bytes | None = None
    target: str = ""
    """Of a symbolic link."""
    link: str = ""
    """Another path whose inode this is."""
    group: int | None = None
    acl: bytes = b""
    mtime: int = _OLD


Host = dict[str, Thing]


def _folder(owner: int, mode: int, group: int | None = None) -> Thing:
    return Thing(owner, mode, group=group)


def _file(host: Host, path: str, owner: int, mode: int, when: str = "old") -> None:
    host[path] = Thing(owner, mode, f"{path[5:]}|{when}".encode(), mtime=_OLD if when == "old" else _NEW)


def before(owner: int = 0) -> Host:
    """The host before anything changes; ``owner``: whose the tree's root is."""
    host = {
        "tree": _folder(owner, 0o755),
        "tree/D": _folder(USER, 0o755),
        "tree/D/folder": _folder(USER, 0o755),
        "tree/D/roots": _folder(0, 0o700),
        "tree/D/vault": _folder(0, 0o700),
        "tree/D/thirds": _folder(THIRD, 0o700),
        "tree/D/empty": _folder(0, 0o755),
        "tree/G": _folder(0, 0o775, USER),
        "tree/G/open": _folder(THIRD, 0o755),
        "tree/G/closed": _folder(THIRD, 0o700),
        "tree/G/shut": _folder(THIRD, 0o700),
        "tree/S": _folder(0, 0o1777),
        "tree/R": _folder(0, 0o755),
        "tree/P": _folder(0, 0o700),
        "away": _folder(0, 0o755),
        "away/private": _folder(0, 0o700),
        "home": _folder(USER, 0o755),
        "home/box": _folder(USER, 0o755),
    }
    for path, user, mode in (
        ("D/mine", USER, 0o755),
        ("D/late", USER, 0o644),
        ("D/tool", 0, 0o755),
        ("D/prog", 0, 0o755),
        ("D/secret", 0, 0o600),
        ("D/gone", 0, 0o600),
        ("D/third", THIRD, 0o600),
        ("D/pair", 0, 0o755),
        ("D/folder/inner", USER, 0o644),
        ("D/roots/key", 0, 0o644),
        ("D/vault/key", 0, 0o644),
        ("D/thirds/key", THIRD, 0o644),
        ("G/tool", 0, 0o755),
        ("G/mine", USER, 0o755),
        ("G/secret", 0, 0o600),
        ("G/third", THIRD, 0o600),
        ("G/open/file", THIRD, 0o644),
        ("G/closed/key", THIRD, 0o644),
        ("G/shut/key", THIRD, 0o644),
        ("S/mine", USER, 0o644),
        ("S/third", THIRD, 0o600),
        ("R/tool", 0, 0o755),
        ("R/mine", USER, 0o644),
        ("P/key", 0, 0o644),
    ):
        _file(host, f"tree/{path}", user, mode)
    for path, user, mode in (("secret", 0, 0o600), ("tool", 0, 0o755), ("private/key", 0, 0o644)):
        _file(host, f"away/{path}", user, mode)
    _file(host, "home/stuff", USER, 0o644)
    host["tree/D/twin"] = Thing(0, 0o755, link="tree/D/pair")
    host["away/backup"] = Thing(0, 0o755, link="tree/G/tool")
    host["away/copy"] = Thing(0, 0o755, link="tree/R/tool")
    host["tree/D/link"] = Thing(USER, 0o777, target="mine")
    return host


# --- what another host has changed ------------------------------------------------------------------------------------


def _give(path: str, **what: object) -> Callable[[Host], None]:
    def change(host: Host) -> None:
        host[path] = host[path]._replace(**what)

    return change


def _new(path: str, owner: int, mode: int) -> Callable[[Host], None]:
    return lambda host: _file(host, path, owner, mode, "new")


def _folder_with(path: str, owner: int, mode: int) -> Callable[[Host], None]:
    def change(host: Host) -> None:
        host[path] = _folder(owner, mode)._replace(mtime=_NEW)
        _file(host, f"{path}/file", owner, 0o644, "new")

    return change


def _remove(path: str) -> Callable[[Host], None]:
    def change(host: Host) -> None:
        for one in [one for one in host if one == path or one.startswith(path + "/")]:
            del host[one]

    return change


def _move(path: str, to: str) -> Callable[[Host], None]:
    def change(host: Host) -> None:
        for one in [one for one in host if one == path or one.startswith(path + "/")]:
            host[to + one[len(path) :]] = host.pop(one)

    return change


def _copy_aside(path: str) -> Callable[[Host], None]:
    """As of two versions one becomes a conflict copy."""

    def change(host: Host) -> None:
        host[f"{path}.conflict"] = host[path]
        _file(host, path, host[path].owner, host[path].mode, "new")

    return change


def _all(*changes: Callable[[Host], None]) -> Callable[[Host], None]:
    def change(host: Host) -> None:
        for one in changes:
            one(host)

    return change


CHANGES: tuple[Callable[[Host], None], ...] = (
    _give("tree/D/mine", mode=0o4755),
    _give("tree/D/mine", mode=0o644),
    _give("tree/D/mine", mode=0o777),
    _give("tree/D/mine", owner=0),
    _give("tree/D/mine", mtime=_NEW),
    _give("tree/D/prog", mode=0o4755),
    _give("tree/D/tool", mode=0o777),
    _give("tree/D/secret", owner=USER),
    _give("tree/D/late", acl=access_list(THIRD, 6), mode=0o660),
    _give("tree/D/twin", mode=0o755),
    _give("tree/G/mine", mode=0o4755),
    _give("tree/G/mine", mode=0o666),
    _give("tree/G/tool", owner=USER),
    _give("tree/G/tool", mode=0o4755),
    _give("tree/R/mine", mode=0o600),
    _give("tree/R/tool", mtime=_NEW),
    _give("tree/R/tool", mode=0o700),
    _give("tree/S/mine", mode=0o666),
    _give("tree/D/folder", mode=0o777),
    _give("tree/D/folder", owner=THIRD),
    _give("tree/D/roots", mode=0o755),
    _all(_give("tree/D/roots", owner=USER), _give("tree/D/roots/key", owner=USER)),
    _give("tree/D/empty", owner=USER, mode=0o777),
    _give("tree/G/open", mode=0o777),
    _give("tree/G/open", owner=USER),
    _give("tree/G/closed", mtime=_NEW),
    _all(_give("tree/G/closed", owner=USER), _give("tree/G/closed/key", owner=USER)),
    _all(_give("tree/D/folder", mode=0o700, owner=0), _new("tree/D/folder/fresh", 0, 0o644)),
    _new("tree/D/roots/fresh", 0, 0o644),
    _new("tree/D/thirds/fresh", THIRD, 0o644),
    _new("tree/G/closed/fresh", THIRD, 0o644),
    _new("tree/D/fresh", 0, 0o600),
    _new("tree/G/fresh", THIRD, 0o600),
    _new("tree/P/fresh", 0, 0o644),
    _new("tree/D/late", 0, 0o600),
    _new("tree/D/secret", 0, 0o600),
    _new("tree/D/prog", 0, 0o4755),
    _folder_with("tree/D/made", THIRD, 0o700),
    _folder_with("tree/G/made", 0, 0o700),
    _folder_with("tree/D/open", USER, 0o755),
    _copy_aside("tree/D/secret"),
    _copy_aside("tree/G/third"),
    _copy_aside("tree/D/mine"),
    _remove("tree/D/gone"),
    _remove("tree/D/thirds"),
    _remove("tree/D/folder"),
    _move("tree/D/gone", "tree/R/gone"),
    _move("tree/G/secret", "tree/D/moved"),
    _move("tree/P/key", "tree/D/roots/moved"),
    _move("tree/D/thirds", "tree/G/thirds"),
    _all(_remove("tree/D/late"), _folder_with("tree/D/late", 0, 0o700)),
    _all(_remove("tree/D/empty"), _new("tree/D/empty", 0, 0o600)),
    lambda host: host.update({"tree/D/third": Thing(0, 0o755, link="tree/D/pair")}),
    lambda host: host.update({"tree/D/linked": Thing(0, 0o755, link="tree/D/pair")}),
    lambda host: host.update({"tree/D/link": Thing(USER, 0o777, target="tool", mtime=_NEW)}),
)


def after(host: Host, variant: int) -> Host:
    """The same host when another one's changes have come: which, by the number of the variant."""
    draw = random.Random(variant)
    changed = dict(host)
    for change in draw.sample(CHANGES, draw.randint(1, 14)):
        tried = dict(changed)
        try:
            change(tried)
        except KeyError:  # another change has removed it
            continue
        changed = tried
    for folder in ("tree/D/roots", "tree/G/closed"):
        if folder in changed and changed[folder].owner == USER:  # it changes hands with all that is in it
            inside = [path for path in changed if path.startswith(f"{folder}/")]
            changed.update((path, changed[path]._replace(owner=USER)) for path in inside)
    whole: Host = {}
    for path, thing in sorted(changed.items()):
        above = whole.get(os.path.dirname(path))
        if "/" not in path or (above is not None and above.content is None and not above.target and not above.link):
            whole[path] = thing
    return {path: thing for path, thing in whole.items() if not thing.link or _is_plain(whole.get(thing.link))}


def _is_plain(thing: Thing | None) -> bool:
    return thing is not None and thing.content is not None


# --- on disk ----------------------------------------------------------------------------------------------------------


def build(host: Host, only: str = "") -> None:
    """Make it in the working directory; ``only``: what is at and below that path."""
    made = [(path, thing) for path, thing in sorted(host.items()) if f"{path}/".startswith(only)]
    for path, thing in made:
        if thing.target:
            os.symlink(thing.target, path)
        elif thing.link:
            continue
        elif thing.content is None:
            if not os.path.isdir(path):
                os.mkdir(path, 0o700)
            continue
        else:
            fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            os.write(fd, thing.content)
            os.close(fd)
        _finish(path, thing)
    for path, thing in made:
        if thing.link:
            os.link(thing.link, path)
    for path, thing in reversed(made):
        if thing.content is None and not thing.target and not thing.link:
            _finish(path, thing)


def _finish(path: str, thing: Thing) -> None:
    group = thing.owner if thing.group is None else thing.group
    os.chown(path, thing.owner, group, follow_symlinks=False)
    if not thing.target:
        os.chmod(path, thing.mode)
        if thing.acl:
            os.setxattr(path, ACCESS_ACL, thing.acl)
    os.utime(path, ns=(thing.mtime, thing.mtime), follow_symlinks=False)


class Seen(NamedTuple):
    """An inode as root finds it."""

    inode: int
    mode: int
    owner: int
    group: int
    mtime: int
    acl: bytes
    head: bytes
    """The first bytes of a file."""

    @property
    def rights(self) -> tuple[object, ...]:
        """Who may do what with it."""
        return self.mode, self.owner, self.group, self.acl

    @property
    def folder(self) -> bool:
        """Whether it is a directory."""
        return stat.S_ISDIR(self.mode)


TOPS = ("tree", "away", "home")


def survey(*places: str) -> dict[str, Seen]:
    """All that is at and below these paths (none: on the host) but the agent's own, by path."""
    found: dict[str, Seen] = {}
    own = _private()
    private = own.inode() if own is not None else 0
    waiting = list(places or TOPS)
    while waiting:
        path = waiting.pop()
        status = os.lstat(path)
        if status.st_ino == private:
            continue
        head = acl = b""
        if stat.S_ISREG(status.st_mode):
            head = _head(path)
        if stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode):
            acl = os.getxattr(path, ACCESS_ACL) if "system.posix_acl_access" in os.listxattr(path) else b""
        times = status.st_mtime_ns
        found[path] = Seen(status.st_ino, status.st_mode, status.st_uid, status.st_gid, times, acl, head)
        if stat.S_ISDIR(status.st_mode):
            waiting += [f"{path}/{one}" for one in os.listdir(path)]
    return found


def _private() -> os.DirEntry[str] | None:
    """The agent's own directory in the tree, whatever a user has renamed it to."""
    for one in os.scandir("tree"):
        if one.is_dir(follow_symlinks=False) and one.stat().st_uid == 0 and os.path.exists(f"{one.path}/id"):
            return one
    return None


def put_away() -> set[bytes]:
    """The first bytes of all files that the agent keeps, as versions or set aside."""
    private = _private()
    kept = [f"{private.path}/{one}" for one in ("versions", "aside")] if private is not None else []
    return {seen.head for seen in survey(*[one for one in kept if os.path.isdir(one)] or ["home"]).values()}


def _head(path: str) -> bytes:
    fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW)
    try:
        return os.read(fd, HEAD)
    finally:
        os.close(fd)


def readable() -> set[bytes]:
    """The first bytes of all files on the host that the user can read, as the kernel judges."""
    found: set[bytes] = set()
    os.setegid(USER)
    os.seteuid(USER)
    try:
        waiting = list(TOPS)
        while waiting:
            path = waiting.pop()
            try:
                if not os.path.islink(path) and os.path.isdir(path):
                    waiting += [f"{path}/{one}" for one in os.listdir(path)]
                elif os.path.isfile(path):
                    found.add(_head(path))
            except OSError:
                continue
    finally:
        os.seteuid(0)
        os.setegid(0)
    return found
