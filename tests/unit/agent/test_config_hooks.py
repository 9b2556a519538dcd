"""The hooks in the configuration: what is taken, and what a user reads who has written something else."""

from __future__ import annotations

import pytest

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import parse_config
from l2sync.agent.config.hooks import HookSection, parse_hooks

REST = """\
[cluster]
name = "c"
key_file = "/k"
interface = "eth0"
[[tree]]
name = "www"
path = "/srv/www"
"""


def test_three_lines_are_a_hook() -> None:
    (hook,) = parse_hooks(REST + '[[hook]]\ntree = "www"\nrun = ["systemctl", "reload", "nginx"]\n', "f")
    assert hook == HookSection(("systemctl", "reload", "nginx"), "www: systemctl reload nginx", "www")
    assert (hook.on, hook.user, hook.timeout, hook.delay) == (("batch",), "root", 60, 0)


@pytest.mark.parametrize(
    ("lines", "told"),
    [
        ('run = "systemctl reload nginx"', 'write run = ["systemctl", "reload", "nginx"]'),
        ('run = "echo $HOME | mail x"', 'write run = ["sh", "-c", "echo $HOME | mail x"]'),
        ("run = []", "hook[1].run: there is no command"),
        ('run = ["bin/x"]', "'bin/x' is neither a program's name nor an absolute path"),
        ('tree = "www"', "hook[1].run: it is missing"),
        ('run = ["x"]\ntree = "wwww"', 'there is no tree "wwww"'),
        ('run = ["x"]\ntre = "www"', 'did you mean "tree"?'),
        ('run = ["x"]\non = "batch"', "give a list of these: batch, in_sync"),
        ('run = ["x"]\non = ["bach"]', "give a list of these: batch, in_sync"),
        ('run = ["x"]\non = []', "the list of events is empty"),
        ('run = ["x"]\ntree = "www"\non = ["peer"]', "peer: these events concern no tree"),
        ('run = ["x"]\npaths = ["a"]\non = ["conflict"]', 'paths apply only to the event "batch"'),
        ('run = ["x"]\npaths = ["a[b"]', "is not a gitignore pattern"),
        ('run = ["x"]\ntimeout = 0', "give a number of seconds"),
        ('run = ["x"]\ntimeout = nan', "give a number of seconds"),
        ('run = ["x"]\ndelay = -1', "give a number of seconds"),
        ('run = ["x"]\n[[hook]]\nrun = ["x"]', 'another hook is named "x" too; give each hook a name'),
        ('run = ["x"]\nname = "a\\nb"', "is not a valid hook name"),
    ],
)
def test_a_fault_says_what_to_write(lines: str, told: str) -> None:
    text = f"{REST}[[hook]]\n{lines}\n"
    with pytest.raises(ConfigError) as found:
        parse_hooks(text, "f")
    assert told in str(found.value)
    assert len(parse_config(text, "f").hooks) == text.count("[[hook]]"), "the agent runs all the same"


@pytest.mark.parametrize("line", ["name = {}", "run = [{}]", "tree = {}"])
def test_a_number_for_a_text_does_not_stop_the_agent(line: str) -> None:
    assert parse_config(f"{REST}[[hook]]\n{line.format('0x' + 'f' * 90)}\n", "f").hooks == ("",)


def test_a_missing_command_is_one_fault() -> None:
    with pytest.raises(ConfigError) as found:
        parse_hooks(f"{REST}[[hook]]\nrun = []\n", "f")
    assert len(found.value.faults) == 1


@pytest.mark.system
def test_the_number_of_hooks_has_a_limit() -> None:
    hooks = "".join(f'[[hook]]\nrun = ["x", "{number}"]\n' for number in range(501))
    with pytest.raises(ConfigError, match="hook: there are more than 500"):
        parse_hooks(REST + hooks, "f")
    assert len(parse_hooks(REST + hooks.rpartition("[[hook]]")[0], "f")) == 500


def test_a_table_with_one_bracket_is_a_fault_of_the_hooks_alone() -> None:
    with pytest.raises(ConfigError, match="write \\[\\[hook\\]\\], with two brackets"):
        parse_hooks(f'{REST}[hook]\nrun = ["x"]\n', "f")
    assert parse_config(f'{REST}[hook]\nrun = ["x"]\n', "f").hooks == ("x",)
