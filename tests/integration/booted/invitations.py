"""Lets machines, which have neither ssh nor a terminal, run the line that joins a cluster."""

from __future__ import annotations

from shlex import quote

from .machine import Machine


def provide_ssh(host: Machine, inviter: Machine) -> None:
    """Install an `ssh` that prints a banner, and what `l2sync invite` prints on the inviter now."""
    program = host.root / "usr/local/bin/ssh"
    program.write_text(f"#!/bin/sh\ncat <<'EOF'\nAuthorized use only.\n{inviter.do('l2sync invite')}EOF\n")
    program.chmod(0o755)


def on_terminal(line: str, *answers: str) -> str:
    """Wrap a line, so that it has a controlling terminal, on which these answers are typed."""
    typed = quote("".join(f"{answer}\n" for answer in answers))
    return f"printf %s {typed} | NO_COLOR=1 TERM=dumb script -qec {quote(line)} /dev/null"


def without_terminal(line: str) -> str:
    """Wrap a line, so that it has no controlling terminal, even if the tests have one."""
    return f"setsid -w sh -c {quote(line)}"
