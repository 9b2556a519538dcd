"""Settings that the master tells all hosts, as one host hears them."""

from __future__ import annotations

from collections.abc import Mapping

from l2sync.agent.quorum.common_settings import MAX_RATE, CommonSettings
from l2sync.consensus.messages import Submitted
from l2sync.replicated import Setting, Settings, pack
from tests.rig.agent_parts import ignore

SECOND = 1_000_000_000
GROUP = 7


def told(version: int, rate: bytes) -> Submitted:
    return Submitted(0, 0, pack(Settings((Setting(MAX_RATE, rate, version),), version)))


def test_a_made_up_version_shuts_out_the_masters_settings_for_a_short_time_only() -> None:
    obeyed: list[Mapping[str, bytes]] = []
    settings = CommonSettings(obeyed.append, ignore)
    assert settings.hear(GROUP, told(5, b"8Mbit"), 0, None)
    # Given a member that lies once
    settings.hear(GROUP, told(1 << 62, b"1Mbit"), SECOND, None)
    # Then what the master repeats every ten seconds holds again soon
    for now in range(10, 60, 10):
        settings.hear(GROUP, told(5, b"8Mbit"), now * SECOND, None)
    assert [one[MAX_RATE] for one in obeyed] == [b"8Mbit", b"1Mbit", b"8Mbit"]


def test_a_notice_that_was_overtaken_changes_nothing() -> None:
    obeyed: list[Mapping[str, bytes]] = []
    settings = CommonSettings(obeyed.append, ignore)
    settings.hear(GROUP, told(6, b"8Mbit"), 0, None)
    settings.hear(GROUP, told(5, b"1Mbit"), SECOND, None)
    assert [one[MAX_RATE] for one in obeyed] == [b"8Mbit"]


def test_a_liar_with_a_quorum_of_his_own_does_not_overrule_the_master() -> None:
    obeyed: list[Mapping[str, bytes]] = []
    settings = CommonSettings(obeyed.append, ignore)
    for now in range(0, 60, 10):
        settings.hear(GROUP, told(5, b"8Mbit"), now * SECOND, None)
        settings.hear(GROUP + 1, told(9, b"1Mbit"), (now + 1) * SECOND, None)
    assert [one[MAX_RATE] for one in obeyed] == [b"8Mbit"]
