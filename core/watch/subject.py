"""What the watches need to know of the engine whose records are watched, and of who may see them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Protocol

from holdfast.core.pipeline.call import Admitted
from holdfast.core.plugin import StorageView
from holdfast.core.request import Operation
from holdfast.storage.transaction import Transaction


class Subject(Protocol):
    """What is watched: each thing has a record that every change of it writes. Paths are relative to the mount."""

    def record(self, path: str) -> str:
        """Where in the engine's view a thing's record is; for a folder, what the records below it are below."""
        ...

    async def describe(
        self, view: StorageView, path: str, changed_below: Callable[[str], Sequence[str]] | None, now: datetime
    ) -> Any:
        """What has become of a thing whose record was written or removed. changed_below: the names of what changed
        with it, directly below a path of the view; None when that is not known any more."""
        ...


@dataclass(frozen=True)
class Access:
    """Leave to be notified of one thing, or of all below a folder, for as long as nothing of what decided changes.

    view_prefix: where the engine's records are. decided_by: what was read for the decision, by physical key at its
    revision. ends: when the token does as things stand, itself or by one above it. settled: what it was let in with.
    """

    view_prefix: str = field(repr=False)
    path: str = field(repr=False)
    folder: bool
    decided_by: Mapping[bytes, int] = field(repr=False)
    ends: datetime
    settled: Any = None


def access_of(admitted: Admitted, txn: Transaction, settled: Any) -> Access:
    """What a request that is allowed is about. txn: what decided it. settled: see Access."""
    route = admitted.route
    return Access(
        view_prefix=route.view_prefix,
        path=route.fields["path"],
        folder=admitted.context.operation is Operation.LIST,
        decided_by=txn.revisions,
        ends=admitted.known.ends,
        settled=settled,
    )
