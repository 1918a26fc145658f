"""What the import's manifest records about a token or a lease, so that a stopped Vault's state is known."""

import json
from typing import NamedTuple


class Terms(NamedTuple):
    """The properties of a token or a lease that can change while it stays valid."""

    expires: float | None
    """In Unix seconds; None for never."""
    uses: int = 0
    """The remaining uses; 0 for no limit."""
    has_parent: bool = False

    def encode(self) -> str:
        """Return the text for the manifest."""
        return json.dumps(self, separators=(",", ":"))

    @classmethod
    def decode(cls, detail: str | None) -> Terms | None:
        """Return None if the import did not record the terms."""
        return cls(*json.loads(detail)) if detail else None
