"""Reports what a token's policies allow and what the token did, even after it was revoked."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import msgspec

from holdfast.core import tokens
from holdfast.core.access.evaluator import Routes, Services
from holdfast.core.access.reach import Reach
from holdfast.core.audit.accessors import find_accessor
from holdfast.core.audit_search.lines import Limit
from holdfast.core.audit_search.messages import HASH_PREFIX, SUCCESS, Filter, Group, Query
from holdfast.core.audit_search.parameters import (
    describe_coverage,
    describe_groups,
    hash_credential,
    requested_period,
    requested_timeout_s,
)
from holdfast.core.identity import cached_policies_of, with_identity
from holdfast.core.identity.login_metadata import find_login_alias, with_login_metadata
from holdfast.core.identity.names import find_names
from holdfast.core.identity_templates import EntityPolicies, Subject
from holdfast.core.mounts.scope import ROOT_ID, Scope
from holdfast.core.namespaces.table import Namespaces, stored_namespaces
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import paced
from holdfast.core.policy.acl import Acl
from holdfast.core.policy.rules import Capability
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken, TokenEntry, global_store
from holdfast.core.tokens.batch import BATCH_PREFIX
from holdfast.proto.errors import InvalidArgument, PermissionDenied
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

DEFAULT_HOURS = 720

RULES_MAX = 2000
"""The maximum number of rules in a response."""

_ACTIVITY = ("namespace", "path", "operation", "outcome")
_CALLER = ("token_namespace", "namespace", "policies", "entity_id", "display_name")


async def analyze_token(services: Services, ctx: HandlerContext, txn: Transaction) -> dict[str, Any]:
    """Search the audit log for the token, and evaluate its policies as they are now."""
    accessor, token, limit = ctx.data["accessor"], ctx.data["token"], ctx.data["limit"]
    if bool(accessor) == bool(token):
        raise InvalidArgument("provide either accessor or token", field="accessor")
    start, end = requested_period(ctx, DEFAULT_HOURS)
    limits = ("limited_by",) if await txn.feature_level() >= FeatureLevel.V0_10 else ()
    query = Query(
        filter=Filter(accessor=await hash_credential(txn, accessor), token=await hash_credential(txn, token)),
        start=start,
        end=end,
        groupings=(_ACTIVITY, ("remote_address",), (*_CALLER, *limits)),
    )
    result = await services.search.search(txn, ctx.scope, query, requested_timeout_s(ctx))
    requests, addresses, callers = result.groups
    reads = [group for group in requests if group.key[2:] == ("read", SUCCESS)]
    others = [group for group in requests if group.key[2:] != ("read", SUCCESS)]
    reach = await txn.unchecked(_describe_reach(services, ctx, txn, callers))
    return {
        **reach,
        "rules": reach["rules"][:RULES_MAX],
        "requests": result.total,
        "reads": describe_groups(_ACTIVITY[:2], reads[:limit]),
        "activity": describe_groups(_ACTIVITY, others[:limit]),
        "addresses": describe_groups(("remote_address",), addresses[:limit]),
        "truncated": result.groups_truncated
        or max(len(reads), len(others), len(addresses)) > limit
        or len(reach["rules"]) > RULES_MAX,
        **describe_coverage(query, result),
    }


async def _describe_reach(
    services: Services, ctx: HandlerContext, txn: Transaction, callers: Sequence[Group]
) -> dict[str, Any]:
    """Describe the token from the token store if it is valid, and otherwise from its last audit entry."""
    namespaces = await stored_namespaces(txn)
    # Entries without `token_namespace` are from an older release or from a login, which shows the token that it issued.
    last = max((group for group in callers if group.key[2]), key=lambda g: (bool(g.key[0]), g.last), default=None)
    scope = None if last is None else token_scope(namespaces, *last.key[:2])
    if scope is not None and not ctx.scope.contains(scope):  # a parent's token: its policies are not visible here
        last = scope = None
    if (entry := await _look_up(services, ctx, txn, scope or ctx.scope)) is not None:
        status, scope = "valid", scope or ctx.scope
        policies, entity_id, display_name = entry.policies, entry.entity_id, entry.display_name
    elif last is not None and scope is not None:
        status, (policies, entity_id, display_name) = "from_audit_log", last.key[2:5]
    else:
        status, scope, policies, entity_id, display_name = "unknown", ctx.scope, (), "", ""
    entity = await load_entity(txn, scope, entity_id)
    if entity is not None and entry is not None:
        entity = with_login_metadata(entity, await find_login_alias(txn, scope, entry, entity))
    sources = {name: ["token" if entry else "audit log"] for name in policies}
    for name, origins in entity.sources.items() if entity and entry else ():
        sources.setdefault(name, []).extend(origins)
    acl = await services.policies.acl(txn, scope, sorted(sources), entity.subject if entity else None)
    acls = [acl]
    for names, subject in await _load_ceilings(txn, scope, entry, last):
        acls.append(await services.policies.acl(txn, scope, names, subject))
    reach = Reach(services, txn, scope, acls)
    mounts = sorted([*(await Routes.load(services, txn, scope)).table.mounts, "auth/token/", "identity/", "sys/"])
    rules = await ctx.compute(_describe_rules, tuple(acls), tuple((await reach.list_capabilities()).items()))
    ceilings = (entry.ceilings if entry else None) or ()
    limits = {"creator_policies": [sorted(ceiling.policies) for ceiling in ceilings]} if ceilings else {}
    return limits | {
        "status": status,
        "display_name": display_name,
        "entity_id": entity_id,
        "readable_name": (await find_names(txn, ctx.caller.scope, scope, [entity_id])).get(entity_id, ""),
        "namespace": scope.path,
        "policies": sorted(sources),
        "policy_sources": sources,
        "expire_time": rfc3339(entry.expires) if entry and entry.expires else None,
        "root": ROOT_POLICY in sources,
        "rules": rules,
        "mounts": [one async for one in paced(mounts) if ROOT_POLICY in sources or await reach.includes(one)],
    }


async def _load_ceilings(
    txn: Transaction, scope: Scope, entry: TokenEntry | None, last: Group | None
) -> list[tuple[Sequence[str], Subject | None]]:
    """Return the policies of each ceiling, and what fills their templates. last: the token's last audit entries."""
    if entry is not None:
        with suppress(PermissionDenied):  # its entity is disabled or deleted
            token = await with_identity(txn, AuthenticatedToken("", entry, scope))
            return [(one.policies, one.caller.facts) for one in token.ceilings]
        return [(one.policies, None) for one in entry.ceilings or ()]
    if last is None or len(last.key) == len(_CALLER):
        return []
    ceilings: list[tuple[Sequence[str], Subject | None]] = []
    for limit in msgspec.json.decode(last.key[-1], type=tuple[Limit, ...]):
        entity = await load_entity(txn, scope, limit.entity_id or last.key[3])
        ceilings.append((limit.policies, entity.subject if entity else None))
    return ceilings


def token_scope(namespaces: Namespaces, token_namespace: str, request_namespace: str) -> Scope | None:
    """Return the namespace of an audit entry's token, or None if it was not recorded or has been deleted."""
    if token_namespace == ROOT_ID or not request_namespace:  # only its own tokens can use the root namespace
        return namespaces.scope("")
    path = namespaces.paths_by_id.get(token_namespace)
    return None if path is None else namespaces.scope(path)


async def load_entity(txn: Transaction, scope: Scope, entity_id: str) -> EntityPolicies | None:
    """Return an entity's policies and attributes, or None if there is no entity or it is disabled."""
    try:
        return await cached_policies_of(txn, scope, entity_id) if entity_id else None
    except PermissionDenied:
        return None


async def _look_up(services: Services, ctx: HandlerContext, txn: Transaction, scope: Scope) -> TokenEntry | None:
    accessor, token = ctx.data["accessor"], ctx.data["token"]
    if accessor.startswith(HASH_PREFIX):
        accessor = await find_accessor(txn, scope, accessor) or ""
    if token.startswith(HASH_PREFIX) or not (accessor or token):
        return None
    store = await global_store.find_store(txn, scope, accessor or token)
    mounted = (await Routes.load(services, txn, scope)).table.auth_uuids
    if accessor:
        found = await tokens.by_accessor(store, accessor, now=ctx.now, mounted=mounted)
    elif token.startswith(BATCH_PREFIX):
        found = await services.batch.lookup(store, token, now=ctx.now, mounted=mounted, scope=scope)
    else:
        found = await tokens.by_token(store, token, now=ctx.now, mounted=mounted)
    return None if found is None else found.entry


def _describe_rules(
    acls: Sequence[Acl], resultant: Sequence[tuple[str, frozenset[Capability]]]
) -> list[dict[str, Any]]:
    """Describe the patterns of `Reach.list_capabilities`, one more than a response holds at most."""
    merged = [acl.merged_rules() for acl in acls]
    described = []
    for pattern, capabilities in sorted(resultant)[: RULES_MAX + 1]:
        rules = [by_pattern[pattern] for by_pattern in merged if pattern in by_pattern]
        described.append(
            {
                "path": pattern,
                "capabilities": sorted(capability.value for capability in capabilities),
                "conditional": any(rule.conditional for rule in rules),
                "from": [{"policy": source.policy, "line": source.rule.line} for source in rules[0].sources],
            }
        )
    return described
