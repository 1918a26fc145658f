"""Finds the policy rules whose grants differ from those of an earlier release.

Each policy is evaluated alone, on one sample path for each rule and route. A token's other policies may supply the
missing grant, so the result can name too much.
"""

import dataclasses
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from holdfast.core.mounts.undeclared_parameters import Endpoint
from holdfast.core.plugin.effects import Effect
from holdfast.core.policy import rules
from holdfast.core.policy.acl import AccessRequest, Acl, Decision
from holdfast.core.policy.effects import NOT_GRANTING, applicable_effects, restricts_other_spelling
from holdfast.core.policy.extensions import EXTENSIONS, Extension, extension_of
from holdfast.core.policy.patterns import overlaps
from holdfast.core.request import Operation
from holdfast.server import plugins

_SAMPLE = "NAME"
_TEMPLATE = re.compile(r"\{\{.*?\}\}")


class _Route(NamedTuple):
    """An operation that Vault lacks, and the effects that a wildcard must grant with it."""

    pattern: str
    operation: Operation
    extension: Extension
    effects: Sequence[Effect]


def review_policies(policies: Sequence[Sequence[str]], mounts: Sequence[Sequence[str]]) -> dict[str, list[str]]:
    """Describe the affected rules. policies: each namespace, name and text. mounts: each namespace, path and type."""
    routes = _extension_routes()
    caseless = _caseless_routes()
    mixed_case: list[str] = []
    orphans: list[str] = []
    wildcards: list[str] = []
    lists: list[str] = []
    for namespace, name, text in policies:
        acl = Acl({name: [_rendered(rule) for rule in rules.read(text)]})
        patterns = list(acl.merged_rules())
        for mount_namespace, path, kind in mounts:
            if not mount_namespace.startswith(namespace):
                continue
            prefix = mount_namespace.removeprefix(namespace)
            for pattern in (pattern for pattern in patterns if overlaps(pattern, prefix + path)):
                rule = f'{namespace}sys/policies/acl/{name}: "{pattern}"'
                if lost := sorted(set(_lost_paths(acl, pattern, prefix, prefix + path, routes[kind]))):
                    wildcards.append(f"{rule} may no longer grant {', '.join(lost)}")
                if kind == "kv" and _hides_subfolders(acl, pattern, prefix + path):
                    lists.append(f"{rule} grants no list on the subfolders")
                if _grants_only_mixed_case(acl, pattern, prefix + path, caseless[kind]):
                    mixed_case.append(rule)
                if kind == "auth/token" and _creates_orphans(acl, pattern, prefix + path):
                    orphans.append(rule)
    return {
        "wildcards": wildcards,
        "recursive_lists": lists,
        "mixed_case": list(dict.fromkeys(mixed_case)),
        "orphan_creation": list(dict.fromkeys(orphans)),
    }


def _rendered(rule: rules.Rule) -> rules.Rule:
    return dataclasses.replace(rule, pattern=_TEMPLATE.sub(_SAMPLE, rule.pattern), template=None)


def _extension_routes() -> Mapping[str, list[_Route]]:
    routes: dict[str, list[_Route]] = defaultdict(list)
    for plugin in plugins.load(()):
        kind = f"auth/{plugin.type}" if plugin.kind == "auth" else plugin.type
        for path in plugin.engine.paths():
            if (extension := extension_of(Endpoint(kind, path.pattern))) is not None:
                for operation, spec in path.operations.items():
                    effects = [declared.effect for declared in applicable_effects(spec, operation, extension)]
                    routes[kind].append(_Route(path.pattern, operation, extension, effects))
    for extension in EXTENSIONS["sys"]:  # the system's engines exist only in a running node
        for operation in map(Operation, extension.requires):
            effects = [declared.effect for declared in extension.effects(operation)]
            routes["sys"].append(_Route(extension.pattern, operation, extension, effects))
    for extension in EXTENSIONS["auth/token"]:
        creation = Effect("token.create", "update create")
        routes["auth/token"].append(_Route(extension.pattern, Operation.UPDATE, extension, [creation]))
    return routes


def _caseless_routes() -> Mapping[str, list[str]]:
    routes: dict[str, list[str]] = defaultdict(list, sys=["policies/acl/{name...}", "policy/{name...}"])
    for plugin in plugins.load(()):
        kind = f"auth/{plugin.type}" if plugin.kind == "auth" else plugin.type
        routes[kind] += [path.pattern for path in plugin.engine.paths() if path.caseless]
    return routes


def _grants_only_mixed_case(acl: Acl, pattern: str, mount: str, routes: Sequence[str]) -> bool:
    """Return whether a rule grants a case-insensitive name whose lowercase path the policy does not grant or deny.

    A template counts, because its value may have capital letters.
    """
    if pattern == pattern.lower():
        return False
    for route in routes:
        path = route.replace("...}", "}").format_map(_captures(route, _sample_segments(pattern, mount)))
        for operation in Operation:
            own = _decide(acl, mount + path, operation)
            lowercase = _decide(acl, mount + path.lower(), operation)
            is_granted = _granting_pattern(acl, mount + path, operation) == pattern
            if is_granted and lowercase.reason in NOT_GRANTING and not restricts_other_spelling(lowercase, own):
                return True
    return False


def _creates_orphans(acl: Acl, pattern: str, mount: str) -> bool:
    with_sudo = acl.decide(AccessRequest(f"{mount}create", Operation.UPDATE, sudo=True))
    routes = ("create-orphan",) if with_sudo.reason in NOT_GRANTING else ("create-orphan", "create")
    return any(_granting_pattern(acl, mount + route, Operation.UPDATE) == pattern for route in routes)


def _lost_paths(acl: Acl, pattern: str, namespace: str, mount: str, routes: Sequence[_Route]) -> Iterator[str]:
    """Yield the paths that a rule grants by a wildcard, while the policy lacks one of their effects."""
    named = pattern.removesuffix("*").split("/")[mount.count("/") :]
    for route in routes:
        position, marker = route.extension.marker
        if named[position : position + 1] == [marker]:
            continue
        captures = _captures(route.pattern, _sample_segments(pattern, mount))
        path = mount + route.pattern.replace("...}", "}").format_map(captures)
        if _granting_pattern(acl, path, route.operation) != pattern:
            continue
        for effect in route.effects:
            relative = effect.path(captures)
            canonical = namespace + relative[1:] if relative.startswith("/") else mount + relative
            if _granting_pattern(acl, canonical, effect.operation) is None:
                yield path


def _hides_subfolders(acl: Acl, pattern: str, mount: str) -> bool:
    """Return whether a rule lists a KV folder whose subfolders the policy can reach, but not list."""
    folder = "".join(f"{segment}/" for segment in _sample_segments(pattern, mount)[1:] if segment)
    return (
        _granting_pattern(acl, f"{mount}metadata/{folder}", Operation.LIST) == pattern
        and _granting_pattern(acl, f"{mount}metadata/{folder}{_SAMPLE}/", Operation.LIST) is None
        and (acl.reaches(f"{mount}data/{folder}") or acl.reaches(f"{mount}metadata/{folder}{_SAMPLE}/"))
    )


def _sample_segments(pattern: str, mount: str) -> list[str]:
    """Return the segments below the mount of a path that the pattern matches."""
    segments = pattern.replace("*", _SAMPLE).split("/")[mount.count("/") :]
    return [_SAMPLE if segment == "+" else segment for segment in segments]


def _captures(route: str, segments: Sequence[str]) -> Mapping[str, str]:
    captures: dict[str, str] = defaultdict(lambda: _SAMPLE)
    for index, part in enumerate(route.split("/")[: len(segments)]):
        if part.startswith("{"):
            captures[part.strip("{.}")] = "/".join(segments[index:]) if part.endswith("...}") else segments[index]
    return captures


def _decide(acl: Acl, path: str, operation: Operation) -> Decision:
    if operation is Operation.LIST:
        path = path.removesuffix("/") + "/"
    return acl.decide(AccessRequest(path, operation))


def _granting_pattern(acl: Acl, path: str, operation: Operation) -> str | None:
    decision = _decide(acl, path, operation)
    return None if decision.deciding is None or decision.reason in NOT_GRANTING else decision.deciding.pattern
