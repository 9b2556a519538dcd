"""Paths and trees as clients name them."""

from __future__ import annotations

from typing import Annotated

import msgspec

from l2sync.gate.api.errors import Refused
from l2sync.schema.named import Named

TreeName = Annotated[str, msgspec.Meta(description="A tree's name.")]
PathText = Annotated[
    str,
    msgspec.Meta(
        description="An absolute path, TREE:PATH, or a tree's name. In a query, its bytes may be percent-encoded as "
        "they are; elsewhere, path_base64 is for names that aren't UTF-8."
    ),
]
Base64 = Annotated[
    bytes,
    # Else the description would allow any text.
    msgspec.Meta(extra_json_schema={"pattern": "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$"}),
]
ExactPath = Annotated[
    Base64, msgspec.Meta(description="The same exactly, as answers have it. Then path does not matter.")
]
_Within = Annotated[str, msgspec.Meta(description="The tree to which the path is relative, as in answers.")]


class Place(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A path or a tree."""

    path: PathText = ""
    path_base64: ExactPath = b""
    tree: _Within = ""

    def named(self) -> Named:
        """What the agent is asked about. It alone knows the trees. Raises Refused if nothing is named."""
        word = self.path_base64 or self.path.encode(errors="surrogateescape")
        if self.tree:
            word = self.tree.encode() + (b":" + word if word else b"")
        if not word:
            raise Refused(404, "outside", "no path is given: name one, such as TREE:PATH")
        return Named(word, b"", word)

    @property
    def is_given(self) -> bool:
        """Whether anything is named."""
        return bool(self.path or self.path_base64 or self.tree)
