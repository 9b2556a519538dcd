"""The pytest plugin that divides the tests into the tiers of `tools/test`: quick, system and deep.

A test's folder gives its tier, and the closest of the markers `quick`, `system` and `deep` overrides that. Of a test
with the marker `sampled`, only the first case is quick. With `sampled(system=N)`, the next N are in the system tier,
and the others are deep. Without `--tier`, pytest runs whatever it is given.
"""

import fcntl
import os
import shutil
from collections import Counter
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
TIERS = ("quick", "system", "deep")
SYSTEM_FOLDERS = ("system", "integration", "browser")
_BOOTED = TESTS / "integration/booted"
_NO_QUICK_TESTS = (TESTS / "browser", _BOOTED)
"""Not collected for other tiers: their imports take seconds."""
_LEFT_OUT = "left out: "
_TIMEOUT_S = 1200
"""Outside the deep tier, a test that runs longer fails with its stack, and the other tests go on."""


def pytest_addoption(parser):
    parser.addoption("--tier", choices=TIERS, help="run only the tests of this tier")
    parser.addoption("--first-seed", type=int, default=0, help="where the seeds of the deep tier begin")
    parser.addoption("--lacking", default="", help="programs that can't be installed; tests that call one are skipped")


def pytest_ignore_collect(collection_path, config):
    if config.getoption("--tier") in ("quick", "deep") and collection_path in _NO_QUICK_TESTS:
        return True
    return None


def pytest_generate_tests(metafunc):
    """Give a test with the marker `seeds` one case for each seed."""
    if (marker := metafunc.definition.get_closest_marker("seeds")) is None:
        return
    step, first = marker.kwargs.get("step", 1), metafunc.config.getoption("--first-seed")
    cases = [
        pytest.param(seed, id=f"{tier}-{seed}", marks=[getattr(pytest.mark, tier), pytest.mark.slow])
        for tier, start in (("quick", 0), ("system", 0), ("deep", first))
        for seed in range(start, start + step * marker.kwargs.get(tier, 0), step)
    ]
    metafunc.parametrize("seed", cases)


def tier_of(item):
    for marker in item.iter_markers():
        if marker.name in TIERS:
            return marker.name
    return "system" if item.path.relative_to(TESTS).parts[0] in SYSTEM_FOLDERS else "quick"


@pytest.hookimpl(tryfirst=True)  # before pytest-xdist reads the groups
def pytest_collection_modifyitems(config, items):
    sampled = Counter()
    for item in items:
        if marker := item.get_closest_marker("sampled"):
            if (number := sampled[item.function]) and not item.get_closest_marker("deep"):
                item.add_marker("system" if number <= marker.kwargs.get("system", number) else "deep")
            sampled[item.function] += 1
    tier = config.getoption("--tier")
    if tier is not None:
        config.hook.pytest_deselected(items=[item for item in items if tier_of(item) != tier])
        items[:] = [item for item in items if tier_of(item) == tier]
    if tier == "quick":
        # The longest cases go first, or one of them ends alone while all other cores are idle.
        items.sort(key=lambda item: item.path.name != "test_search.py")
    for item in items:
        if os.geteuid() != 0 and item.get_closest_marker("root"):
            item.add_marker(pytest.mark.skip(reason=f"{_LEFT_OUT}root"))
        if tier_of(item) != "deep":
            item.add_marker(pytest.mark.timeout(_TIMEOUT_S))
        if tier == "system":
            # Tests of one module share agents, and the booted ones share their machines.
            shared = _BOOTED if item.path.is_relative_to(_BOOTED) else item.path
            item.add_marker(pytest.mark.xdist_group(shared.relative_to(TESTS).as_posix()))


@pytest.hookimpl(wrapper=True, tryfirst=True)  # around pytest-timeout, so that the wait doesn't count
def pytest_runtest_protocol(item):
    """A system or deep test with the marker `alone` waits for those of the other workers, and they for it."""
    if item.config.getoption("--tier") not in ("system", "deep") or "PYTEST_XDIST_WORKER" not in os.environ:
        return (yield)
    shared = Path(item.config.option.basetemp).parent
    with open(shared / "running.lock", "a") as running:
        with open(shared / "waiting.lock", "a") as waiting:  # flock(2) alone would starve the exclusive lock
            fcntl.flock(waiting, fcntl.LOCK_EX)
            fcntl.flock(running, fcntl.LOCK_EX if item.get_closest_marker("alone") else fcntl.LOCK_SH)
        try:
            return (yield)
        finally:
            fcntl.flock(running, fcntl.LOCK_UN)  # a forked child may outlive the test


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Skip a test that fails for want of a program that only root could have installed."""
    report = yield
    error = call.excinfo.value if call.excinfo else None
    lacking = item.config.getoption("--lacking").split()
    if isinstance(error, FileNotFoundError) and error.filename in lacking and shutil.which(error.filename) is None:
        report.outcome, report.longrepr = "skipped", (str(item.path), 0, f"{_LEFT_OUT}{error.filename}")
    return report


def pytest_terminal_summary(terminalreporter):
    """Say in one line what was left out."""
    reasons = [report.longrepr[2] for report in terminalreporter.stats.get("skipped", ())]
    if needs := [reason.partition(_LEFT_OUT)[2] for reason in reasons if _LEFT_OUT in reason]:
        names = ", ".join(sorted(set(needs)))
        terminalreporter.write_line(f"Left out: {len(needs)} tests that need {names}. Root runs them all.")
