"""Copies the network rules and quotas of a mount's old path to its new path, in the transaction that moves it.

Both paths keep their own rules, and no rule is loosened. Copies are ordinary rules, so requests cost no more.
If one rule cannot express both restrictions, the move is rejected.

Enabling versioning moves a KV mount's secrets to new paths too.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from ipaddress import collapse_addresses
from itertools import count
from typing import Any

from msgspec.structs import replace

from holdfast.common.kv_paths import MOUNT_ROUTES, SECRET_ROUTES
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import AUTH_PREFIX, Mount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network import guard
from holdfast.core.network import rules as network
from holdfast.core.network.rules import NetworkRule, NetworkRules
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.quotas import limiter
from holdfast.core.quotas.rules import RULES_MAX, LeaseCount, Quotas, RateLimit, Rules
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction

_VERSION_1_ROUTES = ("data", "metadata")
"""The routes of KV version 2 that replace the requests of version 1."""

_STEM_BYTES_MAX = 116
"""Leaves room for a suffix in a name of 128 bytes."""


async def copy_rules(ctx: HandlerContext, txn: Transaction, source: str, target: str) -> list[str]:
    """Copy the rules in the request's namespace and its ancestors. Return warnings. Raises FailedPrecondition."""
    warnings = []
    for scope in (await stored_namespaces(txn)).from_root(ctx.scope):
        base = ctx.scope.path.removeprefix(scope.path)
        move = _Move(base + source, base + target, source.startswith(AUTH_PREFIX), ctx.caller.scope.contains(scope))
        await _copy_network_rules(txn, scope, move)
        await _copy_quotas(txn, scope, move)
        warnings += move.warnings
    return warnings


async def copy_rules_for_versioning(ctx: HandlerContext, txn: Transaction, mount_path: str, entry: Mount) -> list[str]:
    """Copy the network rules that need full paths in KV version 2, so that each secret keeps its allowed addresses.

    Other rules go on covering their secrets by name. Return warnings. Raises FailedPrecondition.
    """
    warnings = []
    records = txn.view(entry.records(ctx.scope))
    for scope in (await stored_namespaces(txn)).from_root(ctx.scope):
        stored = NetworkRules.decode(await txn.get(guard.rules_path(scope)))
        may_write = ctx.caller.scope.contains(scope)
        mount = ctx.scope.path.removeprefix(scope.path) + mount_path
        rules = dict(stored.rules)
        # Broader rules come first, because a narrower one may be an exception to their copies.
        for name, rule in sorted(stored.rules.items(), key=lambda item: item[1].path.rstrip("/*")):
            paths = _find_needed_paths(rule, stored.rules, rules, mount)
            if not paths or (rule.allowed is None and not may_write):
                continue
            for path in paths:
                _add_unless_enforced(name, replace(rule, path=path), rules)
            if not may_write and rules != stored.rules:
                break
            if len(rules) > network.RULES_MAX:
                raise FailedPrecondition(
                    f"versioning needs copies of the network rule {name}, and the limit is {network.RULES_MAX} rules:"
                    " delete some first"
                )
            if may_write:
                warnings.append(
                    f"the network rule {name} was copied to the version 2 paths, and remains in place: when you change,"
                    " promote or delete it, do the same with its copies"
                )
        lifted, tightened = _compare_versions(stored.rules, rules, mount)
        spreading = [
            name
            for name, secret in sorted(tightened)
            if await _has_secrets(records, rules[name].path.removeprefix(mount)) and await _has_secrets(records, secret)
        ]
        if not may_write and (lifted or spreading or rules != stored.rules):
            raise FailedPrecondition(
                "versioning would change a network rule of a parent namespace: ask its administrator to enable it"
            )
        if lifted:
            strict, wide = min(lifted, key=lambda pair: (pair[1] not in stored.rules, pair))
            raise FailedPrecondition(
                f"with versioning, the network rule {wide} would cover other paths and lift the rule {strict} there:"
                f" delete {wide}, enable versioning, and write it again with version 2 paths"
            )
        if spreading:
            raise FailedPrecondition(
                f"with versioning, the network rule {spreading[0]} would cover other secrets and cut off their clients:"
                f" delete {spreading[0]}, enable versioning, and write it again with version 2 paths"
            )
        warnings += [
            f"the network rule {name if may_write else 'of a parent namespace'} now denies addresses that could use"
            " some secrets before: allow them with rules on the version 2 paths, such as data/NAME"
            for name, _ in sorted(tightened)
        ]
        if rules != stored.rules:
            txn.put(guard.rules_path(scope), replace(stored, rules=rules).encode())
    return list(dict.fromkeys(warnings))


def _find_needed_paths(
    rule: NetworkRule, before: Mapping[str, NetworkRule], after: Mapping[str, NetworkRule], mount: str
) -> list[str]:
    """Return the version 2 paths that need a copy of a rule: it names a route, or is an exception to a broader rule."""
    paths = [f"{mount}{route}/{rule.path.removeprefix(mount)}" for route in SECRET_ROUTES]
    if _names_kv_route(rule.path, mount):
        return paths
    if rule.allowed is None or not _names_kv_object(rule.path, mount):
        return []
    enforced = Rules((name, other) for name, other in after.items() if other.allowed is not None)
    broader = {path: found for path in paths if (found := enforced.deciding(path))}
    stricter = {name for name, other in set(broader.values()) if not _allows_no_more(rule, other)}
    # A rule on a route may have been written for version 2, so no copy overrides it.
    overridden = {name for name in stricter if name not in before or not _names_kv_route(before[name].path, mount)}
    return [path for path, (name, _) in broader.items() if name in overridden]


async def _has_secrets(records: StorageView, path: str) -> bool:
    """Return whether a KV mount has a secret at or below a rule's path. A "*" stands for its whole folder."""
    name = path.rpartition("/")[0] if path.endswith("*") else path
    stored = f"meta/{name}".removesuffix("/")
    with records.listings(checked=False):
        return await records.probe(stored) or bool(await records.list(stored, limit=1))


def _compare_versions(
    before: Mapping[str, NetworkRule], after: Mapping[str, NetworkRule], mount: str
) -> tuple[set[tuple[str, str]], set[tuple[str, str]]]:
    """Return the lifted rules, each with the one that overrides it, and those that deny more, each with a secret."""
    old_rules = Rules((name, rule) for name, rule in before.items() if rule.allowed is not None)
    new_rules = Rules((name, rule) for name, rule in after.items() if rule.allowed is not None)
    # The deciding rule changes only at a rule's path, which version 2 reads as a route and a secret.
    inner = {rule.path.removeprefix(mount) for rule in before.values() if rule.path.startswith(mount)}
    secrets = {"", *inner, *(path.partition("/")[2] for path in inner)}
    on_secrets = {
        (route, secret): (old_rules.deciding(mount + secret), new_rules.deciding(f"{mount}{route}/{secret}"))
        for secret in secrets
        for route in SECRET_ROUTES
    }
    on_mount = {(old_rules.deciding(mount), new_rules.deciding(mount + route)) for route in MOUNT_ROUTES}
    lifted = {
        (old[0], new[0])
        for old, new in {*on_secrets.values(), *on_mount}
        if old and new and not _names_kv_object(old[1].path, mount) and not _allows_no_more(new[1], old[1])
    }
    tightened = {
        (new[0], secret)
        for (route, secret), (old, new) in on_secrets.items()
        if route in _VERSION_1_ROUTES and new and not (old and _allows_no_more(old[1], new[1]))
    }
    return lifted, tightened


def _names_kv_object(path: str, mount: str) -> bool:
    """Return whether KV version 2 applies a rule to secrets by name, in addition to the rule on their route."""
    return path.startswith(mount) and path.removesuffix("*") != mount and not _names_kv_route(path, mount)


def _names_kv_route(path: str, mount: str) -> bool:
    """Return whether a rule covers a part of a mount that begins like one of KV version 2's routes."""
    first = path.removeprefix(mount).partition("/")[0]
    if not path.startswith(mount) or first == "*":
        return False
    routes = (*SECRET_ROUTES, *MOUNT_ROUTES)
    return any(route.startswith(first[:-1]) for route in routes) if first.endswith("*") else first in routes


def _add_unless_enforced(name: str, copy: NetworkRule, rules: dict[str, NetworkRule]) -> None:
    """Add the copy of a network rule. A rule that is only staged at its path gets the copy's enforced networks."""
    for other_name, other in rules.items():
        if other.path.removesuffix("/") == copy.path.removesuffix("/"):
            if other.allowed is None:
                rules[other_name] = replace(other, allowed=copy.allowed)
            return
    rules[_name_copy(name, rules)] = copy


def _name_copy(name: str, rules: Mapping[str, object]) -> str:
    stem = name.encode()[:_STEM_BYTES_MAX].decode(errors="ignore")
    return next(free for number in count(1) if (free := f"{stem}-moved-{number}") not in rules)


async def _copy_network_rules(txn: Transaction, scope: Scope, move: _Move) -> None:
    stored = NetworkRules.decode(await txn.get(guard.rules_path(scope)))
    rules = dict(stored.rules)
    enforced = {name: rule for name, rule in rules.items() if rule.allowed is not None}
    move.copy("network rule", enforced, rules, _allows_no_more, network.RULES_MAX)
    if rules != stored.rules:
        _copy_exceptions(enforced, rules, move)
    for name, rule in stored.rules.items():  # a staged rule denies nothing, so it never prevents a move
        inner = move.inner(rule.path, move.source)
        if rule.allowed is None and inner is not None and move.may_write and len(rules) < network.RULES_MAX:
            move.add("network rule", name, replace(rule, path=move.target + inner), rules)
    if rules != stored.rules:
        txn.put(guard.rules_path(scope), replace(stored, rules=rules).encode())


def _copy_exceptions(enforced: Mapping[str, NetworkRule], rules: dict[str, NetworkRule], move: _Move) -> None:
    """Where a rule was an exception to one that was copied, keep allowing what the new path allowed before."""
    before = Rules(enforced.items())
    for name, rule in sorted(enforced.items(), key=lambda item: item[1].path.rstrip("/*")):
        if not (inner := move.inner(rule.path, move.source)):
            continue
        path = move.target + inner
        previous = before.deciding(path)
        if previous is None or not _allows_no_more(previous[1], rule):  # the rule itself was copied
            continue
        current = Rules(item for item in rules.items() if item[1].allowed is not None).deciding(path)
        if current != previous:
            move.check_room("network rule", rules, network.RULES_MAX)
            move.add("network rule", name, replace(rule, path=path, allowed=previous[1].allowed), rules)


async def _copy_quotas(txn: Transaction, scope: Scope, move: _Move) -> None:
    stored = Quotas.decode(await txn.get(limiter.rules_path(scope)))
    quotas = replace(stored, rate_limits=dict(stored.rate_limits), lease_counts=dict(stored.lease_counts))
    move.copy("rate limit quota", stored.rate_limits, quotas.rate_limits, _is_no_faster, RULES_MAX)
    move.copy("lease count quota", stored.lease_counts, quotas.lease_counts, _is_no_larger, RULES_MAX)
    if quotas != stored:
        txn.put(limiter.rules_path(scope), quotas.encode())


@dataclass(repr=False)
class _Move:
    """A move as one namespace's rules see it."""

    source: str
    target: str
    ignores_case: bool
    may_write: bool
    """False above the caller's namespace, whose rules a tenant must neither see nor fill up."""
    warnings: list[str] = field(default_factory=list)

    def copy[R: (NetworkRule, RateLimit, LeaseCount)](
        self, kind: str, enforced: Mapping[str, R], rules: dict[str, R], implies: Callable[[R, R], bool], limit: int
    ) -> None:
        """Add to `rules` what makes each new path as restricted as its old one. implies: is at least as strict."""
        before = Rules(enforced.items())
        governing = {("", rule.role): before.deciding(self.source, rule.role) for rule in enforced.values()}
        for rule in enforced.values():
            if (inner := self.inner(rule.path, self.target)) is not None:
                governing[inner, rule.role] = before.deciding(self.source + inner, rule.role)
        for name, rule in enforced.items():
            if (inner := self.inner(rule.path, self.source)) is not None:
                governing[inner, rule.role] = name, rule
        for (inner, role), old in sorted(governing.items()):
            new = before.deciding(self.target + inner, role)
            if old is None or (new is not None and implies(new[1], old[1])):
                continue
            name, rule = old
            if role and not rule.role and (new is None or not new[1].role):  # the copy for all roles covers it
                continue
            if not self.may_write:
                raise FailedPrecondition(
                    f"the move would lift a {kind} of a parent namespace: ask its administrator to move the mount"
                )
            self.check_room(kind, rules, limit)
            is_stricter = new is None or (implies(rule, new[1]) and rule.role.lower() == role.lower())
            if not (is_stricter and self.add(kind, name, replace(rule, path=self.target + inner), rules)):
                raise FailedPrecondition(
                    f"the move would lift the {kind} {name}, because another one applies to the new path: first"
                    " enforce one there that is at least as strict, or choose another path"
                )

    @staticmethod
    def check_room(kind: str, rules: Mapping[str, object], limit: int) -> None:
        """Raise FailedPrecondition if no rule can be added."""
        if len(rules) >= limit:
            raise FailedPrecondition(f"the move needs another {kind}, and the limit is {limit}: delete one first")

    def add[R: (NetworkRule, RateLimit, LeaseCount)](self, kind: str, name: str, copy: R, rules: dict[str, R]) -> bool:
        """Add the copy of a rule. Return False if a different rule has its path and role."""
        for other in rules.values():
            if other.path.removesuffix("/") == copy.path.removesuffix("/") and other.role.lower() == copy.role.lower():
                return other == copy
        new_name = _name_copy(name, rules)
        rules[new_name] = copy
        self.warnings.append(f"the {kind} {name} was copied to {new_name} for the new path, and remains in place")
        return True

    def inner(self, path: str, mount: str) -> str | None:
        """Return the part of a rule's path that is inside a mount, or None if it is not in the mount."""
        head = f"{path}/"[: len(mount)]
        is_inside = head == mount or (self.ignores_case and head.lower() == mount.lower())
        return path[len(mount) :].removesuffix("/") if is_inside else None


def _allows_no_more(rule: NetworkRule, other: NetworkRule) -> bool:
    def merged(cidrs: tuple[str, ...], version: int) -> list[Any]:
        networks: list[Any] = [block for block in network.parsed(cidrs) if block.version == version]
        return list(collapse_addresses(networks))

    wider = other.allowed or ()
    return rule is other or all(
        merged((*wider, *(rule.allowed or ())), version) == merged(wider, version) for version in (4, 6)
    )


def _is_no_faster(quota: RateLimit, other: RateLimit) -> bool:
    is_shared_as_widely = quota.group_by in ("none", other.group_by)
    return is_shared_as_widely and quota.rate / quota.interval_s <= other.rate / other.interval_s


def _is_no_larger(quota: LeaseCount, other: LeaseCount) -> bool:
    return quota.max_leases <= other.max_leases
