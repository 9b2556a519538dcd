"""The process that guards one run of a hook: it becomes the hook's user, and leaves nothing of the run behind.

It ends the command in time, also if `l2sync hooks` is killed, whose end closes standard input. It belongs to root, so
the hook's user can neither stop nor change it.
"""

from __future__ import annotations

import os
import pwd
import signal
import sys

from l2sync.process.boot_clock import boot_time
from l2sync.process.guard import GRACE_PERIOD, Deadlines, Guard

WAS_ENDED = 124
"""The exit status, as of timeout(1), if the command had to be ended."""


class _HookGuard(Guard):
    """A guard that runs the command as ``user``. ``paths``: the descriptor of its standard input."""

    def __init__(self, user: str, paths: int) -> None:
        super().__init__()
        self._user, self._paths = user, paths

    def prepare_child(self) -> None:
        """Give up all that is root's. Descriptors, but for the first three, are closed with the next program."""
        try:
            user = pwd.getpwnam(self._user)
        except KeyError:
            raise LookupError(f"this host has no user {self._user}") from None
        os.environ.update(HOME=user.pw_dir, SHELL=user.pw_shell, USER=user.pw_name, LOGNAME=user.pw_name)
        os.setsid()
        os.dup2(self._paths, 0)
        os.chdir("/")
        os.umask(0o022)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        if os.geteuid() == 0:
            os.fchown(1, user.pw_uid, -1)  # else it can't open /dev/stdout and /dev/stderr
            # In this order: without root's rights, the groups can't be changed.
            os.setgroups(os.getgrouplist(user.pw_name, user.pw_gid))
            os.setresgid(user.pw_gid, user.pw_gid, user.pw_gid)
            os.setresuid(user.pw_uid, user.pw_uid, user.pw_uid)
        elif user.pw_uid != os.geteuid():
            raise PermissionError(f"only root can run it as {self._user}")


def main(seconds: str, user: str, paths: str, lock: str, *command: str) -> int:
    """Run the command; returns its exit status, or `WAS_ENDED`. ``lock``: a descriptor, which is held as long."""
    for descriptor in (paths, lock):
        os.set_inheritable(int(descriptor), False)
    guard = _HookGuard(user, int(paths))
    end = boot_time() + int(float(seconds) * 1e9)
    status = guard.run(command, Deadlines(end, end + GRACE_PERIOD))
    return WAS_ENDED if status is None or guard.interrupted else status


if __name__ == "__main__":
    # How 0.1.1 starts it, whose service runs on until it is restarted. Else its runs would pass for successes.
    sys.exit(main(*sys.argv[1:]))
