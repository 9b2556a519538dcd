"""The digest of a node's shared tree settings in its pings (decision 165). See `ping_extensions`.

It takes a field that the extension with the features leaves empty, so pings don't grow, and older agents skip it.
"""

from dataclasses import replace

from .ping_ack import TreeState
from .ping_extensions import Feature, features_state

_TAG = features_state(Feature(0)).tree


def with_settings_digest(features: TreeState, digest: int) -> TreeState:
    """A `features_state` that also announces this digest, of 64 bits."""
    return replace(features, replica=digest)


def settings_digest_in(states: tuple[TreeState, ...]) -> int:
    """The digest that a ping's tree states announce; 0 if they have none, as those of 0.3.0 or older."""
    return next((state.replica for state in reversed(states) if state.tree == _TAG), 0)
