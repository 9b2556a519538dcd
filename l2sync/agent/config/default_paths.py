"""The default paths of the agent's files. Commands that only ask the agent need nothing else of the configuration."""

from pathlib import Path

DEFAULT_CONFIG = Path("/etc/l2sync/l2sync.toml")
DEFAULT_KEY_FILE = "/etc/l2sync/cluster.key"
DEFAULT_STATE_DIR = "/var/lib/l2sync"
DEFAULT_SOCKET = "/run/l2sync/control.sock"
