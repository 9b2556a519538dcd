"""What `l2sync config` says of the other hosts, after it has changed a setting that is meant to be equal on all."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from l2sync.agent.config.file import TreeSection
from l2sync.agent.config.shared_settings import SettingValue, add_command, differences, set_command, valid_settings
from l2sync.cli.base.exit_codes import Failure
from l2sync.cli.base.output import say
from l2sync.cli.status.setting_differences import difference_text
from l2sync.schema.wording import some_names

from .cluster_tree import AGREED_KEYS
from .local_agent import LocalAgent


def compare_hosts(agent: LocalAgent, tree: TreeSection, key: str, added: Sequence[str] = ()) -> dict[str, object]:
    """Print which hosts lack this host's value, and the command for them. Returns the result for --json.

    ``added``: the items of --add. The other hosts then need only these, and keep what else their lists have.
    """
    command = add_command(tree.name, key, added) if added else set_command(tree.name, key, getattr(tree, key))
    if (found := _ask(agent, tree.name, key)) is None:
        say([f"If other hosts have {tree.name}, run this on each:", f"    {command}"])
        return {"differing": [], "unanswered": None, "command": command}
    values, unanswered = found
    if added:
        patterns = {item for item in added if not item.startswith("#")}
        differing = [host for host, old in values.items() if isinstance(old, tuple) and not patterns.issubset(old)]
        lines = [f"{key} lacks these patterns on {some_names(differing)}"] if differing else []
    else:
        found_differences = differences(tree, key, values)
        differing = [host for difference in found_differences for host in difference.nodes]
        lines = [difference_text(difference) for difference in found_differences]
    if differing and key in AGREED_KEYS:
        lines.append(f"Hosts sync {tree.name} only with those that have the same value")
    if unanswered:
        lines.append(f"{key} is unknown for {some_names(unanswered)} (away, no answer, or an older release)")
    if lines:
        say([*(f"{line}." for line in lines), "To align them, run there:", f"    {command}"])
    return {"differing": sorted(differing), "unanswered": unanswered, "command": command}


def _ask(agent: LocalAgent, tree: str, key: str) -> tuple[dict[str, SettingValue], list[str]] | None:
    """A key's value by host, and the hosts that may have the tree but tell none. None if no agent can ask them."""
    with suppress(Failure):  # the change itself has succeeded
        if (status := agent.status()) is not None:
            found = agent.peer_trees(tree)
            holders = {listed.node: valid_settings(listed.settings) for listed in found.trees if listed.name == tree}
            values = {host: settings[key] for host, settings in holders.items() if key in settings}
            away = (absent.name for absent in status.attendance.away if not absent.trees or tree in absent.trees)
            return values, sorted({*holders, *away, *found.unannounced} - values.keys())
    return None
