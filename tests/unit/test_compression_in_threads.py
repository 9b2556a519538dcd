"""A zstd context releases the GIL and is not thread-safe. The event loop and each tree's thread compress entries."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

from l2sync import frames
from l2sync.modtree import compact, expand
from l2sync.transfer.fec import pack_records, unpack_records


def index_row(data):
    return expand(compact(data))


def updtree(data):
    packed = frames.pack_updtree(1, 2, frames.Entries(True, 0, (data,)))
    return frames.unpack_updtree(frames.Updtree.parse(packed)).entries[0]


def generation(data):
    return bytes(next(unpack_records(pack_records([(0, 0, data)], compress=True)))[2])


@pytest.mark.sampled
@pytest.mark.parametrize("round_trip", ["index_row", "updtree", "generation"])
def test_threads_get_back_what_they_compressed(round_trip):
    # In a process of its own, because the fault is a segmentation fault.
    done = subprocess.run([sys.executable, __file__, round_trip], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


if __name__ == "__main__":
    samples = [bytes(Random(seed).choices(b"abcd", k=60_000)) for seed in range(4)] * 100
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(globals()[sys.argv[1]], samples)) == samples
