"""Keeps the records of a removed mount at the primary until every performance secondary has revoked its own leases of
that mount: an engine needs its configuration to revoke a credential."""

from collections.abc import Callable, Collection

from holdfast.cluster.replication import wire
from holdfast.cluster.replication.records import Mode
from holdfast.cluster.replication.replication import Replication


class RemovedMounts:
    """Delays the deletion of a removed mount's data at the primary until the secondaries have revoked its leases."""

    def __init__(self, replication: Replication) -> None:
        self._replication = replication

    def begin_scan(self) -> Callable[[Collection[str]], None]:
        """On a secondary, start a scan for leases of removed mounts by noting the current replication position.

        Return a function to call after the scan with the UUIDs of the mounts that still have leases, which are then
        reported to the primary.
        """
        bookmark = self._replication.receiver.current

        def report(leased: Collection[str]) -> None:
            if bookmark is not None and bookmark.whole:
                self._replication.reporter.released = wire.Released(bookmark.epoch, bookmark.revision, tuple(leased))

        return report

    def still_needed(self, mounts: Collection[str], removed_at: int) -> bool:
        """On the primary: return whether a secondary may still have leases of mounts that were removed at or before a
        revision."""
        replication_state = self._replication.state_tracker.current
        if replication_state is None:
            return False
        for secondary in replication_state.secondaries:
            if secondary.mode is not Mode.PERFORMANCE:
                continue
            heard = self._replication.source.heard.get(secondary.id)
            released = None if heard is None else heard.report.released
            if released is None or released.epoch != replication_state.epoch.id or released.revision < removed_at:
                return True
            if not set(mounts).isdisjoint(released.leased):
                return True
        return False
