"""A gate and a real browser on a virtual host."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Page, expect, sync_playwright

from l2sync.cli.demo.lab import Host
from tests.rig.agents import wait

# What the browser would ask the internet for by itself.
_QUIET = ["--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"]
PAGE = "http://127.0.0.1:10000/"
PATIENCE_MS = 120_000
expect.set_options(timeout=PATIENCE_MS)


class Gate:
    """The gate of the agent with this control socket. ``settings``: its section of the configuration."""

    def __init__(self, host: Host, socket: Path, settings: str = "") -> None:
        self._host, self._socket = host, socket
        self._config, self._log = socket.with_name("gate.toml"), socket.with_name("gate.log")
        self._config.write_text(f"[gate]\n{settings}")
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start it, and wait until it answers."""
        command = [sys.executable, "-m", "l2sync.cli", "gate", "--socket", str(self._socket)]
        with open(self._log, "wb") as log:
            options = {"stdout": log, "stderr": subprocess.STDOUT}
            self._process = self._host.popen([*command, "--config", str(self._config)], **options)
        assert wait(lambda: b"gate_started" in self._log.read_bytes()), self._log.read_text()

    def end(self) -> None:
        """End it, and wait for that."""
        assert self._process is not None
        self._process.terminate()
        self._process.wait(60)


@contextlib.contextmanager
def browser(host: Host) -> Iterator[Browser]:
    """A browser that runs in a host, as if its administrator had opened it there."""
    path = shutil.which("chromium")
    if path is None:
        pytest.skip("needs Debian's package chromium")
    with host.entered(), sync_playwright() as playwright:  # its processes inherit the network of this thread
        opened = playwright.chromium.launch(executable_path=path, args=["--disable-gpu", "--no-first-run", *_QUIET])
        try:
            yield opened
        finally:
            opened.close()


@contextlib.contextmanager
def watched_page(opened: Browser, dark: bool = False, width: int = 1280) -> Iterator[Page]:
    """A new tab, as of a new user. At the end, the page must have had no error, and broken no rule of its policy."""
    scheme = "dark" if dark else "light"
    context = opened.new_context(viewport={"width": width, "height": 900}, color_scheme=scheme, reduced_motion="reduce")
    tab, faults = context.new_page(), list[str]()
    tab.set_default_timeout(PATIENCE_MS)
    tab.on("pageerror", lambda error: faults.append(f"{error}\n{error.stack}"))
    tab.on("console", lambda said: faults.append(said.text) if "Content Security Policy" in said.text else None)
    tab.on("dialog", lambda dialog: faults.append(f"a script has run: {dialog.message}"))
    try:
        yield tab
        assert not faults, "\n".join(faults)
    finally:
        context.close()


def assert_usable_by_all(tab: Page) -> None:
    """Check the page with axe-core: names, roles, contrast, order."""
    # To load axe-core takes longer than to run it, so a page gets it only once.
    found = (Axe(axe_script="null") if tab.evaluate("'axe' in window") else Axe()).run(tab)
    assert found.violations_count == 0, found.generate_report()


def picture(tab: Page, file: Path) -> None:
    """Save what the tab shows, all of its length."""
    tab.screenshot(path=file, full_page=True, animations="disabled")


def check_screen(tab: Page, name: str) -> None:
    """Check that the page is accessible and fits a phone. Saves pictures if L2SYNC_SCREENSHOTS names a directory."""
    for device, width in (("phone", 360), ("desktop", 1100)):
        tab.set_viewport_size({"width": width, "height": 700})
        if place := os.environ.get("L2SYNC_SCREENSHOTS"):
            for scheme in ("dark", "light"):
                tab.emulate_media(color_scheme=scheme)
                picture(tab, Path(place) / f"{name}-{device}-{scheme}.png")
        assert tab.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"it is wider than a {device}"
    assert_usable_by_all(tab)
