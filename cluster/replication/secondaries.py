"""What a primary decides about its secondaries: who is let in, what each gets, and what it does without them."""

from __future__ import annotations

import hashlib
import hmac

from msgspec.structs import replace

from holdfast.cluster.replication.records import (
    Filter,
    Invitation,
    Mode,
    ReplicationState,
    Role,
    Secondary,
    Site,
    reserve_filters,
)
from holdfast.cluster.replication.state_writer import ReplicationStateWriter
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, NotFound, PermissionDenied
from holdfast.storage.batch import Batch

SECRET_BYTES = 32
INVITATIONS_MAX, SECONDARIES_MAX = 16, 16


class Secondaries(ReplicationStateWriter):
    """See the module."""

    async def enable_primary(self, mode: Mode = Mode.DR) -> ReplicationState:
        """Begin the first epoch. A cluster that is a primary stays as it is. A performance secondary becomes one to its
        own secondaries for disaster recovery."""
        standing = self._standings.current
        follows = standing is not None and standing.role is Role.SECONDARY and standing.mode is Mode.PERFORMANCE
        if standing is None or (follows and mode is Mode.DR):
            return await self._store(
                ReplicationState(role=Role.PRIMARY, epochs=self._next((), after=0), upstream=standing)
            )
        return self._primary(mode)

    async def invite(
        self,
        name: str,
        *,
        ttl_s: int,
        public_key: bytes = b"",
        mode: Mode = Mode.DR,
    ) -> bytes:
        """Let a secondary in, once. Returns the secret of its token. A filter for this id stays in force."""
        standing = self._primary(mode)
        now_ms = self._runtime.now_ms()
        valid = tuple(one for one in standing.invitations if one.expires_ms > now_ms and one.id != name)
        if any(known.id == name for known in standing.secondaries):
            raise AlreadyExists("there is a secondary of this id: revoke it first, or choose another id")
        if len(valid) >= INVITATIONS_MAX or len(standing.secondaries) >= SECONDARIES_MAX:
            raise FailedPrecondition(f"a primary has at most {SECONDARIES_MAX} secondaries: revoke one first")
        inherited = self.filter_of(name) or Filter()
        if inherited.active and mode is Mode.DR:
            raise FailedPrecondition(
                "this id has a paths filter, and a DR secondary receives all data: choose another id, or delete the"
                " filter"
            )
        reserved = reserve_filters(one for one in standing.invitations if one.expires_ms <= now_ms and one.id != name)
        secret = self._runtime.random_bytes(SECRET_BYTES)
        invitation = Invitation(
            id=name,
            secret_hash=_hash(secret),
            expires_ms=now_ms + ttl_s * 1000,
            public_key=public_key,
            mode=mode,
            filter=inherited,
        )
        await self._store(replace(standing, invitations=(*reserved, *valid, invitation)))
        return secret

    async def admit(self, secret: bytes, public_key: bytes, site: Site, mode: Mode = Mode.DR) -> Secondary:
        """Use an invitation up. Raises PermissionDenied."""
        standing = self._primary()
        found = next((i for i in standing.invitations if hmac.compare_digest(i.secret_hash, _hash(secret))), None)
        if found is None or found.expires_ms <= self._runtime.now_ms():
            raise PermissionDenied("the secondary token is not valid (any more): it is used once, within its time")
        if found.public_key and not hmac.compare_digest(found.public_key, public_key):
            raise PermissionDenied("the secondary token was made for another cluster's key")
        if found.mode is not mode:
            raise FailedPrecondition(f"the secondary token is for {found.mode.value}: enable that")
        secondary = Secondary(
            id=found.id, site=site, since_ms=self._runtime.now_ms(), mode=found.mode, filter=found.filter
        )
        left = tuple(one for one in standing.invitations if one is not found)
        others = tuple(one for one in standing.secondaries if one.site.cluster_id != site.cluster_id)
        left += reserve_filters(one for one in standing.secondaries if one not in others)
        await self._store(replace(standing, invitations=left, secondaries=(*others, secondary)))
        return secondary

    async def revoke(self, name: str, more: Batch | None = None) -> None:
        """Let a secondary in no more, whether it has used its token or not. more: committed in the same batch."""
        standing = self._primary()
        secondaries = tuple(one for one in standing.secondaries if one.id != name)
        invitations = tuple(one for one in standing.invitations if one.id != name)
        if (secondaries, invitations) == (standing.secondaries, standing.invitations):
            raise NotFound("there is no secondary of this id: see the status")
        holders: tuple[Secondary | Invitation, ...] = (*standing.secondaries, *standing.invitations)
        invitations += reserve_filters(one for one in holders if one.id == name)
        announce_to = tuple(one for one in standing.announce_to if one != name)
        await self._store(
            replace(standing, secondaries=secondaries, invitations=invitations, announce_to=announce_to), more
        )

    async def filter(self, name: str, wanted: Filter) -> None:
        """Change what a secondary gets, which may not have used its token yet. It learns so with its next question, and
        compares."""
        standing = self._primary(Mode.PERFORMANCE)
        made = standing.with_filters({name: wanted})
        if made == standing and self.filter_of(name) != wanted:
            raise NotFound("there is no performance secondary of this id: see the status")
        await self._store(made)

    def filter_of(self, name: str) -> Filter | None:
        """What a performance secondary gets; None where there is none of this id."""
        standing = self._standings.current
        known: tuple[Secondary | Invitation, ...] = ()
        if standing is not None:
            known = (*standing.secondaries, *standing.invitations)
        return next((one.filter for one in known if one.id == name and one.mode is Mode.PERFORMANCE), None)

    async def stop_writes_after(self, seconds: int) -> ReplicationState:
        """After how long without a secondary this primary takes no writes; 0 for never."""
        return await self._store(replace(self._primary(), stop_writes_after_s=seconds))

    async def secondary_says(self, name: str, site: Site, heirs: tuple[Site, ...]) -> None:
        """A secondary has other nodes or secondaries of its own, or one of these took its place."""
        standing = self._primary()
        found = next((one for one in standing.secondaries if one.id == name), None)
        if found is None or site.cluster_id not in {one.cluster_id for one in (found.site, *found.heirs)}:
            return
        changed = replace(found, site=site, heirs=heirs)
        if changed != found:
            secondaries = tuple(changed if one is found else one for one in standing.secondaries)
            await self._store(replace(standing, secondaries=secondaries))


def _hash(secret: bytes) -> bytes:
    return hashlib.sha256(b"holdfast secondary token\x00" + secret).digest()
