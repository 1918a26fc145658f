"""Remembers the nodes that treat this empty node as a member of their cluster.

Every member keeps dialing all others, even while it is sealed or has no leader. Joining nodes and other clusters open
sessions of other kinds, which do not count.
"""

import asyncio
from contextlib import suppress
from pathlib import Path

from holdfast.common.files import save_file

FILE = "contacted-by"
"""In the data directory, with a node ID on each line. The members may be down when this node starts again."""

ROUNDS = 10
ROUND_S = 1.0
"""A member dials about once in this time. Rounds are counted, so that a pause of this process does not use them up."""

_NODES_MAX = 64


class MemberContacts:
    """The authenticated nodes that have opened a member's session, although this node did not know them."""

    def __init__(self, data_dir: Path) -> None:
        self._file = data_dir / FILE
        self._saved: frozenset[str] = frozenset()
        with suppress(FileNotFoundError):
            self._saved = frozenset(self._file.read_text(encoding="utf-8", errors="replace").splitlines())
        self.node_ids = self._saved
        self.has_listened = False

    def note(self, node_id: str) -> None:
        """Record a contact in memory."""
        if len(self.node_ids) < _NODES_MAX:
            self.node_ids |= {node_id}

    async def listen(self) -> None:
        """On the first call, give the members of an existing cluster time to connect. Save the contacts so far."""
        for _ in range(0 if self.has_listened else ROUNDS):
            await self._save()
            await asyncio.sleep(ROUND_S)
        self.has_listened = True
        await self._save()

    async def _save(self) -> None:
        node_ids = self.node_ids
        if node_ids != self._saved:
            await asyncio.to_thread(save_file, self._file, "\n".join(sorted(node_ids)).encode(), mode=0o600)
            self._saved = node_ids
