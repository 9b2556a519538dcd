"""Property tests give the same examples on every run, and are not timed."""

import gc
import os
import traceback
from collections.abc import Generator
from contextlib import nullcontext
from pathlib import Path

import pytest
import structlog
from hypothesis import settings

from l2sync.base.transitions import insist, observed
from tests.rig.file_systems import tmpfs_over

pytest_plugins = ["tests.tiers", "tests.network"]
TESTS = Path(__file__).parent

settings.register_profile("l2sync", derandomize=True, deadline=None)
settings.load_profile("l2sync")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--walks", type=int, default=0, help="random runs of each model that the code walks")
    parser.addoption("--rewrite", action="store_true", help="write into tests/scenarios/*.txt what came out")
    parser.addoption("--merges", type=int, default=0, help="random orders in which the largest entries are merged")


def pytest_configure() -> None:
    gc.set_threshold(20_000, 10, 10)  # as in an agent; simulations allocate millions of short-lived objects


def pytest_collection_finish() -> None:
    """Keep the modules and the collected tests out of all later garbage collections."""
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session", autouse=True)
def _only_listed_transitions() -> Generator[None]:
    """A transition that its table does not list raises an error in the code under test."""
    with observed(insist):
        yield


@pytest.fixture(autouse=True)
def _own_log() -> Generator[None]:
    """A command that a test runs in this process sets up a log, which writes to what pytest closes after the test."""
    yield
    structlog.reset_defaults()


@pytest.fixture(autouse=True)
def _own_file_system(request: pytest.FixtureRequest) -> Generator[None]:
    """fanotify queues the events of a whole file system, so other tests on a shared one could overflow its queue."""
    listens = request.node.get_closest_marker("fanotify")
    with tmpfs_over(request.getfixturevalue("tmp_path")) if listens else nullcontext():
        yield


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Generator[None, object, object]:
    """Without root, skip a test that gives a file to another user; what the code under test may not do still fails."""
    try:
        return (yield)
    except PermissionError as error:
        last = traceback.extract_tb(error.__traceback__)[-1]
        if os.geteuid() != 0 and "chown(" in (last.line or "") and Path(last.filename).is_relative_to(TESTS):
            pytest.skip("gives files away")
        raise
