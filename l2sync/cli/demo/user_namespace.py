"""The user, mount and network namespace in which an unprivileged user can build a lab (user_namespaces(7))."""

from __future__ import annotations

import contextlib
import ctypes
import os
from pathlib import Path

from l2sync.cli.base.exit_codes import Code, Failure

_CLONE_NEWNS, _CLONE_NEWUSER, _CLONE_NEWNET = 0x00020000, 0x10000000, 0x40000000
_MS_BIND, _MS_REC = 0x1000, 0x4000
_CAP_NET_ADMIN, _CAP_SYS_ADMIN = 12, 21
_SYSCTLS = {
    "kernel.apparmor_restrict_unprivileged_userns": ("1", "0"),  # Ubuntu, since 24.04
    "kernel.unprivileged_userns_clone": ("0", "1"),  # Debian's patch
    "user.max_user_namespaces": ("0", "10000"),
}
"""The settings that forbid user namespaces, each with the value that does and one that does not."""


def is_privileged() -> bool:
    """Whether this process can build a lab as it is. Root in a container often can't."""
    fields = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    needed = 1 << _CAP_NET_ADMIN | 1 << _CAP_SYS_ADMIN
    return os.geteuid() == 0 and int(fields["CapEff"], 16) & needed == needed and os.access("/run", os.W_OK)


def enter_user_namespace() -> None:
    """Become root of new namespaces, with a private /run. The process must have one thread. Raises Failure."""
    user, group = os.geteuid(), os.getegid()
    remedy = _remedy(user)  # now, because the new namespace has limits of its own
    try:
        # os.unshare came with Python 3.12 only.
        _call("unshare", _CLONE_NEWUSER | _CLONE_NEWNS | _CLONE_NEWNET)
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"0 {user} 1")
        Path("/proc/self/gid_map").write_text(f"0 {group} 1")
        _mount_private_run()
    except OSError as error:
        reason = f"the demo needs root's rights or a user namespace, and cannot create one ({error.strerror})"
        raise Failure([reason, *remedy], Code.CONFIG) from None


def _mount_private_run() -> None:
    """Make /run writable, where `ip` keeps the names of namespaces. The tree or programs may be in its directories."""
    shared = os.open("/run", os.O_RDONLY | os.O_DIRECTORY)
    try:
        _call("mount", b"tmpfs", b"/run", b"tmpfs", ctypes.c_ulong(0), b"mode=755")
        for name in os.listdir(shared):
            source = f"/proc/self/fd/{shared}/{name}"
            if name != "netns" and not name.startswith("l2sync") and os.path.isdir(source):
                target = Path("/run", name)
                target.mkdir()
                with contextlib.suppress(OSError):
                    _call("mount", os.fsencode(source), bytes(target), None, ctypes.c_ulong(_MS_BIND | _MS_REC), None)
    finally:
        os.close(shared)


def _call(function: str, *arguments: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def _remedy(user: int) -> list[str]:
    """What probably forbids user namespaces here, and what to do."""
    lines = ["Run the demo with sudo."] if user else []
    for name, (forbids, allows) in _SYSCTLS.items():
        with contextlib.suppress(OSError):
            if Path("/proc/sys", *name.split(".")).read_text().strip() == forbids:
                lines += [f"{name} = {forbids} forbids user namespaces. To allow them to all, until a reboot:"]
                lines += [f"    sudo sysctl {name}={allows}"]
    # Always named: a container shows its host's settings, and not every one can be recognized.
    return [*lines, "Containers such as Docker's forbid both: start one with --privileged, or use the host."]
