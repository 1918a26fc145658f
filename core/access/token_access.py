"""Reports what a token's policies allow and what the token did, even after it was revoked."""

from collections.abc import Sequence
from typing import Any

from holdfast.common.policy_patterns import overlaps
from holdfast.core import tokens
from holdfast.core.access.evaluator import Routes, Services
from holdfast.core.audit.accessors import find_accessor
from holdfast.core.audit_search.messages import HASH_PREFIX, SUCCESS, Filter, Group, Query
from holdfast.core.audit_search.parameters import (
    describe_coverage,
    describe_groups,
    hash_credential,
    requested_period,
    requested_timeout_s,
)
from holdfast.core.identity import cached_policies_of
from holdfast.core.identity.login_metadata import find_login_alias, with_login_metadata
from holdfast.core.identity.names import find_names
from holdfast.core.identity_templates import EntityPolicies
from holdfast.core.mounts.scope import ROOT_ID, Scope
from holdfast.core.namespaces.table import Namespaces, stored_namespaces
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.policy.acl import Acl
from holdfast.core.policy.rules import Capability
from holdfast.core.tokens import ROOT_POLICY, TokenEntry, global_store
from holdfast.core.tokens.batch import BATCH_PREFIX
from holdfast.proto.errors import InvalidArgument, PermissionDenied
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
    query = Query(
        filter=Filter(accessor=await hash_credential(txn, accessor), token=await hash_credential(txn, token)),
        start=start,
        end=end,
        groupings=(_ACTIVITY, ("remote_address",), _CALLER),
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
        status, (policies, entity_id, display_name) = "from_audit_log", last.key[2:]
    else:
        status, scope, policies, entity_id, display_name = "unknown", ctx.scope, (), "", ""
    entity = await load_entity(txn, scope, entity_id)
    if entity is not None and entry is not None:
        entity = with_login_metadata(entity, await find_login_alias(txn, scope, entry, entity))
    sources = {name: ["token" if entry else "audit log"] for name in policies}
    for name, origins in entity.sources.items() if entity and entry else ():
        sources.setdefault(name, []).extend(origins)
    acl = await services.policies.acl(txn, scope, sorted(sources), entity.subject if entity else None)
    mounts = [*(await Routes.load(services, txn, scope)).table.mounts, "auth/token/", "identity/", "sys/"]
    rules, reached = await ctx.compute(_describe_rules, acl, tuple(sorted(mounts)))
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
        "mounts": sorted(mounts) if ROOT_POLICY in sources else reached,
    }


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


def _describe_rules(acl: Acl, mounts: Sequence[str]) -> tuple[list[dict[str, Any]], list[str]]:
    """Return the merged rules, one more than a response holds at most, and the mounts in which they grant something."""
    merged = acl.merged_rules()
    granting = [pattern for pattern, rule in merged.items() if rule.capabilities - {Capability.DENY}]
    rules = [
        {
            "path": pattern,
            "capabilities": sorted(capability.value for capability in rule.capabilities),
            "conditional": rule.conditional,
            "from": [{"policy": source.policy, "line": source.rule.line} for source in rule.sources],
        }
        for pattern, rule in sorted(merged.items())[: RULES_MAX + 1]
    ]
    return rules, [mount for mount in mounts if any(overlaps(pattern, mount) for pattern in granting)]
