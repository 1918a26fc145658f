"""Turns a handler's response into the client's response, in the request's own transaction.

The steps are: issue the token of a login, register the lease, record the intent of a side effect, and wrap the
response.
"""

import base64
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial

import msgspec

from holdfast.core.identity import identity_prefix
from holdfast.core.identity.login import with_stored_spelling
from holdfast.core.identity.mfa.codes import from_headers
from holdfast.core.identity.mfa.logins import LoginOrigin, enforce_login_mfa
from holdfast.core.identity.sites import site_of
from holdfast.core.imports.state import check_activated, is_activated
from holdfast.core.leases import revocation_jobs, store
from holdfast.core.leases.engine_calls import private_bytes
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.holders import earlier, schedule_check
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.times import lifetime_s, longest_s, next_slot
from holdfast.core.logins import single_use
from holdfast.core.logins.accounts import with_account_id
from holdfast.core.logins.fenced import resolve_unstored_identity
from holdfast.core.logins.token_issue import issue, resolve_entity
from holdfast.core.mounts.table import Kind
from holdfast.core.pipeline.call import Admitted, Call, Evaluated, Write
from holdfast.core.pipeline.side_effects import SideEffectRunner
from holdfast.core.plugin import NewLease
from holdfast.core.plugin.internal.accounts import ACCOUNT_ID
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks
from holdfast.core.plugin.side_effects import CONFIRMED_S, LATE_S, OptionalSideEffect
from holdfast.core.quotas.lease_counts import LeaseReservation
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.request import Response
from holdfast.core.tokens import tokens_prefix, users
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.validity import load_valid_token
from holdfast.core.wrapping import wrap
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unauthenticated
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

# A lease is stored in the transaction of the request that created it, so both commit or neither does.

REF_BYTES = 18
"""The number of random bytes in a lease id."""

IGNORED_PARAMETERS = "Endpoint ignored these unrecognized parameters:"

OnAcmeOrder = Callable[[Sequence[tuple[str, str]], str, str, datetime], None]
"""Receives the identifiers of a finalized ACME order, the namespace ID, the mount's accessor and the time."""


async def register(
    txn: Transaction, admitted: Admitted, lease: NewLease, *, is_unconfirmed: bool = False
) -> LeaseEntry:
    """Store the lease that a response requests.

    is_unconfirmed: the secret has yet to be created by a side effect, so the lease expires soon unless it is confirmed.

    Raises FailedPrecondition for a system mount, and Unauthenticated if the token is no longer valid.
    """
    ctx = admitted.context
    route = admitted.route
    mount = admitted.route.mount
    if mount is None or mount.kind is not Kind.SECRET:
        raise FailedPrecondition("only mounted secrets engines can issue leases")
    max_ttl_s = longest_s(lease.max_ttl_s, mount.config.max_lease_ttl_s, ctx.longest_ttl_s)
    ttl_s = max(1, lifetime_s(lease.ttl_s, ctx.lease_ttl_s or max_ttl_s, max_ttl_s))
    tokens = tokens_prefix(admitted.token.scope)
    holder = admitted.token.entry
    # A batch token expires at its own expiry time, or with its parent token if it has one.
    token = admitted.token.hash or ("" if holder.orphan else holder.parent)
    own_end, own_mount = (None, "") if admitted.token.hash else (holder.expires, holder.mount)
    if own_end is not None:  # no renewal extends such a token, so the response must not promise more
        ttl_s = max(1, min(ttl_s, round((own_end - ctx.now).total_seconds())))
    expires_at = own_end
    if token:
        valid_token = await load_valid_token(txn.view(tokens), token, ctx.now, ctx.auth_mounts)
        if valid_token is None:
            raise Unauthenticated("the token is no longer valid: log in again and send the new token")
        expires_at = earlier(own_end, valid_token.expires_at)
    user = None
    if own_mount and await txn.feature_level() >= FeatureLevel.V0_10:
        user = await users.find_user(txn, tokens, holder)
    name = base64.urlsafe_b64encode(ctx.random_bytes(REF_BYTES)).decode()
    entry = LeaseEntry(
        id=f"{ctx.scope.path}{route.mount_path}{route.path}/{name}",
        issued=ctx.now,
        ttl_s=min(ttl_s, CONFIRMED_S) if is_unconfirmed else ttl_s,
        first_ttl_s=ttl_s,
        max_ttl_s=max_ttl_s,
        due=ctx.now,
        mount=mount.uuid,
        mount_type=mount.type,
        mount_path=ctx.scope.path + route.mount_path,
        mount_view=route.view_prefix,
        options=dict(route.options),
        tokens=tokens,
        token=token,
        token_expires_at=own_end,
        auth_mount=own_mount,
        user=user or msgspec.UNSET,
        entity_id=holder.entity_id,
        creators=msgspec.UNSET if admitted.token.hash else holder.creators,
        renewable=lease.renewable,
        private=private_bytes(lease, mount.type),
        unconfirmed_until=next_slot(ctx.now + timedelta(seconds=LATE_S)) if is_unconfirmed else None,
        generation=await revocation_jobs.generation(txn.view(LEASES_PREFIX)),
    )
    store.add(txn.view(LEASES_PREFIX), schedule_check(entry, expires_at))
    return entry


def add_lenient_fields(call: Call, response: Response) -> Response:
    """If a request ignores unknown parameters, add the warning about them and the mount type, as Vault does.

    A response from another node already has both.
    """
    if not (call.request.vault_api or call.request.ignore_unknown) or call.route is None or response.mount_type:
        return response
    warnings = *response.warnings, *ignored_parameters_warning(() if response.used_undeclared else call.route.ignored)
    return msgspec.structs.replace(response, mount_type=call.route.mount_type, warnings=warnings)


def ignored_parameters_warning(names: tuple[str, ...]) -> tuple[str, ...]:
    """Return Vault's warning about ignored parameters, or nothing if there are none."""
    return (f"{IGNORED_PARAMETERS} [{' '.join(sorted(names))}]",) if names else ()


@dataclass(eq=False, repr=False)
class Postprocessor:
    """Processes the login, lease, side effect and wrapping of a response. batch: issues batch tokens."""

    batch: BatchTokens
    quotas: LeaseQuotas
    side_effects: SideEffectRunner
    on_acme_order: OnAcmeOrder
    methods: Mapping[str, Hooks]

    async def finish(
        self,
        write: Write,
        admitted: Admitted,
        response: Response,
        *,
        without_primary: bool,
        is_fenced_bearer: bool = False,
    ) -> Evaluated:
        """Return the response for the client. If this raises, the request has no effect."""
        call = write.call
        txn = admitted.target.txn
        if isinstance(response.act, OptionalSideEffect) and not await is_activated(txn):
            response = msgspec.structs.replace(response, act=None)
        side_effect = response.act
        entry = None
        intent = None
        if response.acme_identifiers and (mount := admitted.route.mount) is not None:
            context = admitted.context
            self.on_acme_order(response.acme_identifiers, context.scope.id, mount.accessor, context.now)
            response = msgspec.structs.replace(response, acme_identifiers=())
        if response.login is not None:
            response = await self._complete_login(
                call, admitted, response, without_primary=without_primary, is_fenced_bearer=is_fenced_bearer
            )
            if response.refusal or not (response.auth or {}).get("client_token"):
                return Evaluated(response)  # no token yet, so nothing to wrap
        if side_effect is not None:
            await self.side_effects.reserve(write, admitted, side_effect)
        if response.lease is not None:
            await self._reserve_lease(write, admitted)
            entry = await register(txn, admitted, response.lease, is_unconfirmed=side_effect is not None)
            response = msgspec.structs.replace(
                response,
                lease=None,
                lease_id=entry.id.removeprefix(admitted.context.scope.path),
                lease_duration_s=entry.first_ttl_s,
                renewable=entry.renewable,
            )
        lease_name = "" if entry is None else entry.ref
        if side_effect is not None:
            await check_activated(txn)
            response = msgspec.structs.replace(response, act=None)
            intent = self.side_effects.intended(side_effect, admitted, entry)
        has_content = response.data is not None or response.auth is not None or response.raw is not None
        if call.request.wrap_ttl_s and has_content and response.wrap_info is None:
            if admitted.is_public and response.auth is None:  # would let any client fill the storage
                raise InvalidArgument(
                    "responses of unauthenticated endpoints cannot be wrapped, except logins: send the"
                    " request without a wrap TTL",
                    field="wrap_ttl",
                )
            ctx = admitted.context
            path = admitted.target.namespace_path.path
            ttl_s = call.request.wrap_ttl_s
            wrapper = partial(wrap, scope=ctx.scope, path=path, ttl_s=ttl_s, now=ctx.now, random_bytes=ctx.random_bytes)
            if intent is None:
                response = msgspec.structs.replace(await wrapper(txn, response), follow_up=response.follow_up)
            else:  # wrap later, because the side effect may add fields
                intent = msgspec.structs.replace(intent, wrap=wrapper)
        return Evaluated(response, intent, lease_name)

    def ended(self, write: Write) -> None:
        """Release the request's quota reservation, whether its write committed, failed or has an unknown outcome."""
        if write.reservation is not None:
            self.quotas.ended(write.reservation, given=write.call.committed, unknown=write.call.deadline.sent)

    async def _reserve_lease(self, write: Write, admitted: Admitted) -> None:
        """Reserve a lease under the lease count quotas. Raises Overloaded if a quota is exhausted."""
        route = admitted.route
        scope = admitted.context.scope
        if write.reservation is None:
            write.reservation = LeaseReservation(f"{scope.path}{route.mount_path}{route.path}")
        await self.quotas.admit(write.reservation, admitted.target.txn, scope)

    async def _complete_login(
        self, call: Call, admitted: Admitted, response: Response, *, without_primary: bool, is_fenced_bearer: bool
    ) -> Response:
        target = admitted.target
        route = admitted.route
        context = admitted.context
        txn = target.txn
        now = context.now
        random_bytes = context.random_bytes
        login = response.login
        at = response.login_at
        assert login is not None, "checked by finish()"
        if at is None:
            assert route.mount is not None, "only a mounted auth method can return a login"
            codes = from_headers(call.request.mfa)
            at = LoginOrigin(route.mount, route.mount_path, target.namespace_path.path, context.scope, codes)
            if login.single_use is not None:
                await single_use.consume(txn, login.single_use, context.now)
        if at.waiting or ACCOUNT_ID not in login.known:
            login = await with_account_id(txn, login, at, self.methods.get(at.mount.type, NO_HOOKS))
        site = await site_of(txn, at.scope, at.mount)
        login = await with_stored_spelling(txn.view(identity_prefix(at.scope)), at.mount.accessor, login, site)
        address = call.request.remote_address
        unstored = None
        if is_fenced_bearer:
            unstored = await resolve_unstored_identity(login, txn, at, remote_address=address, now=now)
        if unstored is None:
            entity_id, identity = await resolve_entity(
                login,
                txn,
                at,
                remote_address=address,
                now=now,
                random_bytes=random_bytes,
                without_primary=without_primary,
            )
        else:
            entity_id = unstored.entity_id
            identity = unstored
        mfa_response = await enforce_login_mfa(txn, login, at, entity_id, identity, now=now, random_bytes=random_bytes)
        if mfa_response is not None:
            return mfa_response
        call.trail.issued_token, auth, warnings = await issue(
            login,
            txn,
            at,
            entity_id=entity_id,
            identity_policies=identity.policies,
            now=now,
            random_bytes=random_bytes,
            batch=self.batch,
            system_s=context.longest_ttl_s,
            default_s=context.token_ttl_s,
            unstored_identity=unstored,
        )
        return msgspec.structs.replace(
            response, login=None, login_at=None, auth=auth, warnings=(*response.warnings, *warnings)
        )
