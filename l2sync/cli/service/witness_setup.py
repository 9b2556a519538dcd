"""Writes the files of a witness."""

from __future__ import annotations

import secrets
import stat
from functools import partial
from pathlib import Path

from l2sync.cli.base.changes import say_changed
from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.cli.setup.config_edit import Changes, assignment, edit_file
from l2sync.gate.http.settings import HttpSettings
from l2sync.system.replace_file import replace_file
from l2sync.system.settings import SettingsError
from l2sync.witness.settings import DEFAULT_FILE, WitnessSettings, load_witness_settings, parse_witness_settings

TOKEN_FILE = Path("/etc/l2sync/gate.token")
"""The unit passes this file to the service as a credential."""
_CREDENTIAL = "/run/credentials/l2sync-witness.service/token"


def write_witness_files(changes: Changes) -> tuple[WitnessSettings, bool]:
    """Create or change the configuration, and create the token; returns the settings, and whether any has changed."""
    validate = partial(parse_witness_settings, file=DEFAULT_FILE)
    if DEFAULT_FILE.exists():
        changes = edit_file(DEFAULT_FILE, changes, validate)
    elif "cluster" not in changes:
        raise Failure("a new witness needs --cluster NAME, the name in its hosts' l2sync.toml", Code.USAGE)
    else:
        lines = ["# The witness of a quorum. All settings: man l2sync.toml"]
        lines += [assignment(*change) for change in changes.items()]
        lines += [f"# The service's own copy of {TOKEN_FILE}.", assignment("token_file", _CREDENTIAL), ""]
        validate("\n".join(lines))
        if not DEFAULT_FILE.parent.exists():
            DEFAULT_FILE.parent.mkdir()
            DEFAULT_FILE.parent.chmod(0o755)
        replace_file(DEFAULT_FILE, "\n".join(lines).encode(), 0o644)
    for name, value in changes.items():
        say_changed(f"set {assignment(name, value)} in {DEFAULT_FILE}")
    settings = load_witness_settings(DEFAULT_FILE)
    if not (mode := stat.S_IMODE(DEFAULT_FILE.stat().st_mode)) & stat.S_IROTH:
        DEFAULT_FILE.chmod(mode | stat.S_IROTH)  # it has no secret, and the service has a dynamic user
        say_changed(f"made {DEFAULT_FILE} readable for the service")
    return settings, _create_token() or bool(changes)


def _create_token() -> bool:
    if missing := not TOKEN_FILE.exists():
        replace_file(TOKEN_FILE, f"{secrets.token_hex(32)}\n".encode(), 0o600)
        say_changed(f"created the token {TOKEN_FILE}")
    try:
        HttpSettings(token_file=str(TOKEN_FILE)).token()
    except SettingsError as error:
        raise Failure(str(error), Code.CONFIG) from None
    return missing
