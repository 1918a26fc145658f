"""Evaluates policies for a hypothetical request, with the checks that admission applies before a handler runs."""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import msgspec

from holdfast.core.mounts.router import MatchedPath
from holdfast.core.mounts.vault_rights import needs_sudo, vault_rights
from holdfast.core.plugin import OperationSpec
from holdfast.core.plugin.effects import EffectRequest
from holdfast.core.policy.acl import AccessRequest, Decision, Reason
from holdfast.core.policy.effects import (
    NOT_GRANTING,
    applicable_effects,
    decide_effect,
    declared_effects,
    describe_denial,
    matched_by_wildcard,
)
from holdfast.core.policy.extensions import extension_of
from holdfast.core.policy.rules import Capability
from holdfast.core.request import Operation

NOT_GRANTED = (Reason.NO_RULE, Reason.MISSING)
"""The denials that do not apply to an operation that declares `delegates`."""

_POLICIES_IGNORED = "policies do not apply to this path: it requires no token, or allows every token"
_NEEDS_NO_GRANT = (
    "this path needs no grant of its own: each read and write that it makes for the caller is authorized instead, so"
    " check the paths of the secrets, such as MOUNT/data/NAME and MOUNT/metadata/NAME"
)


class Outcome(NamedTuple):
    """The result of an evaluation.

    path: the path whose rule decided, which is a canonical path if an effect is denied.
    not_evaluated: the effects that only the handler can check, each with its canonical route.
    """

    decision: Decision
    path: str
    not_evaluated: tuple[str, ...] = ()


async def evaluate(
    decide: Callable[[AccessRequest], Awaitable[Decision]],
    match: Callable[[str, Operation], MatchedPath | None],
    access: AccessRequest,
    prefix: str = "",
    *,
    vault_mode: bool = False,
) -> Outcome:
    """Return the first denial of a request, or else the decision for its own path.

    match: finds a path's route. prefix: the path from the policies' namespace to the request's, which `decide` adds.
    """
    operation = access.operation
    found = match(access.path, operation)
    spec = operation_spec(found, operation)
    if found is None or spec is None:
        return Outcome(await decide(access), access.path)
    sudo = needs_sudo(found.endpoint, declared=found.spec.sudo, vault_mode=vault_mode)
    access = msgspec.structs.replace(access, fields=spec.fields, sudo=sudo)
    if found.spec.unauthenticated or found.spec.every_token:
        return Outcome(Decision(Reason.ALLOWED, detail=_POLICIES_IGNORED), access.path)
    own = await decide(access)
    if spec.delegates and own.reason in NOT_GRANTED:
        return Outcome(Decision(Reason.ALLOWED, detail=_NEEDS_NO_GRANT), access.path)
    if not own.allowed:
        return Outcome(own, access.path)
    if found.spec.caseless:
        lower = found.mount_path + access.path.removeprefix(found.mount_path).lower()
        if not (decision := await decide(msgspec.structs.replace(access, path=lower))).allowed:
            return Outcome(decision, lower)
    extension = matched_by_wildcard(found, own, prefix)
    for effect in declared_effects(found, spec, operation, access.data, extension):
        query = _canonical_query(match, found, access, effect)
        result = await decide_effect(decide, query, effect, own, operation)
        if result is not None and not result.allowed:
            return Outcome(dataclasses.replace(result, detail=describe_denial(effect, result.detail)), query.path)
    pending = tuple(
        f"{declared.effect.name} ({declared.effect.route})"
        for declared in applicable_effects(spec, operation, extension)
        if declared.via.in_handler
    )
    if pending:
        detail = "the deciding rule allows it, but a rule on a route in effects_not_evaluated can still deny it"
        own = dataclasses.replace(own, detail=detail)
    return Outcome(own, access.path, pending)


def access_in_vault_mode(found: MatchedPath | None, access: AccessRequest) -> AccessRequest:
    """Return a policy query with the capabilities that its route needs in Vault mode. An update remains one."""
    if found is None or (rights := vault_rights(found.endpoint)) is None:
        return access
    is_update = access.operation is Operation.CREATE and rights.create is False
    return msgspec.structs.replace(
        access,
        operation=Operation.UPDATE if is_update else access.operation,
        sudo=needs_sudo(found.endpoint, declared=access.sudo, vault_mode=True),
    )


async def void_capabilities(
    decide: Callable[[AccessRequest], Awaitable[Decision]],
    match: Callable[[str, Operation], MatchedPath | None],
    path: str,
    prefix: str,
) -> set[Capability]:
    """Return the capabilities that a wildcard lists for a route that Vault lacks, but does not grant there.

    decide, match, prefix: see `evaluate`.
    """
    void = set()
    for operation in Operation:
        found = match(path if operation is Operation.LIST else path.removesuffix("/"), operation)
        if found is None or extension_of(found.endpoint) is None or (spec := operation_spec(found, operation)) is None:
            continue
        access = AccessRequest(path.removesuffix("/") + "/" if operation is Operation.LIST else path, operation)
        if (extension := matched_by_wildcard(found, await decide(access), prefix)) is not None:
            for effect in declared_effects(found, spec, operation, {}, extension):
                if (await decide(_canonical_query(match, found, access, effect))).reason in NOT_GRANTING:
                    void.add(Capability(operation.value))
    return void


def _canonical_query(
    match: Callable[[str, Operation], MatchedPath | None],
    found: MatchedPath,
    access: AccessRequest,
    effect: EffectRequest,
) -> AccessRequest:
    """Return the policy query for the canonical route of one of a request's effects."""
    path = effect.full_path(found.mount_path)
    path = path.removesuffix("/") + "/" if effect.operation is Operation.LIST else path
    canonical = match(path, effect.operation)
    spec, sudo = operation_spec(canonical, effect.operation), (canonical or found).spec.sudo
    fields = {} if spec is None else spec.fields
    return msgspec.structs.replace(access, path=path, operation=effect.operation, sudo=sudo, fields=fields)


def operation_spec(found: MatchedPath | None, operation: Operation) -> OperationSpec | None:
    """Return the declaration that serves an operation on a route, if any."""
    if found is None:
        return None
    operations = found.spec.operations
    return operations.get(operation) or (operations.get(Operation.UPDATE) if operation is Operation.CREATE else None)
