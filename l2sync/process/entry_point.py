"""The entry point of guard processes: runs `main` of a module, with the standard library and this l2sync only.

It is run by its path, not by `-m`. So the guard has the code of its caller, however that was installed, and Python can
skip `site`: the guard starts sooner, and can't come to depend on another package unnoticed.
"""

import os
import sys


def command_line(module: str, *arguments: str) -> list[str]:
    """The command that calls ``main(*arguments)`` of the module in a new interpreter, and exits with its result."""
    return [sys.executable, "-I", "-S", __file__, module, *arguments]


if __name__ == "__main__":
    sys.path.append(os.path.dirname(os.path.dirname(os.path.dirname(__file__))))
    sys.exit(__import__(sys.argv[1], fromlist=["main"]).main(*sys.argv[2:]))
