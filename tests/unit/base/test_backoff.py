"""Exponential back-off."""

from l2sync.base.backoff import Backoff


def test_the_delay_doubles_up_to_the_limit_and_starts_again_after_a_reset() -> None:
    backoff = Backoff(2, 10)
    assert [backoff.fail() for _ in range(5)] == [2, 4, 8, 10, 10]
    backoff.reset()
    assert backoff.fail() == 2


def test_no_failure_has_no_delay_and_no_number_of_failures_overflows() -> None:
    assert [Backoff(0.5, 60.0).delay(failures) for failures in (0, 1, 10**9)] == [0, 0.5, 60]
