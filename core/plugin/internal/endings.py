"""Records why a credential ended, so that a recovery repeats revocations and never expiries.

The write that deletes a credential also deletes `~ending/<kind>/<name>`, which never exists. That stores nothing. A
primary journals its deletions until every secondary has them (`cluster/replication/deletions.py`), so the kind is known
exactly as long as the deletion itself can be unsent. A restore needs no journal, because it has both states.

credential             view                     name
token, access key      its token store          id/<hash>
lease                  local/lease              `LeaseEntry.ref`
secret ID              the storage that has it  secret/<uuid>/id/<hash>
certificate            its mount                cert/<serial>, and only if its lease expired
"""

import enum
from collections.abc import Mapping
from typing import Protocol

from holdfast.core.plugin.internal.contract import StorageView

FOLDER = "~ending"


class Ending(enum.StrEnum):
    """Why a credential ended. One that ends with its parent or its token has the same kind."""

    EXPIRY = enum.auto()
    REVOCATION = enum.auto()
    """Someone revoked it, used it up, or removed what it depends on."""
    ORPHANING = enum.auto()
    """A token's revocation that left its children valid."""


class Journaled(Protocol):
    """A deletion that another cluster lacks."""

    @property
    def revision(self) -> int:
        """When it was committed."""
        ...


def note_ending(view: StorageView, name: str, ending: Ending) -> None:
    """Record the kind, in the write that deletes the credential."""
    view.delete(f"{FOLDER}/{ending}/{name}")


def find_ending(unsent: Mapping[str, Journaled], prefix: str, name: str) -> Ending | None:
    """Return how a credential ended last, or None if an earlier release ended it, or nothing did.

    unsent: by storage path. prefix: that of the credential's view.
    """
    revisions = {kind: one.revision for kind in Ending if (one := unsent.get(f"{prefix}/{FOLDER}/{kind}/{name}"))}
    return max(revisions, key=revisions.__getitem__, default=None)
