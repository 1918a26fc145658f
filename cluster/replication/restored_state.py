"""The replication state after a forced restore of this cluster's own snapshot.

Such a restore takes the replication state from the snapshot, together with the keys that the state belongs to. It must
not bring back a cluster that was revoked since, a secondary token that was used or revoked, a wider paths filter,
or another cluster's replaced CA.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from holdfast.cluster.replication.records import Invitation, Mode, ReplicationState, Secondary, Site, reserve_filters


def revoked_sites(earlier: ReplicationState, current: ReplicationState | None) -> list[Site]:
    """Return the clusters that the snapshot's state trusts and the current state does not."""
    known = set() if current is None else {site.cluster_id for site in current.known_sites()}
    return [site for site in earlier.known_sites() if site.cluster_id not in known]


def without_revoked(earlier: ReplicationState, current: ReplicationState | None) -> ReplicationState:
    """Return the snapshot's state without the revoked clusters, and with the current tokens, filters and CAs."""
    known = {} if current is None else {site.cluster_id: site for site in current.known_sites()}
    parts = [part for part in (current, current and current.upstream) if part is not None]
    entries = {entry.site.cluster_id: entry for part in parts for entry in (*part.secondaries, *part.siblings)}

    def remaining(secondaries: tuple[Secondary, ...]) -> Iterator[Secondary]:
        for secondary in secondaries:
            trusted = [site for site in (secondary.site, *secondary.downstream) if site.cluster_id in known]
            if entry := next((entries[site.cluster_id] for site in trusted if site.cluster_id in entries), None):
                yield entry
            elif secondary.site in trusted:  # it has been promoted since
                promoted, *downstream = (known[site.cluster_id] for site in trusted)
                yield replace(secondary, site=promoted, downstream=tuple(downstream), former_downstream=())

    def restrict(part: ReplicationState, invitations: tuple[Invitation, ...]) -> ReplicationState:
        secondaries = tuple(remaining(part.secondaries))
        superseded = None
        if part.superseded is not None and part.superseded.site.cluster_id in known:
            superseded = replace(part.superseded, site=known[part.superseded.site.cluster_id])
        ids = {secondary.id for secondary in secondaries}
        dr_ids = {secondary.id for secondary in secondaries if secondary.mode is Mode.DR}
        reserved = reserve_filters(invitation for invitation in invitations if invitation.id in dr_ids)
        return replace(
            part,
            secondaries=secondaries,
            siblings=tuple(remaining(part.siblings)),
            announce_to=tuple(name for name in part.announce_to if name in ids),
            invitations=(*reserved, *(invitation for invitation in invitations if invitation.id not in ids)),
            primary=None if part.primary is None else known.get(part.primary.cluster_id),
            superseded=superseded,
            upstream=None if part.upstream is None else restrict(part.upstream, part.upstream.invitations),
        )

    if current is None:
        return restrict(earlier, reserve_filters((*earlier.secondaries, *earlier.invitations)))
    return restrict(earlier, (*current.invitations, *reserve_filters(current.secondaries)))
