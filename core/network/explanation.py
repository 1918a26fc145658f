"""Applies the network rules to a request that is not being served, for `sys/why-denied` and access analysis."""

from collections.abc import Sequence

from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import NamespacePath
from holdfast.core.network.guard import Denial, find_denial, ignores_case, read_suspension_end
from holdfast.core.network.matching import PatternsOf, list_object_paths, split_effect
from holdfast.core.network.rules import address_of
from holdfast.core.plugin import HandlerContext
from holdfast.core.policy.acl import AccessRequest
from holdfast.core.policy.evaluation import Evaluator
from holdfast.storage.transaction import Transaction


async def find_network_rule(
    patterns_of: PatternsOf,
    ctx: HandlerContext,
    txn: Transaction,
    scope: Scope,
    evaluator: Evaluator,
    access: AccessRequest,
) -> str:
    """Implement `FindNetworkRule`. Like admission, it checks the path, its objects and the request's effects."""
    if await read_suspension_end(txn) > ctx.now.timestamp():
        return ""
    queries: list[tuple[str | None, Sequence[str]]] = [(access.path, ())]
    if (found := evaluator.match(access.path, access.operation)) is not None:
        queries = [(access.path, list_object_paths(patterns_of, found, found.fields.values()))]
        queries += [split_effect(patterns_of, found, effect) for effect in (await evaluator.explain(access)).effects]
    place = NamespacePath(scope, access.path)
    address = address_of(access.address)
    is_caseless = ignores_case(found, access.path)
    for path, aliases in queries:
        denial = await find_denial(txn, place, address, path, aliases, is_caseless=is_caseless)
        if denial is not None and denial.staged is None:
            return _describe(denial, ctx.caller.scope)
    return ""


def _describe(denial: Denial, reader: Scope) -> str:
    """A namespace does not learn the names of its ancestors' rules."""
    if not reader.contains(denial.scope):
        return "a network rule of a parent namespace"
    owner = "" if denial.scope.path == reader.path else f" of {denial.scope.path}"
    return f'the network rule "{denial.name}"{owner}'
