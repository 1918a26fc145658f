"""Finds the other routes to what a rule restricts. Holdfast connects them (`core/plugin/effects.py`); Vault does not.

Patterns are those of policies, relative to a namespace. Where a comparison is inexact, it finds too many routes.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from holdfast.core.leases import effects as leases
from holdfast.core.plugin.effects import Check, Effect, RouteEffect, Via
from holdfast.core.policy.evaluation import is_listed_by_read
from holdfast.core.policy.rules import Capability, Rule
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers.mounts import is_versioned
from holdfast.server.rollback.copiers.patterns import PatternIndex, includes, overlap

_CAPTURE = re.compile(r"\{(\w+)(\.\.\.)?\}")
_LEASE_EFFECTS = {
    "sys/leases/": leases.EFFECTS,
    **{f"sys/{verb}/": leases.legacy_effects(verb) for verb in ("renew", "revoke")},
    **{f"sys/{verb}/": leases.legacy_prefix_effects(verb) for verb in ("revoke-prefix", "revoke-force")},
}
_TRAILING_SLASH = [
    Effect("metadata", f"{verb} metadata/{{path...}}", (Via(f"{verb} metadata/{{path...}}/", Check.NOT_EXCLUDED),))
    for verb in ("read", "update", "patch", "delete")
]
"""Vault ignores a final slash here, but its policies do not."""


@dataclass(frozen=True)
class Alternative:
    """Another route to the effect of a canonical route. Both paths have captures, such as `{role}`."""

    canonical: str
    path: str
    capability: Capability
    via: Via
    is_built_in: bool
    is_read_of_list: bool = False
    """Both routes have one path, on which a read returns the list. Only a list filter connects them."""

    def paths_for(self, pattern: str) -> tuple[str, str]:
        """Return the patterns of both routes, for the objects that a pattern of the canonical route names."""
        names, segments = dict[str, str](), pattern.split("/")
        for index, segment in enumerate(self.canonical.split("/")[: len(segments)]):
            if capture := _CAPTURE.fullmatch(segment):
                value = "/".join(segments[index:]) if capture[2] else segments[index]
                names |= {} if value.endswith("*") and not capture[2] else {capture[1]: value}
        return to_pattern(self.canonical, names), to_pattern(self.path, {} if self.via.in_handler else names)


def to_pattern(path: str, names: Mapping[str, str]) -> str:
    """Replace each capture of a path by its value, or else by a wildcard."""
    pattern = _CAPTURE.sub(lambda capture: names.get(capture[1], "*" if capture[2] else "+"), path)
    return "".join(pattern.partition("*")[:2])


async def list_alternatives(namespace: Area) -> PatternIndex[Alternative]:
    """Return the alternative routes of a namespace that Vault may have too, by their canonical route."""
    snapshot, found = namespace.run.snapshot, list[tuple[str, RouteEffect, bool]]()
    mounts = (await snapshot.mounts(namespace.scope)).mounts
    read_lists: list[str] = []
    for path, specs in (await snapshot.paths(namespace.scope)).items():
        if path in mounts and mounts[path].type == "kv":
            continue  # Vault has none of the alternative routes that KV declares
        read_lists += [(path + spec.pattern).removesuffix("/") for spec in specs if is_listed_by_read(spec)]
        links = (link for spec in specs for operation in spec.operations.values() for link in operation.effects)
        found += [(path, link, path not in mounts) for link in links]
    versioned = {path: _TRAILING_SLASH for path, mount in mounts.items() if is_versioned(mount)}
    for path, effects in {**_LEASE_EFFECTS, **versioned}.items():
        found += [(path, RouteEffect(effect, via), path not in mounts) for effect in effects for via in effect.also]
    alternatives = [
        Alternative(
            _full_path(path, link.effect.route),
            _full_path(path, link.via.route),
            Capability(link.effect.operation.value),
            link.via,
            is_built_in,
        )
        for path, link, is_built_in in found
        if (link.via.in_handler or link.via.route != link.effect.route)
        and (link.via.check is Check.NOT_EXCLUDED or (is_built_in and link.via.check is not Check.WILDCARD))
    ]
    alternatives += [
        Alternative(path, path, Capability.LIST, Via(f"read /{path}"), is_built_in=True, is_read_of_list=True)
        for path in read_lists
    ]
    return PatternIndex((to_pattern(item.canonical, {}), item) for item in alternatives)


def _full_path(mount_path: str, route: str) -> str:
    path = route.partition(" ")[2]
    return path[1:] if path.startswith("/") else mount_path + path if path else mount_path[:-1]


def find_bypasses(
    rules: Sequence[Rule], everyone: PatternIndex[Rule], alternatives: PatternIndex[Alternative]
) -> tuple[set[str], set[str]]:
    """Return the paths that bypass a policy's rules in Vault: those that it must deny, and those that it cannot.

    everyone: the rules of all policies, because a token can have any of them too.
    """
    closed, remaining, named = set[str](), set[str](), {rule.pattern for rule in rules}
    for rule in rules:
        is_denial = Capability.DENY in rule.capabilities or rule.conditions is not None
        for alternative, canonical, path in _restricted_routes(rule, alternatives):
            if path in named and alternative.via.check is Check.NOT_EXCLUDED:
                continue
            if any(_grants(other, rule, alternative, canonical, path) for other in everyone.find(path)):
                is_listed = path.endswith("/") and Capability.LIST in rule.capabilities  # a denial would end that too
                (remaining if is_listed and not is_denial else closed).add(path)
        if folder := _find_overridden_folder(rule, everyone, named):
            (remaining if "+" in folder.split("/") else closed).add(folder)  # only an exact rule takes precedence
    return closed, remaining - closed


def _find_overridden_folder(rule: Rule, everyone: PatternIndex[Rule], named: set[str]) -> str:
    """Return the folder of a filtered rule `a/b/*` if Vault lets a rule such as `a/*` grant its list, or else ""."""
    path = rule.pattern.removesuffix("/*")
    if rule.list_filter is None or path == rule.pattern or named & {path, f"{path}/"}:
        return ""
    listing = (other for other in everyone.find(path) if Capability.LIST in other.capabilities)
    return f"{path}/" if any(other.list_filter is None and other.pattern != rule.pattern for other in listing) else ""


def _restricted_routes(rule: Rule, alternatives: PatternIndex[Alternative]) -> Iterator[tuple[Alternative, str, str]]:
    limits = (
        rule.denied,
        rule.required,
        rule.min_wrapping_s,
        rule.max_wrapping_s,
        Capability.DENY in rule.capabilities,
    )
    is_limited = any(limits) or rule.allowed is not None or rule.conditions is not None
    for alternative in alternatives.find(rule.pattern):
        is_omitted = alternative.via.check is Check.NOT_EXCLUDED and alternative.capability not in rule.capabilities
        if (is_limited or is_omitted) and not alternative.is_read_of_list:
            canonical, path = alternative.paths_for(rule.pattern)
            is_folder = path.endswith("//")  # a rule for `metadata/NAME/` restricts no secret
            if overlap(rule.pattern, canonical) and not includes(rule.pattern, path) and not is_folder:
                yield alternative, canonical, path
    limits_list = rule.list_filter or rule.conditions or rule.min_wrapping_s or rule.max_wrapping_s
    if Capability.DENY in rule.capabilities or (Capability.LIST in rule.capabilities and limits_list):
        yield from _other_list_routes(rule, alternatives)


def _other_list_routes(rule: Rule, alternatives: PatternIndex[Alternative]) -> Iterator[tuple[Alternative, str, str]]:
    """Yield the routes that return a list which a rule restricts, except those that the rule covers in Vault too."""
    folder = rule.pattern.removesuffix("/*").removesuffix("/")  # a canonical route has no final slash
    for pattern in {rule.pattern, folder}:
        for alternative in alternatives.find(pattern):
            canonical, path = alternative.paths_for(pattern)
            if alternative.capability is not Capability.LIST:
                continue
            if rule.list_filter is None:
                is_open = not (alternative.is_read_of_list or includes(rule.pattern, path))
            else:  # the rule loses "list", but keeps "read"
                is_open = alternative.via.route.startswith("read ") or not includes(rule.pattern, path)
            if is_open:
                yield alternative, canonical, path


def _grants(rule: Rule, restriction: Rule, alternative: Alternative, canonical: str, path: str) -> bool:
    """Return whether a rule grants a route in Vault that a restriction on the canonical route covers in Holdfast."""
    if Capability(alternative.via.route.partition(" ")[0]) not in rule.capabilities or not overlap(rule.pattern, path):
        return False
    if alternative.via.check is not Check.NOT_EXCLUDED:
        return True
    is_broader = rule.pattern != restriction.pattern and not includes(restriction.pattern, rule.pattern)
    return is_broader and overlap(rule.pattern, canonical)
