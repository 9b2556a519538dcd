"""The configuration that `l2sync init` writes has every key."""

from __future__ import annotations

import re

import msgspec
import pytest

from l2sync.agent.config.file import ClusterSection, FeedSection, LogSection, NodeSection, TreeSection
from l2sync.agent.config.hooks import HookSection
from l2sync.agent.config.template import configuration_text
from l2sync.bridge.settings import OverlaySettings
from l2sync.gate.http.settings import GateSettings

SECTIONS = {
    "[cluster]": ClusterSection,
    "[node]": NodeSection,
    "[log]": LogSection,
    "[gate]": GateSettings,
    "[overlay]": OverlaySettings,
    "[[tree]]": TreeSection,
    "[[hook]]": HookSection,
    "[[queue.feed]]": FeedSection,
}


@pytest.mark.parametrize("section", SECTIONS)
def test_what_init_writes_has_every_key(section: str) -> None:
    text = configuration_text("c", "/k", "eth0", None, [("t", "/t")])
    (part,) = re.findall(rf"^#?{re.escape(section)}\n(.*?)(?=^#?\[|\Z)", text, re.DOTALL | re.MULTILINE)
    written = re.findall(r"^#?(\w+) = ", part, re.MULTILINE)
    assert sorted(written) == sorted(field.name for field in msgspec.structs.fields(SECTIONS[section]))
