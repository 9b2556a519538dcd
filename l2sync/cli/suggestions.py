"""Finds the command that a user means by an unknown word: a typo, or the name that another tool has for it."""

from __future__ import annotations

import difflib
from collections.abc import Collection

_SYNONYMS = {
    "restore": "undelete recover rollback revert",
    "undo": "rollback revert",
    "log": "history changes blame deployments",
    "events": "logs journal",
    "status": "hosts host nodes node peers members cluster info state show health",
    "flush": "sync push pull wait deploy",
    "rescan": "scan refresh",
    "diff": "compare verify",
    "why": "explain",
    "key": "rotate rotate-key rekey",
    "tree": "add remove rm list ls folder folders",
    "config": "configure set get edit options",
    "init": "setup install",
    "check": "doctor test validate",
}
"""Commands, and other words for them. If several have a word, it means the last one."""
_RECIPES = {
    "ui web webui web-ui gui dashboard": "to start the web UI: l2sync service enable gate",
    "start": "to start the agent: systemctl start l2sync; on a new host: l2sync init",
    "stop": "to stop the agent: systemctl stop l2sync; to stop syncing one tree: l2sync pause TREE",
    "restart": "to restart the agent: systemctl restart l2sync",
    "ignore": "to sync a path on no host, run on each: l2sync config set --add tree.NAME.ignore PATTERN",
    "exclude": "to keep a synced path off this host only: l2sync config set --add tree.NAME.exclude PATTERN",
}
"""Words for tasks that have no command of their own, and how these are done."""


def suggestion(word: str, commands: Collection[str]) -> str:
    """The advice for an unknown command; empty if there is none."""
    advice = {name: f"did you mean {name}?" for name in commands}
    for name, words in _SYNONYMS.items():
        if name in commands:
            advice |= dict.fromkeys(words.split(), advice[name])
    for words, recipe in _RECIPES.items():
        advice |= dict.fromkeys(words.split(), recipe)
    # A typo of a command is more likely than one of a synonym, which must therefore be closer.
    word = word.lower()
    near = difflib.get_close_matches(word, advice, 1, 0.85) or difflib.get_close_matches(word, commands, 1)
    return advice[near[0]] if near else ""
