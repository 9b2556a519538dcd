"""Runs docs/getting-started.md on two booted hosts, and compares the output with the page's."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from .conftest import Hosts
from .invitations import on_terminal, provide_ssh
from .machine import INTERFACE, Machine
from .pages import ROOT

pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.booted]
POLLED = ("l2sync why", "journalctl")
"""Read-only commands whose output depends on work that is still under way."""
VARIABLE = r"\d{4}-\d\d-\d\d|\d\d:\d\d(:\d\d)?|\d{8}-\d{6}-[0-9a-f]{8}|[\d.]+ ms|\d+\.\d+\.\d+[\w+.]*|(?<=ALONE).*"
"""Dates, times, names of conflict copies, round trips, versions, and what other tests' hosts make of being alone."""


def steps() -> Iterator[tuple[str, str, str]]:
    """Host, command and shown output, in the page's order. A TOML block is appended to web1's configuration."""
    page = (ROOT / "docs/getting-started.md").read_text()
    for language, block in re.findall(r"^```(\w+)\n(.*?)^```$", page, re.MULTILINE | re.DOTALL):
        if language == "toml":
            yield "web1", f"cat >>/etc/l2sync/l2sync.toml <<'EOF'\n{block}EOF", ""
        else:
            assert language == "console" and block.startswith("web")
            yield from re.findall(r"^(web\d)# (.*)\n((?:(?!web\d# ).*\n)*)", block, re.MULTILINE)


def stable_lines(output: str) -> set[str]:
    text = re.sub(VARIABLE, "*", output.replace(INTERFACE, "eth0"))
    return {" ".join(line.split()) for line in text.splitlines()} - {"", "…"}


def check(host: Machine, command: str, shown: str) -> None:
    if command.startswith(POLLED):
        host.poll(command, lambda done: done.returncode == 0 and stable_lines(shown) <= stable_lines(done.stdout))
        return
    if "[y/N] y" in shown:
        output = host.do(on_terminal(command, "y")).replace("[y/N] ", "[y/N] y\n")
    else:
        output = host.do(command)
    assert stable_lines(shown) <= stable_lines(output), f"{command}\n{output}"


def test_each_command_prints_what_the_page_shows(hosts: Hosts) -> None:
    machines = {name: hosts.add(f"start-{name}") for name in ("web1", "web2")}
    for name, machine in machines.items():
        machine.do(f"hostname {name}")
    for name, command, shown in steps():
        if command.startswith("ssh "):
            machines["web1"].until("l2sync log www", "index.html")  # a reader is slower than this scan
            provide_ssh(machines[name], machines["web1"])
        check(machines[name], command, shown)
    for machine in machines.values():
        machine.halt()
