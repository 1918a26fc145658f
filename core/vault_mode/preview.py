"""Finds the stored policies whose access depends on Vault mode, each with an example.

It derives example paths from the rules, and evaluates them in both modes with the code that decides requests.
"""

import asyncio
import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from holdfast.core.access.evaluator import Routes, Services
from holdfast.core.identity_templates import UNKNOWN
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.vault_rights import vault_rights, with_rights
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Operation, PathSpec
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.policy.acl import AccessRequest, Acl, Reason
from holdfast.core.policy.effects import NOT_GRANTING, restricts_other_spelling
from holdfast.core.policy.rules import Rule
from holdfast.core.policy.store import policy_text
from holdfast.core.policy_names import DEFAULT_POLICY, policy_prefix
from holdfast.storage.transaction import Transaction

_ANY_NAME = "x"


class ChangedRoute(NamedTuple):
    """A route whose requirements depend on the mode. path: its pattern, with its namespace."""

    path: str
    off: PathSpec
    on: PathSpec


class Impact(NamedTuple):
    """A request that a policy allows in only one mode. widens: that mode is Vault mode."""

    policy: str
    subject: str
    widens: bool
    example: str
    with_policy: str = ""
    """Another policy that the token must also have."""


async def policy_impacts(services: Services, txn: Transaction) -> list[tuple[Scope, Impact]]:
    """Return the impacts in all namespaces. A policy also governs the namespaces below its own."""
    scopes = (await stored_namespaces(txn)).scopes()
    routes = [route for scope in scopes for route in await _changed_routes(services, txn, scope)]
    impacts = []
    for scope in scopes:
        view, policies = txn.view(policy_prefix(scope)), {}
        for name in sorted({DEFAULT_POLICY, *[name async for name in scan_tree(view, "")]}):
            policies[name] = await services.policies.parse(policy_text(name, await view.get(name)) or "")
            await asyncio.sleep(0)
        below = [one._replace(path=one.path[len(scope.path) :]) for one in routes if one.path.startswith(scope.path)]
        impacts += [(scope, impact) for impact in await asyncio.to_thread(find_impacts, policies, below)]
    return impacts


async def _changed_routes(services: Services, txn: Transaction, scope: Scope) -> list[ChangedRoute]:
    routes, changed = await Routes.load(services, txn, scope), []
    for mount in services.mounted(routes.table, scope):
        for spec in mount.specs:
            path = (mount.path + spec.pattern).removesuffix("/")
            found = routes.match(path, Operation.READ)
            if found is not None and (rights := vault_rights(found.endpoint)) is not None:
                changed.append(ChangedRoute(scope.path + path, spec, with_rights(spec, rights, mount.specs)))
            elif spec.caseless:
                changed.append(ChangedRoute(scope.path + path, spec, spec))
        await asyncio.sleep(0)
    return changed


def find_impacts(
    policies: Mapping[str, Sequence[Rule]], routes: Sequence[ChangedRoute], *, skip_shadowed: bool = False
) -> list[Impact]:
    """Return one example for each policy of a namespace, subject and direction.

    skip_shadowed: omit a list that one policy grants, and that another hides only because its rule lacks `list`.
    """
    acls = {name: _with_any_identity(Acl({name: rules})) for name, rules in policies.items()}
    first: dict[tuple[str, str, bool], Impact] = {}
    lists = _of_lists(acls, skip_shadowed=skip_shadowed)
    for impact in itertools.chain(_of_routes(acls, routes), lists):
        key = impact.policy, impact.subject, impact.widens
        if key not in first or (first[key].with_policy and not impact.with_policy):
            first[key] = impact
    return sorted(first.values())


def _with_any_identity(acl: Acl) -> Acl:
    templates = (source.rule.template for source in acl.unfilled)
    return acl.filled(tuple(None if one is None or UNKNOWN in one.parts else one.shape for one in templates))


def _of_routes(acls: Mapping[str, Acl], routes: Sequence[ChangedRoute]) -> Iterator[Impact]:
    for name, acl in acls.items():
        patterns = [pattern.split("/") for pattern in acl.merged_rules()]
        for route in routes:
            shape = [("*" if "..." in part else "+") if "{" in part else part for part in route.path.split("/")]
            for path in _common_paths(shape, patterns):
                for operation, label in _requests(route):
                    off, on = (_allows(acl, _access(spec, path, operation)) for spec in (route.off, route.on))
                    if off != on:
                        subject = "sudo" if route.off.sudo != route.on.sudo else "create and update"
                        yield Impact(name, subject, on, f"{label} {path}")
                    if (
                        on
                        and route.on.caseless
                        and _lacks_lowercase_grant(acl, shape, _access(route.on, path, operation))
                    ):
                        yield Impact(name, "letter case", True, f"{label} {path}")


def _lacks_lowercase_grant(acl: Acl, shape: Sequence[str], access: AccessRequest) -> bool:
    """Return whether a request's lowercase path is neither granted nor restricted."""
    segments = zip(access.path.split("/"), itertools.chain(shape, itertools.repeat("*")), strict=False)
    path = "/".join(segment.lower() if part in ("+", "*") else segment for segment, part in segments)
    lowercase = acl.decide(replace(access, path=path))
    return lowercase.reason in NOT_GRANTING and not restricts_other_spelling(lowercase, acl.decide(access))


def _requests(route: ChangedRoute) -> Iterator[tuple[Operation, str]]:
    """Yield the operations of a route. CREATE stands for a write to an object that does not exist."""
    for operation in route.off.operations:
        yield operation, operation.value
    if Operation.UPDATE in route.off.operations:
        yield Operation.CREATE, Operation.CREATE.value


def _access(spec: PathSpec, path: str, operation: Operation) -> AccessRequest:
    if operation is Operation.CREATE and spec.exists is None:
        operation = Operation.UPDATE
    return AccessRequest(f"{path}/" if operation is Operation.LIST else path, operation, sudo=spec.sudo)


def _of_lists(acls: Mapping[str, Acl], *, skip_shadowed: bool) -> Iterator[Impact]:
    """Compare the lists of the folders that a rule matches either only with or only without the final slash.

    A token's policies interact, so each policy is evaluated alone and with every other policy that matches.
    """
    everything = Acl.union(list(acls.values()), vault_mode=True)
    wildcards = [parts for pattern in everything.merged_rules() if _is_wildcard(parts := pattern.split("/"))]
    owners: dict[str, set[str]] = {}
    for name, acl in acls.items():
        for parts in filter(_is_wildcard, (pattern.split("/") for pattern in acl.merged_rules())):
            folders = [parts[:-1]] if parts[-1] in ("*", "+", "") else []
            for folder in filter(None, folders if parts[-1].endswith("*") else [*folders, parts]):
                others = [*wildcards, *(other[:-1] for other in wildcards)] if "+" in folder else []
                for path in _common_paths(folder, [folder, *others]):
                    owners.setdefault(f"{path}/", set()).add(name)
    for path, names in owners.items():
        access = AccessRequest(path, Operation.LIST)
        matching = {source.policy for rules in everything.decide(access).considered for source in rules.sources}
        for name, other in itertools.product(names, sorted(matching)):
            both = [acls[one] for one in {name, other}]
            off, on = (_rank_list(Acl.union(both, vault_mode=mode), access) for mode in (False, True))
            if off != on and not (skip_shadowed and _is_shadowed(both, access)):
                yield Impact(name, "lists", on > off, f"list {path}", "" if other == name else other)


def _is_shadowed(acls: Sequence[Acl], access: AccessRequest) -> bool:
    """Return whether a policy grants a list alone, but not beside the others, although none of them denies it."""
    is_granted = any(_allows(Acl.union([acl], vault_mode=False), access) for acl in acls)
    return is_granted and Acl.union(acls, vault_mode=False).decide(access).reason is Reason.MISSING


def _rank_list(acl: Acl, access: AccessRequest) -> int:
    """Return 0 if a list is denied, 1 if it is filtered, and 2 if it is complete."""
    decision = acl.decide(access)
    if decision.deciding is None or decision.reason in NOT_GRANTING:
        return 0
    return 1 if decision.deciding.list_filters else 2


def _allows(acl: Acl, access: AccessRequest) -> bool:
    return acl.decide(access).reason not in NOT_GRANTING


def _is_wildcard(pattern: Sequence[str]) -> bool:
    return "+" in pattern or pattern[-1].endswith("*")


def _common_paths(pattern: Sequence[str], others: Iterable[Sequence[str]]) -> list[str]:
    """Return a path for each of the other patterns that overlaps a pattern. Patterns are lists of segments."""
    first = pattern[0]
    near = (one for one in others if one and (one[0] == first or one[0].endswith(("+", "*")) or first == "+"))
    return sorted({path for other in near if (path := _common_path(pattern, other))})


def _common_path(one: Sequence[str], other: Sequence[str]) -> str | None:
    shorter, longer = sorted((one, other), key=len)
    if len(shorter) < len(longer) and not shorter[-1].endswith("*"):
        return None
    segments = []
    for pair in itertools.zip_longest(shorter, longer, fillvalue="+"):
        literals = {part for part in pair if part != "+" and not part.endswith("*")}
        prefixes = [part[:-1] for part in pair if part.endswith("*")]
        segment = min(literals) if literals else max(prefixes, key=len, default="") + _ANY_NAME
        if len(literals) > 1 or not segment or not all(map(segment.startswith, prefixes)):
            return None
        segments.append(segment)
    return "/".join(segments)
