"""The model: the set of acknowledged writes, and the losses that do not count against the product."""

from collections.abc import Collection, Iterable

from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.mistakes.inventory import Holdings


class Ledger:
    """The writes that must exist.

    paths: the secret of each such write.
    replaced: the writes that the operator agreed to replace. Only for those does a safety copy suffice.
    """

    def __init__(self) -> None:
        self.paths: dict[str, str] = {}
        self.replaced: set[str] = set()

    def check(self, clusters: Collection[Holdings]) -> None:
        active, archived = _unite(clusters)
        for write in self.paths:
            if write not in active and write not in archived:
                raise Violation(f"loss: no cluster has {write} any more")
            if write not in active and write not in self.replaced:
                raise Violation(f"consent: only a safety copy has {write}, and the operator was not asked")

    def excuse(self, destroyed: Holdings, remaining: Collection[Holdings]) -> None:
        """Record that copies were lost with their disks, or deleted by the command that exists to delete them."""
        active, archived = _unite(remaining)
        self.replaced |= destroyed.active - active
        # A secondary may still have a write that a restore replaced, but only until it replicates that restore.
        self._waive((destroyed.active - active - archived) | (destroyed.archived & self.replaced - archived))

    def _waive(self, writes: Iterable[str]) -> None:
        for write in writes:
            self.paths.pop(write, None)


def _unite(clusters: Collection[Holdings]) -> tuple[set[str], set[str]]:
    return set().union(*(one.active for one in clusters)), set().union(*(one.archived for one in clusters))
