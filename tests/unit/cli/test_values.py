"""Every option and setting takes its values through the shared parsers."""

from __future__ import annotations

import os
import pwd
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click
import msgspec
import pytest
from msgspec import inspect as types

from l2sync.agent.config.ambiguities import ambiguities
from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import load_config, parse_config
from l2sync.agent.config.hooks import parse_hooks
from l2sync.base.field_values import field_value, unit_of
from l2sync.cli.base.gate_settings import gate_faults, read_gate_settings
from l2sync.cli.base.parameters import Duration, HomePath, Since, Size
from l2sync.cli.main import command
from l2sync.schema.queues import QueueInfo, QueuesInfo, QueuesQuery
from l2sync.schema.requests import success

from .conftest import FakeAgent

Run = Callable[..., tuple[int, str, str]]

CONFIG = '[cluster]\nname = "web"\nkey_file = "/k"\ninterface = "e"\n[[tree]]\nname = "www"\npath = "/srv/www"\n'
OPTIONS_WITHOUT_UNIT = {
    "-n",
    "--cpu",
    "--max-deliveries",
    "--health-retries",
    "--if",
    "--use",
    "--drop",
    "--id",
    "--nodes",
    "--segments",
    "--port",
    "number",
}
FIELDS_WITHOUT_UNIT = {
    "ethertype",
    "min_nodes",
    "port",
    "max_delete_percent",
    "queue",
    "cpu",
    "max_deliveries",
    "number",
}
FIELDS_WITHOUT_UNIT |= {"after", "version", "token", "sender", "id", "max_conflicts", "limit", "each", "before"}


def parameters(group: click.Command) -> Iterator[click.Parameter]:
    yield from group.params
    if isinstance(group, click.Group):
        ctx = click.Context(group)
        for name in group.list_commands(ctx):
            found = group.get_command(ctx, name)
            assert found is not None
            yield from parameters(found)


def is_number(kind: types.Type) -> bool:
    if isinstance(kind, types.Metadata):
        return is_number(kind.type)
    if isinstance(kind, types.UnionType):
        return any(map(is_number, kind.types))
    return isinstance(kind, types.IntType | types.FloatType)


@pytest.mark.slow
def test_no_option_bypasses_the_parsers() -> None:
    found = list(parameters(command))
    assert len(found) > 100
    for one in found:
        name, kind = one.opts[0], one.type
        if isinstance(kind, click.types.IntParamType | click.types.FloatParamType):
            assert name in OPTIONS_WITHOUT_UNIT, f"{name}: use Duration, Since or Size, or list it as a plain number"
        if re.search("TIME|SIZE|RATE", one.metavar or "") or unit_of(name.lstrip("-").replace("-", "_")):
            assert isinstance(kind, Duration | Since | Size), name
        if isinstance(kind, click.Choice):
            assert not kind.case_sensitive, f"{name}: use choice()"
        if isinstance(kind, click.Path) and kind.type is Path:
            assert isinstance(kind, HomePath), f"{name}: use HomePath"


@pytest.mark.slow
def test_no_setting_or_api_parameter_bypasses_the_parsers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(Path(__file__).resolve().parents[3] / "tools")
    from generators import api, configuration

    structs = [struct for struct, _ in configuration.SECTIONS.values()] + [one.takes for one in api.operations()]
    examples = {"s": ("1m", 60), "ms": ("1s", 1000), "days": ("1w", 7), "size": ("1K", 1024), "time": ("1m", 40)}
    for struct in [*structs, configuration.WitnessSettings]:
        for field in msgspec.structs.fields(struct):
            kind, unit = types.type_info(field.type), unit_of(field.name)
            if is_number(kind) and field.name not in FIELDS_WITHOUT_UNIT:
                assert unit in examples, f"{field.name}: end the name with its unit, or list it as a plain number"
                text, number = examples[unit]
                assert msgspec.convert(field_value(field.name, field.type, text, 100), field.type) == number
            elif unit:
                assert field.name in ("max_rate", "keep_versions_size"), f"{field.name}: test that it is parsed"
            if isinstance(kind, types.LiteralType):
                assert all(field_value(field.name, field.type, str(one).upper(), 0) == one for one in kind.values)


def test_settings_take_units_and_any_case() -> None:
    text = CONFIG.replace("[[tree]]", 'max_rate = "200 Mbps"\nremote_wait_s = "500ms"\n[[tree]]')
    text += 'direction = "Receive"\nrescan_s = "1h30m"\nsettle_ms = "0.3s"\nkeep_versions_days = "2 weeks"\n'
    text += 'keep_versions_size = "1.5 GB"\n[[hook]]\nrun = ["true"]\non = ["BATCH"]\ntimeout = "2m"\n'
    config = parse_config(text, "f.toml")
    (tree,), (hook,) = config.trees, parse_hooks(text, "f.toml")
    assert (tree.direction, tree.rescan_s, tree.settle_ms, tree.keep_versions_days) == ("receive", 5400, 300, 14)
    assert (config.cluster.remote_wait_s, hook.on, hook.timeout) == (0.5, ("batch",), 120)
    assert ambiguities(config) == []


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ('keep_versions_days = "12h"', "'12h' is not a whole number of days"),
        ('settle_ms = "1m"', "expected int <= 2000"),
        ('rescan_s = "inf"', "is not a whole number of seconds"),
        ('rescan_s = "often"', "is not a duration"),
        ("keep_versions_size = -1", "is not a size"),
    ],
)
def test_a_wrong_value_of_a_setting_is_explained(line: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        parse_config(CONFIG + line, "f.toml")


def test_doubtful_settings_keep_their_meaning_with_a_warning() -> None:
    config = parse_config(CONFIG.replace('"web"', '"web "') + 'keep_versions_size = "512"', "f.toml")
    assert (config.cluster.name, config.trees[0].keep_versions_size) == ("web ", "512")
    name, size = ambiguities(config)
    assert not name.fatal and "another name than 'web'" in name.reason
    assert not size.fatal and "means 512 bytes" in size.reason


def test_a_name_of_the_gate_counts_without_its_port(tmp_path: Path) -> None:
    file = tmp_path / "f.toml"
    file.write_text(f'[gate]\nnames = ["Web1:10000", "Web2", "*.example"]\ntokens = "{tmp_path}/tokens"')
    assert read_gate_settings(file).own_names() == {"web1", "web2", "*.example"}
    port, wildcard = gate_faults(file)
    assert "counts as 'web1'" in port.reason and "not a wildcard" in wildcard.reason and not port.fatal


def test_a_tilde_in_the_configuration_is_the_home_of_its_owner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", "/elsewhere")
    (tmp_path / "f.toml").write_text(CONFIG.replace("/srv/www", "~/www").replace("/k", "~root/k"))
    config = load_config(tmp_path / "f.toml")
    assert Path(config.trees[0].path) == Path(pwd.getpwuid(os.geteuid()).pw_dir, "www")
    assert Path(config.cluster.key_file) == Path(pwd.getpwnam("root").pw_dir, "k")


def test_a_tilde_in_an_option_is_the_home_unless_it_exists(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", "/elsewhere")
    monkeypatch.chdir(tmp_path)
    assert HomePath().convert("~/f", None, None) == "/elsewhere/f"
    (tmp_path / "~").mkdir()
    assert HomePath().convert("~/f", None, None) == "~/f"


@pytest.mark.parametrize(
    ("words", "field", "value"),
    [
        (["why", "x", "--timeout", "1m30s"], "timeout_s", 90),
        (["why", "x", "--timeout", "2.5"], "timeout_s", 2.5),
        (["log", "--since", "2026-12-25T00:00Z"], "since", 1_798_156_800),
        (["versions", "--since", "@5"], "since", 5),
        (["events", "--kind", "PEER"], "kinds", ("peer",)),
        (["queue", "recv", "7", "--lease", "1h"], "lease_s", 3600),
    ],
)
def test_options_reach_the_agent(agent: FakeAgent, l2sync: Run, words: list[str], field: str, value: Any) -> None:
    agent.refuse("failed", "no")
    l2sync(*words)
    assert getattr(agent.asked[0], field) == value


def test_ambiguous_options_are_named(agent: FakeAgent, l2sync: Run) -> None:
    agent.refuse("failed", "no")
    assert "write 60s, 60m or 60h" in l2sync("pause", "www", "--for", "60")[2]
    assert not agent.asked
    assert "--memory 512 has no unit" in l2sync("workload", "add", "w", "--memory", "512", "--", "true")[2]
    assert agent.asked


def test_a_queue_with_a_similar_name_is_named(agent: FakeAgent, l2sync: Run) -> None:
    queues = QueuesInfo((QueueInfo(number=1, name="jobs"),))
    agent.answer = lambda query: success(queues) if isinstance(query, QueuesQuery) else success()
    assert l2sync("queue", "send", "jobs", "x") == (0, "", "")
    status, _, err = l2sync("queue", "send", "Jobs", "x")
    assert status == 0 and "'Jobs' and 'jobs' are different queues" in err
    assert "' mail' begins or ends with a space" in l2sync("queue", "send", " mail", "x")[2]


def test_a_limit_of_conflict_copies_without_kept_versions_gets_a_warning() -> None:
    (warning,) = ambiguities(parse_config(CONFIG + "max_conflicts = 10", "f.toml"))
    assert "deleted for good" in warning.reason
    assert ambiguities(parse_config(CONFIG + "max_conflicts = 10\nkeep_versions_days = 1", "f.toml")) == []
