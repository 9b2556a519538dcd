"""The progress of `tools/package`: one line for each step, on standard error."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

STEP_PREFIX = "step: "
"""With such a line, debian/rules and debian/bundle.py begin a step."""


@contextmanager
def step(text: str) -> Iterator[None]:
    """Show a step and its duration. On a terminal, the seconds count up."""
    label, start, ended = f"{text} ... ", time.monotonic(), threading.Event()
    redraw = f"\r{label}" if sys.stderr.isatty() else ""

    def show_duration(end: str) -> None:
        print(f"{redraw}{time.monotonic() - start:.0f} s", end=end, file=sys.stderr, flush=True)

    def tick() -> None:
        while redraw and not ended.wait(1):
            show_duration("")

    print(label, end="", file=sys.stderr, flush=True)
    (ticker := threading.Thread(target=tick, daemon=True)).start()
    try:
        yield
    finally:
        ended.set()
        ticker.join()
        show_duration("\n")


def run_in_steps(command: Sequence[str | Path], environment: Mapping[str, str]) -> None:
    """Run a build, and show the steps that it announces. If it fails, exit with all its output."""
    output = []
    process = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, umask=0o022)
    with process, ExitStack() as current:
        assert process.stdout is not None
        for raw in process.stdout:
            output.append(line := raw.decode(errors="replace"))
            if line.startswith(STEP_PREFIX):
                current.close()
                current.enter_context(step(line.removeprefix(STEP_PREFIX).strip()))
    if process.returncode != 0:
        sys.exit(f"{''.join(output)}\ntools/package: the build has failed")
