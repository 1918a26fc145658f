"""A stored index of the records in a large folder that may need attention.

    no state -> BUILDING -> COMPLETE

`core/attention/index_builder.py` advances the state. Writers maintain the entries from BUILDING on. They read the state
in their transaction, so a write that began before it conflicts instead of leaving a gap. Readers need COMPLETE.
"""

from dataclasses import dataclass

from holdfast.core.plugin.internal.contract import StorageView

BUILDING = b"building"
COMPLETE = b"complete"


@dataclass(frozen=True, kw_only=True)
class CandidateIndex:
    """Where an index is stored. It lists every candidate, and may list other names."""

    folder: str
    """Has an empty record for each name. It is no longer than the indexed folder's name, so that every path fits."""
    state_path: str

    async def update(self, view: StorageView, name: str, *, is_candidate: bool) -> None:
        """Update an entry. Call this with every write of a record that is or was a candidate."""
        if await view.get(self.state_path) is None:
            return
        if is_candidate:
            view.put(f"{self.folder}/{name}", b"")
        else:
            view.delete(f"{self.folder}/{name}")

    def owns(self, path: str) -> bool:
        """Return whether a record of the mount is part of the index."""
        return path == self.state_path or path.startswith(f"{self.folder}/")
