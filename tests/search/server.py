"""The process of a `Runner`: reads scenarios from stdin, and writes their outcomes to stdout, one line for each."""

from __future__ import annotations

import gc
import os
import sys
from importlib import import_module
from typing import NoReturn

import msgspec

from . import kernel
from .loader import Loader
from .plants import PLANTS
from .scenario import Outcome, Scenario


def _send(message: object) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
    sys.stdout.buffer.flush()


def _run_in_child(scenario: Scenario, history: bool, effects: bool, loader: Loader) -> Outcome:
    reading, writing = os.pipe()
    if (child := os.fork()) == 0:

        def finish(outcome: Outcome) -> NoReturn:
            outcome.branches = bytes(loader.taken)
            if not (history or outcome.fault):
                outcome.history = []
            with open(writing, "wb") as pipe:
                pipe.write(msgspec.json.encode(outcome))
            os._exit(0)

        try:
            if effects:
                import_module("tests.search.effects").trace_effects()
            import_module("tests.search.run").run(scenario, finish)
        except BaseException as error:
            sys.excepthook(type(error), error, error.__traceback__)
        os._exit(1)
    os.close(writing)
    with open(reading, "rb") as pipe:
        data = pipe.read()
    _, status, usage = os.wait4(child, 0)
    died = Outcome("errors", f"the process has ended with status {os.waitstatus_to_exitcode(status)}")
    outcome = msgspec.json.decode(data, type=Outcome) if data else died
    outcome.cpu_s = usage.ru_utime + usage.ru_stime
    return outcome


def main(plant: str, measure: str) -> None:
    try:
        kernel.isolate()
    except OSError:
        _send("user namespaces")
        return
    loader = Loader(PLANTS[plant] if plant else None, bool(measure))
    loader.install()
    import_module("tests.search.run").prepare(warm_ups=4 if measure else 1)
    gc.collect()
    gc.freeze()  # a collection in a child would copy all pages
    _send(loader.branches)
    for line in sys.stdin.buffer:
        _send(_run_in_child(*msgspec.json.decode(line, type=tuple[Scenario, bool, bool]), loader))


if __name__ == "__main__":
    main(*sys.argv[1:])
