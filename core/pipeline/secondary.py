"""Gives a write on a performance secondary the same result that it would have on the primary.

The primary validates a write that changes shared records. This module covers the rest: a write that changes nothing in
a stale copy, a write that rests on an unchecked listing or a rejection from a stale copy, and the use count of a
token and the approval of a request, which only this cluster stores.
"""

import contextlib
import hashlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

import msgspec

from holdfast.core import tokens
from holdfast.core.mounts.moved_secrets import gone, may_be_excluded
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, CallKind, Write
from holdfast.core.pipeline.committer import Committer, Reevaluate
from holdfast.core.pipeline.delegation import CallerDelegate
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.core.pipeline.role import ClusterRole, Primary, has_shared_key
from holdfast.core.request import Operation, Response
from holdfast.core.tokens import AuthenticatedToken, global_store, store
from holdfast.proto.errors import (
    NO_ROUTE,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.transaction import Transaction

_CLAIM_BYTES = 16


@dataclass(eq=False, repr=False)
class SecondaryWrites:
    """The extra steps of a write on a performance secondary. Each may raise Reevaluate to restart the evaluation."""

    admission: Admission
    committer: Committer
    role: Callable[[], ClusterRole]
    token_locks: KeyedLocks

    @property
    def primary(self) -> Primary | None:
        """The interface to the primary cluster; None unless this cluster is a performance secondary."""
        return self.role().primary

    async def confirm_result(self, write: Write, txn: Transaction, admitted: Admitted, response: Response) -> None:
        """Catch up with the primary before acknowledging a write that the primary cannot validate.

        Such a write found nothing to change, or rests on a listing that is not a precondition.
        """
        if not (_needs_confirmation(write, admitted) and _acknowledges(admitted, response)):
            return
        if txn.listed or not has_shared_key(txn.savepoint().written):
            route = admitted.route
            await self._catch_up(write, b"" if route.mount is None else txn.physical(route.view_prefix))

    async def confirm_rejection(self, write: Write, admitted: Admitted, error: HoldfastError) -> None:
        """Catch up with the primary before rejecting a write, since the rejection may be caused by stale data.

        If the primary is unreachable, the rejection is returned unconfirmed. NotFound is the exception and always
        requires catching up, because clients take it as proof that there is nothing left to delete.
        """
        if isinstance(error, NotFound) and not admitted.context.operation.writes:
            await self._check_not_lost_in_promotion(admitted)
            await self._confirm_missing_secret(write, admitted)
        if self.primary is None or admitted.is_public or not _needs_confirmation(write, admitted):
            return
        if isinstance(error, Unauthenticated | PermissionDenied | Unavailable | OutcomeUnknown | Fatal):
            return
        if self.primary.reachable or isinstance(error, NotFound):
            await self._catch_up(write)

    async def _check_not_lost_in_promotion(self, admitted: Admitted) -> None:
        """Raise if a read is in a KV mount that has had no data since a filtered secondary was promoted."""
        gaps, txn, route = self.role().gaps, admitted.target.txn, admitted.route
        if not gaps or route.mount is None or route.mount.unused or txn.physical(route.view_prefix) not in gaps:
            return
        if await may_be_excluded(txn, route):
            raise gone(
                "the promoted cluster had no data for this mount, which its paths filter may have excluded: run"
                " `holdfast operator replication unsent apply` at the old primary. If the mount is meant to be empty,"
                " write a secret to it"
            )

    async def _confirm_missing_secret(self, write: Write, admitted: Admitted) -> None:
        """Raise unless a read found nothing because nothing exists. Only the primary knows what a filter excludes."""
        primary, txn = self.primary, admitted.target.txn
        if primary is None or not primary.is_filtered or write.caught_up:
            return
        if not await may_be_excluded(txn, admitted.route):
            return
        if not primary.reachable:
            raise Unavailable(
                "this secondary has no data for the mount, and cannot ask its primary whether a paths filter excludes"
                " it: retry, or read from the primary"
            )
        try:
            await self._catch_up(write, txn.physical(admitted.route.view_prefix))
        except FailedPrecondition:
            raise gone("the paths filter of this secondary excludes the mount: read from the primary") from None

    async def confirm_missing_route(self, write: Write, error: NotFound) -> None:
        """Catch up with the primary before rejecting a write to a mount or namespace that this secondary lacks."""
        is_client_write = write.call.request.operation.writes and write.call.kind is not CallKind.INTERNAL
        if error.details == NO_ROUTE and is_client_write and not write.caught_up:
            await self._catch_up(write)

    async def _catch_up(self, write: Write, mount: bytes = b"") -> None:
        if self.primary is not None:
            await write.call.trail.decision()
            await self.primary.catch_up(timeout_s=write.call.deadline.remaining_s(), mount=mount)
            write.caught_up = True
            raise Reevaluate

    @contextlib.asynccontextmanager
    async def token_turn(self, write: Write, accessor: str) -> AsyncIterator[None]:
        """Run the requests of one limited-use token one at a time.

        A write reserves a use of the token before it is sent to the primary (`claim_use`). With this lock, a request
        never sees the reservation of another request that is still running. This request's reservation is released if
        the primary certainly did not commit its write.
        """
        async with self.token_locks.hold(accessor):
            try:
                yield
            except Unavailable:
                if write.use_claim:
                    await self._release_use(write)
                raise

    async def claim_use(self, write: Write, txn: Transaction, token: AuthenticatedToken) -> None:
        """Reserve one use of a limited-use token in its local record, before the primary commits the write."""
        if not has_shared_key(txn.savepoint().written) or _owns_pending_use(write, token):
            return
        await write.call.trail.decision()  # nothing is proposed before the request is audited
        write.use_claim = write.use_claim or _claim_of(write) or self.committer.runtime.random_bytes(_CLAIM_BYTES)

        async def claim(txn: Transaction) -> None:
            token = await self.admission.recognize(write.call, txn)
            check_use_left(write, token)
            left = token.entry.num_uses - _has_abandoned_use(write, token)
            entry = msgspec.structs.replace(token.entry, num_uses=left, pending_use=write.use_claim)
            store.store(txn.view(tokens.tokens_prefix(token.scope)), token, entry)

        try:
            await self.committer.commit_change(write.call, claim)
        finally:
            write.call.committed = False
        raise Reevaluate

    async def _release_use(self, write: Write) -> None:
        async def release(txn: Transaction) -> None:
            token = await self.admission.recognize(write.call, txn)
            if token.entry.pending_use == write.use_claim:
                entry = msgspec.structs.replace(token.entry, pending_use=msgspec.UNSET)
                store.store(txn.view(tokens.tokens_prefix(token.scope)), token, entry)

        with contextlib.suppress(Unauthenticated, Unavailable, OutcomeUnknown):  # the use then counts as spent
            await self.committer.commit_change(write.call, release)
        write.call.committed = write.call.deadline.sent = False

    async def claim_approval(self, write: Write, txn: Transaction) -> None:
        """Reserve the approval that a write unwraps, before the primary commits it. Call `check_approval_unused` first.

        The wrapping token is deleted only after that commit, which would not stop a concurrent or repeated unwrapping.
        """
        token = write.call.wrapping_token
        if token is None or token.entry.pending_use or not has_shared_key(txn.savepoint().written):
            return
        await write.call.trail.decision()  # nothing is proposed before the request is audited
        claim = _claim_of(write) or self.committer.runtime.random_bytes(_CLAIM_BYTES)
        if await self._swap_claim(write, token, expected=b"", claim=claim):
            write.approval_claim = claim
        raise Reevaluate

    async def release_approval(self, write: Write) -> None:
        """Release the approval that a write reserved. The primary must certainly not have committed that write."""
        token = write.call.wrapping_token
        if token is None or not write.approval_claim:
            return
        with contextlib.suppress(Unavailable, OutcomeUnknown):  # the approval then counts as used
            await self._swap_claim(write, token, expected=write.approval_claim, claim=b"")
        write.call.deadline.sent = False

    async def _swap_claim(self, write: Write, token: AuthenticatedToken, *, expected: bytes, claim: bytes) -> bool:
        """Replace a token's reservation if it is the expected one, and return whether it was."""

        async def swap(txn: Transaction) -> bool:
            view = txn.view(tokens.tokens_prefix(token.scope))
            entry = await store.entry_at(view, token.hash)
            if entry is None or (entry.pending_use or b"") != expected:
                return False
            store.store(view, token, msgspec.structs.replace(entry, pending_use=claim or msgspec.UNSET))
            return True

        try:
            return await self.committer.commit_change(write.call, swap)
        finally:
            write.call.committed = False


def check_approval_unused(write: Write) -> None:
    """Raise InvalidArgument if another request has reserved the approval that a write unwraps."""
    token = write.call.wrapping_token
    if token is None or not token.entry.pending_use:
        return
    if token.entry.pending_use != (write.approval_claim or _claim_of(write)):
        raise InvalidArgument(
            "the wrapping token was already used, by a request that is still running or whose outcome is unknown: check"
            " whether the approved write took effect before you request it again",
            field="token",
        )


def check_use_left(write: Write, token: AuthenticatedToken) -> None:
    """Raise Unauthenticated if the token's last use went to a write whose outcome is unknown."""
    if token.entry.num_uses == 1 and _has_abandoned_use(write, token):
        raise Unauthenticated(tokens.INVALID_TOKEN_MESSAGE)


async def count_use(write: Write, txn: Transaction, token: AuthenticatedToken) -> None:
    """Count this request's use of a limited-use token, and any uncounted use that an earlier request reserved."""
    view = txn.view(tokens.tokens_prefix(token.scope))
    if _has_abandoned_use(write, token):
        await tokens.use(view, token)
    await tokens.use(view, token)


def _claim_of(write: Write) -> bytes:
    """Return a value that a request shares with its retries and with no other request; empty without a request id."""
    identity = write.call.guess()
    return identity and hashlib.sha256(identity).digest()[:_CLAIM_BYTES]


def _owns_pending_use(write: Write, token: AuthenticatedToken) -> bool:
    pending = token.entry.pending_use
    return bool(pending) and pending == (write.use_claim or _claim_of(write))


def _has_abandoned_use(write: Write, token: AuthenticatedToken) -> bool:
    return bool(token.entry.pending_use) and not _owns_pending_use(write, token)


def _needs_confirmation(write: Write, admitted: Admitted) -> bool:
    route = admitted.route
    writes = admitted.context.operation.writes and not route.spec.reads and route.spec.action is None
    return writes and not write.caught_up and (route.view_prefix.startswith("shared/") or _names_global_key(admitted))


def _names_global_key(admitted: Admitted) -> bool:
    """Return whether a request to a cluster-local system mount acts on a token of the replicated store."""
    accessor = admitted.context.data.get("accessor")
    return admitted.route.mount is None and isinstance(accessor, str) and global_store.is_global(accessor)


def _acknowledges(admitted: Admitted, response: Response) -> bool:
    """Return whether a response tells the client that replicated data is now as requested.

    A credential, a signature or a lookup does not: it is computed from this secondary's copy of the data, like a read.
    """
    if response.refusal or response.login or response.auth or response.lease or response.act:
        return False
    if isinstance(delegate := admitted.context.delegate, CallerDelegate) and delegate.reached_shared:
        return True  # a KV copy, move or restore; those within local mounts must work without the primary
    if admitted.context.operation is not Operation.UPDATE or (response.data is None and response.raw is None):
        return True
    return admitted.route.mount is not None and admitted.route.spec.serialize is True
