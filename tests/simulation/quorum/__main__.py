"""Runs simulated quorums, one for each seed: `python -m tests.simulation.quorum --seeds 2000`."""

from __future__ import annotations

import argparse
import sys
import time
from contextlib import ExitStack

from l2sync.consensus import Send

from .judge import Broken
from .plants import PLANTS, planted
from .recovery_story import RecoveryStory
from .story import Story, WitnessStory


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.quorum", description="Quorums in simulated time.")
    parser.add_argument("--seeds", type=int, default=300, metavar="N", help="how many seeds to run (300)")
    parser.add_argument("--from", type=int, default=0, dest="first", metavar="S", help="the first seed (0)")
    parser.add_argument("--minutes", type=float, default=60, metavar="M", help="stop after so many minutes (60)")
    parser.add_argument("--plant", choices=sorted(PLANTS), metavar="BUG", help="plant a bug, to see that it is found")
    parser.add_argument("--witness", action="store_true", help="two hosts and a witness, instead of 1 to 7 hosts")
    parser.add_argument("--recovery", action="store_true", help="the majority is lost, and a survivor recovers")
    parser.add_argument("--tell", type=int, metavar="SEED", help="run one seed, and print each message")
    return parser.parse_args()


def _tell(story: Story) -> None:
    """Run one seed, and print each message."""
    carry = story.world.carry

    def aloud(sender: str, told: Send) -> None:
        print(f"{story.world.now / 1e9:8.4f} {sender} to {told.address}: {told.envelope.message}")
        carry(sender, told)

    story.world.carry = aloud
    story.tell()


def main() -> int:
    """Returns 0 if all runs kept all promises."""
    arguments = _arguments()
    kind = RecoveryStory if arguments.recovery else WitnessStory if arguments.witness else Story
    began, ran = time.monotonic(), 0
    with ExitStack() as stack:
        if arguments.plant:
            stack.enter_context(planted(arguments.plant))
        seed = arguments.first
        try:
            if arguments.tell is not None:
                seed = arguments.tell
                _tell(kind(seed))
                return 0
            for seed in range(arguments.first, arguments.first + arguments.seeds):
                kind(seed).tell()
                ran += 1
                if time.monotonic() - began > 60 * arguments.minutes:
                    break
        except Broken as broken:
            print(f"seed {seed}: {broken}\neach message: --tell {seed}")
            return 1
    print(f"{ran} seeds from {arguments.first}, {time.monotonic() - began:.0f} s: none failed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
