"""ACME authorizations and challenges, by which a client proves control of a host over HTTP, TLS or DNS.

One write marks a challenge as processing. The leader then validates it, and a second write records the result. If the
node crashes in between, the engine's periodic task finds the marker and repeats the validation.
"""

import asyncio
from datetime import UTC, datetime
from typing import Any

import msgspec

from holdfast.core.plugin import SideEffect, StorageView
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, SideEffectContext
from holdfast.engines.pki import records
from holdfast.engines.pki.acme import accounts, nonces, orders, store
from holdfast.engines.pki.acme.directory import AcmeRequest, AcmeResponse, account_of
from holdfast.engines.pki.acme.problems import Problem, malformed
from holdfast.engines.pki.acme.store import Authorization, Order
from holdfast.engines.pki.acme.validation import Challenge, check

ABANDONED_AFTER_S = 2 * SIDE_EFFECT_S
"""The number of seconds after which a challenge that is still processing is considered abandoned."""

_PAUSE_S = 2.0
"""The delay between validation attempts, in case the client's response has not propagated yet."""

_SPARE_S = 2.0
_RETENTION_DAYS = 3
_PAGE = 100


async def read(request: AcmeRequest) -> AcmeResponse:
    """Read or deactivate an authorization."""
    name, authorization = await _load_own_authorization(request)
    if request.message.payload:
        if request.message.fields().get("status") != store.DEACTIVATED:
            raise malformed("the only allowed update of an authorization is deactivation")
        authorization = msgspec.structs.replace(authorization, status=store.DEACTIVATED)
        records.save(request.view, store.storage_path("authz", name), authorization)
    status = authorization.status
    if status == store.PENDING and authorization.expires <= request.now:
        status = store.INVALID
    body: dict[str, Any] = {
        "identifier": {"type": authorization.kind, "value": authorization.value},
        "status": store.PENDING if status == store.PROCESSING else status,
        "expires": _time(authorization.expires),
        "challenges": [_challenge_to_response(request, name, authorization, kind) for kind in authorization.tokens],
    }
    if authorization.wildcard:
        body["wildcard"] = True
    return AcmeResponse(body, headers=(("Retry-After", "1"),) if status == store.PROCESSING else ())


async def respond(request: AcmeRequest) -> AcmeResponse:
    """Start validating a challenge, or only return its status for a POST-as-GET request."""
    name, authorization = await _load_own_authorization(request)
    kind = request.ctx.fields["challenge"]
    if kind not in authorization.tokens:
        raise malformed("the authorization has no challenge of this type")
    abandoned = authorization.status == store.PROCESSING and authorization.since < request.now - ABANDONED_AFTER_S
    side_effect = None
    if request.message.payload and (authorization.status == store.PENDING or abandoned):
        if authorization.expires <= request.now:
            raise malformed("the authorization has expired: create a new order")
        # The role limits the hosts that a node contacts, and it may have changed since the order was created.
        value = f"*.{authorization.value}" if authorization.wildcard else authorization.value
        orders.check_names(request.directory.role, ((authorization.kind, value),))
        authorization = msgspec.structs.replace(
            authorization, status=store.PROCESSING, challenge=kind, since=request.now
        )
        records.save(request.view, store.storage_path("authz", name), authorization)
        request.view.put(f"acme/checks/{name}", b"1")
        side_effect = _validation_action(name, _challenge(authorization, request.key, request.directory.config))
    up = f'<{request.url("authorization", name)}>;rel="up"'
    return AcmeResponse(
        _challenge_to_response(request, name, authorization, kind), headers=(("Link", up),), side_effect=side_effect
    )


def _validation_action(name: str, challenge: Challenge) -> SideEffect:
    results: list[Problem | None] = []

    async def look(context: SideEffectContext) -> None:
        results.append(await _validate_with_retries(challenge, context.until.remaining_s() - _SPARE_S))

    async def record(view: StorageView) -> None:
        await _record_result(view, name, results[0])

    return SideEffect(do=look, record=record, destination=challenge.host)


async def _validate_with_retries(challenge: Challenge, within_s: float) -> Problem | None:
    """Retry validation until it succeeds or times out. Return None on success, or else the last problem."""
    problem: Problem | None = Problem("connection", "the validation of the host timed out")
    try:
        async with asyncio.timeout(within_s):
            while True:
                try:
                    await check(challenge)
                    return None
                except Problem as error:
                    problem = error
                await asyncio.sleep(_PAUSE_S)
    except TimeoutError:
        return problem


async def _record_result(view: StorageView, name: str, problem: Problem | None) -> None:
    view.delete(f"acme/checks/{name}")
    path = store.storage_path("authz", name)
    authorization = await records.find(view, path, Authorization)
    if authorization is None or authorization.status != store.PROCESSING:
        return
    status, document = (store.VALID, None) if problem is None else (store.INVALID, problem.to_response)
    records.save(view, path, msgspec.structs.replace(authorization, status=status, problem=document))


def _challenge(authorization: Authorization, key: str, config: store.Config) -> Challenge:
    token = authorization.tokens[authorization.challenge]
    return Challenge(
        kind=authorization.challenge,
        host=authorization.value,
        token=token,
        answer=accounts.key_authorization(token, key),
        resolver=config.dns_resolver,
        allowed=config.allowed_addresses,
    )


async def _load_own_authorization(request: AcmeRequest) -> tuple[str, Authorization]:
    name = request.ctx.fields["authorization"]
    authorization = await store.load(request.view, "authz", name, Authorization)
    if authorization.account != request.account_id:
        raise Problem("unauthorized", "the authorization belongs to another account")
    return name, authorization


def _challenge_to_response(request: AcmeRequest, name: str, authorization: Authorization, kind: str) -> dict[str, Any]:
    tried = authorization.challenge == kind
    body: dict[str, Any] = {
        "type": kind,
        "url": request.url("challenge", name, kind),
        "token": authorization.tokens[kind],
        "status": authorization.status if tried else store.PENDING,
    }
    if tried and authorization.status == store.VALID:
        body["validated"] = _time(authorization.since)
    if tried and authorization.problem:
        body["error"] = authorization.problem
    return body


def _time(unix_s: int) -> str:
    return rfc3339(datetime.fromtimestamp(unix_s, UTC))


async def run_acme_step(context: PeriodicContext, view: StorageView) -> bool:
    """Validate one abandoned challenge, or delete a page of expired records. Return whether work may remain."""
    async for name in scan(view, "acme/checks"):
        if await context.attempt(f"acme/checks/{name}", _validate_abandoned, view, name, context.now.timestamp()):
            return True
    return await _delete_expired(context, view)


async def _validate_abandoned(view: StorageView, name: str, now_s: float) -> bool:
    authorization = await records.find(view, store.storage_path("authz", name), Authorization)
    if authorization is None or authorization.status != store.PROCESSING:
        view.delete(f"acme/checks/{name}")
        return True
    if authorization.since >= now_s - ABANDONED_AFTER_S:
        return False
    account = await account_of(view, authorization.account)
    if account is None:
        raise MissingRecord("the account of an ACME authorization is missing")
    challenge = _challenge(authorization, account.key, await store.config(view))
    await _record_result(view, name, await _validate_with_retries(challenge, SIDE_EFFECT_S / 3))
    return True


async def _delete_expired(context: PeriodicContext, view: StorageView) -> bool:
    """Delete a page of expired nonces, orders or authorizations. Return whether any were deleted."""
    if context.purge_time is None:
        return False
    now_s = context.purge_time.timestamp()
    for slot in await view.list("acme/used"):
        if nonces.is_slot_expired(slot.removesuffix("/"), now_s):
            for nonce in await view.list(f"acme/used/{slot.removesuffix('/')}", limit=_PAGE):
                view.delete(f"acme/used/{slot.removesuffix('/')}/{nonce}")
            return True
    for folder in ("orders", "authz"):
        for day in (name.removesuffix("/") for name in await view.list(f"acme/{folder}")):
            if int(day) >= now_s // store.DAY_S - _RETENTION_DAYS:
                continue
            deleted = 0
            async for name in scan(view, f"acme/{folder}/{day}"):
                deleted += bool(await context.attempt(f"acme/{folder}/{day}/{name}", _delete, view, folder, day, name))
                if deleted == _PAGE:
                    break
            if deleted:
                return True
    return False


async def _delete(view: StorageView, folder: str, day: str, name: str) -> bool:
    path = f"acme/{folder}/{day}/{name}"
    if folder == "orders" and (order := await records.find(view, path, Order)) is not None:
        view.delete(f"acme/of/{order.account}/{day}-{name}")
    view.delete(path)
    return True
