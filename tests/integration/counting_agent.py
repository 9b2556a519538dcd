"""Runs `l2sync`, and counts the calls of Python functions in all threads. SIGUSR2 appends the count to a file."""

import itertools
import signal
import sys

from l2sync.cli.main import run


def main(file, *words):
    calls, monitoring = itertools.count(), sys.monitoring

    def report(*_):
        with open(file, "a") as counts:
            print(next(calls), file=counts)

    def count(*_):
        next(calls)

    signal.signal(signal.SIGUSR2, report)
    monitoring.use_tool_id(monitoring.PROFILER_ID, "calls")
    monitoring.register_callback(monitoring.PROFILER_ID, monitoring.events.PY_START, count)
    monitoring.set_events(monitoring.PROFILER_ID, monitoring.events.PY_START)
    return run(words)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
