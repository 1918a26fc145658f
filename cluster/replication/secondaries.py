"""A primary's management of its secondaries: tokens, activation, revocation, filters and fencing.

A performance secondary that is activated again as a DR secondary leaves its own DR secondaries behind. Those that it
has not revoked stay named (`Secondary.former_downstream`) until it is revoked itself. They receive no data and no keys.
"""

import hashlib
import hmac
from collections.abc import Collection, Iterable

from msgspec.structs import replace

from holdfast.cluster.drill import in_drill, rejected_in_drill
from holdfast.cluster.replication.records import (
    Filter,
    Invitation,
    Mode,
    ReplicationState,
    Role,
    Secondary,
    Site,
    former_primary_id,
    reserve_filters,
)
from holdfast.cluster.replication.state_writer import ReplicationStateWriter, reevaluated
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, NotFound, PermissionDenied
from holdfast.storage.batch import Batch

SECRET_BYTES = 32
INVITATIONS_MAX, SECONDARIES_MAX = 16, 16


class Secondaries(ReplicationStateWriter):
    """The state changes that a primary makes for its secondaries."""

    @reevaluated
    async def enable_primary(self, mode: Mode = Mode.DR) -> ReplicationState:
        """Make this cluster a primary, unless it is one. A performance secondary becomes a primary for
        DR secondaries.
        """
        replication_state = self._state_tracker.current
        follows = (
            replication_state is not None
            and replication_state.role is Role.SECONDARY
            and replication_state.mode is Mode.PERFORMANCE
        )
        if replication_state is None or (follows and mode is Mode.DR):
            return await self._store(
                ReplicationState(role=Role.PRIMARY, epochs=self._next((), after=0), upstream=replication_state)
            )
        return self._primary(mode)

    @reevaluated
    async def invite(
        self,
        name: str,
        *,
        ttl_s: int,
        public_key: bytes = b"",
        mode: Mode = Mode.DR,
    ) -> bytes:
        """Store a single-use secondary activation token and return its secret. A paths filter for this ID stays in
        effect.
        """
        replication_state = self._primary(mode)
        self._check_not_drill()
        now_ms = self._runtime.now_ms()
        valid = tuple(
            entry for entry in replication_state.invitations if entry.expires_ms > now_ms and entry.id != name
        )
        if any(known.id == name for known in replication_state.secondaries):
            raise AlreadyExists("a secondary with this ID already exists: revoke it first, or choose another ID")
        if len(valid) >= INVITATIONS_MAX or len(replication_state.secondaries) >= SECONDARIES_MAX:
            raise FailedPrecondition(f"a primary has at most {SECONDARIES_MAX} secondaries: revoke one first")
        inherited = self.filter_of(name) or Filter()
        if inherited.active and mode is Mode.DR:
            raise FailedPrecondition(
                "this id has a paths filter, and a DR secondary receives all data: choose another id, or delete the"
                " filter"
            )
        reserved = reserve_filters(
            entry for entry in replication_state.invitations if entry.expires_ms <= now_ms and entry.id != name
        )
        secret = self._runtime.random_bytes(SECRET_BYTES)
        invitation = Invitation(
            id=name,
            secret_hash=_hash(secret),
            expires_ms=now_ms + ttl_s * 1000,
            public_key=public_key,
            mode=mode,
            filter=inherited,
        )
        await self._store(replace(replication_state, invitations=(*reserved, *valid, invitation)))
        return secret

    def find_invitation(self, secret: bytes, public_key: bytes, mode: Mode) -> Invitation:
        """Check an activation token without consuming it. Raises PermissionDenied and FailedPrecondition."""
        replication_state = self._primary()
        self._check_not_drill()
        invitation = next(
            (i for i in replication_state.invitations if hmac.compare_digest(i.secret_hash, _hash(secret))), None
        )
        if invitation is None or invitation.expires_ms <= self._runtime.now_ms():
            raise PermissionDenied(
                "the secondary token is invalid, expired or already used: generate a new one at the primary"
            )
        if invitation.public_key and not hmac.compare_digest(invitation.public_key, public_key):
            raise PermissionDenied("the secondary token is bound to another cluster's key")
        if invitation.mode is not mode:
            raise FailedPrecondition(
                f"the secondary token is for {invitation.mode.value} replication: enable a secondary of that mode"
            )
        return invitation

    @reevaluated
    async def admit(
        self, secret: bytes, public_key: bytes, site: Site, mode: Mode = Mode.DR, downstream_ids: Collection[str] = ()
    ) -> Secondary:
        """Consume a secondary activation token and register the secondary. Raises PermissionDenied.

        downstream_ids: the cluster IDs of its own secondaries. If it is registered already, those remain known.
        """
        replication_state = self._primary()
        invitation = self.find_invitation(secret, public_key, mode)
        replaced = [entry for entry in replication_state.secondaries if entry.site.cluster_id == site.cluster_id]
        former_downstream = [
            child for entry in replaced for child in entry.downstream if child.cluster_id in downstream_ids
        ]
        secondary = Secondary(
            id=invitation.id,
            site=site,
            since_ms=self._runtime.now_ms(),
            mode=invitation.mode,
            filter=invitation.filter,
            former_downstream=(*former_downstream, *(child for entry in replaced for child in entry.former_downstream)),
        )
        invitations = tuple(entry for entry in replication_state.invitations if entry is not invitation)
        others = tuple(entry for entry in replication_state.secondaries if entry not in replaced)
        invitations += reserve_filters(replaced)
        await self._store(replace(replication_state, invitations=invitations, secondaries=(*others, secondary)))
        return secondary

    def _check_not_drill(self) -> None:
        if in_drill(self._raft.state):
            raise rejected_in_drill("accepts no secondaries")

    async def revoke(self, name: str, more: Batch | None = None) -> None:
        """Remove a secondary or its unused token. more: committed in the same batch."""
        replication_state = self._primary()
        secondaries = tuple(entry for entry in replication_state.secondaries if entry.id != name)
        invitations = tuple(entry for entry in replication_state.invitations if entry.id != name)
        if (secondaries, invitations) == (replication_state.secondaries, replication_state.invitations):
            raise NotFound("no secondary has this ID: see `holdfast operator replication status`")
        holders: tuple[Secondary | Invitation, ...] = (*replication_state.secondaries, *replication_state.invitations)
        invitations += reserve_filters(entry for entry in holders if entry.id == name)
        revoked = (entry for entry in replication_state.secondaries if entry.id == name)
        secondaries = _without_former_downstream(
            secondaries, (site for one in revoked for site in (one.site, *one.downstream))
        )
        announce_to = tuple(entry for entry in replication_state.announce_to if entry != name)
        await self._store(
            replace(replication_state, secondaries=secondaries, invitations=invitations, announce_to=announce_to), more
        )

    async def filter(self, name: str, wanted: Filter) -> None:
        """Set the filter of a performance secondary or of its unused token. The secondary applies it after its next
        pull.
        """
        replication_state = self._primary(Mode.PERFORMANCE)
        updated = replication_state.with_filters({name: wanted})
        if updated == replication_state and self.filter_of(name) != wanted:
            raise NotFound("no performance secondary has this ID: see `holdfast operator replication status`")
        await self._store(updated)

    def filter_of(self, name: str) -> Filter | None:
        """Return the filter of a performance secondary, or None if the ID is unknown."""
        replication_state = self._state_tracker.current
        known: tuple[Secondary | Invitation, ...] = ()
        if replication_state is not None:
            known = (*replication_state.secondaries, *replication_state.invitations)
        return next((holder.filter for holder in known if holder.id == name and holder.mode is Mode.PERFORMANCE), None)

    @reevaluated
    async def stop_writes_after(self, seconds: int) -> ReplicationState:
        """Set how long this primary accepts writes without contact with its secondaries; 0 disables the limit."""
        return await self._store(replace(self._primary(), stop_writes_after_s=seconds))

    async def drop_duplicates(self, name: str, reported: Collection[str]) -> None:
        """Remove the other entries that a promotion inherited for the cluster that replicates as `name`.

        They are unacknowledged, except that a DR secondary on release 0.8.0 acknowledged one of the other mode.

        reported: the IDs under which this node has received a report.
        """
        replication_state = self._primary()
        secondary = next((entry for entry in replication_state.secondaries if entry.id == name), None)
        if secondary is None:
            return
        is_dr = secondary.mode is Mode.DR

        def is_unused(entry: Secondary) -> bool:
            has_wrong_mode = is_dr and entry.mode is Mode.PERFORMANCE
            return entry.id in replication_state.announce_to or (has_wrong_mode and entry.id not in reported)

        duplicates = {
            entry.id: entry
            for entry in replication_state.secondaries
            if entry.id != name and entry.site.is_same_cluster(secondary.site) and is_unused(entry)
        }
        if not duplicates:
            return
        if any(entry.is_former_primary for entry in duplicates.values()):
            secondary = replace(secondary, former_id=former_primary_id(secondary.site))
        remaining = (entry for entry in replication_state.secondaries if entry.id not in duplicates)
        await self._store(
            replace(
                replication_state,
                secondaries=tuple(secondary if entry.id == name else entry for entry in remaining),
                invitations=(*replication_state.invitations, *reserve_filters(duplicates.values())),
                announce_to=tuple(other for other in replication_state.announce_to if other not in duplicates),
            )
        )

    async def apply_secondary_report(self, name: str, site: Site, downstream: tuple[Site, ...]) -> None:
        """Store the node addresses and the DR secondaries that the secondary `name` has reported.

        The report is accepted from the registered cluster, or from one of its DR secondaries, which may have been
        promoted in its place. A report from any other cluster is ignored.
        """
        replication_state = self._primary()
        secondary = next((entry for entry in replication_state.secondaries if entry.id == name), None)
        if secondary is None or site.cluster_id not in {
            entry.cluster_id for entry in (secondary.site, *secondary.downstream)
        }:
            return
        changed = replace(secondary, site=site, downstream=downstream)
        if secondary.mode is Mode.PERFORMANCE:  # it still has those that it has not revoked
            changed = replace(changed, former_downstream=())
        if changed != secondary:
            secondaries = tuple(changed if entry is secondary else entry for entry in replication_state.secondaries)
            await self._store(
                replace(replication_state, secondaries=_without_former_downstream(secondaries, downstream))
            )


def _without_former_downstream(secondaries: Iterable[Secondary], sites: Iterable[Site]) -> tuple[Secondary, ...]:
    """Remove these clusters from every `former_downstream`, so that revoking such a cluster is complete."""
    ids = {site.cluster_id for site in sites}
    return tuple(
        replace(
            entry, former_downstream=tuple(child for child in entry.former_downstream if child.cluster_id not in ids)
        )
        for entry in secondaries
    )


def _hash(secret: bytes) -> bytes:
    return hashlib.sha256(b"holdfast secondary token\x00" + secret).digest()
