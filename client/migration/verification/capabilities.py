"""Chooses the paths on which a token's capabilities are compared: paths that match each rule of its policies."""

import re
from collections.abc import Iterable, Iterator, Mapping

from holdfast.client.migration.verification.stores import Data, Store
from holdfast.common.hcl import Body, HclError, parse
from holdfast.common.migration.findings import Finding, Severity
from holdfast.proto.errors import InvalidArgument

ANY_NAME = "verify"
DENIED = frozenset(("deny",))

_PATHS_PER_REQUEST = 200
_DIRECTIVE = re.compile(r"\{\{\s*(.*?)\s*\}\}")
_QUOTED_PATH = re.compile(r'\bpath\s+"([^"]*)"')
_LIST_NEEDS_SUDO = re.compile(r"(^|/)(sys/leases/lookup|auth/token/accessors)/")

_UNUSED = frozenset(("recover", "scan"))
"""Capabilities for features that Holdfast lacks."""


def find_patterns(policy: str) -> list[str]:
    """Return the path patterns of a policy document."""
    try:
        blocks = [item for item in parse(policy).items if item.key == "path"]
    except HclError, InvalidArgument:
        return _QUOTED_PATH.findall(policy)
    patterns = [block.labels[0] for block in blocks if block.labels]
    for block in blocks:  # the JSON forms
        values = block.value.value if isinstance(block.value.value, list) else [block.value]
        bodies = [value.value for value in values if isinstance(value.value, Body) and not block.labels]
        patterns += [item.key for body in bodies for item in body.items]
    return patterns


def choose_paths(pattern: str, attributes: Mapping[str, str]) -> list[str]:
    """Return paths that match a pattern. attributes: the values of the template directives, for one entity."""
    rendered = _DIRECTIVE.sub(lambda directive: attributes.get(directive[1], ANY_NAME), pattern)
    path = "/".join(ANY_NAME if segment == "+" else segment for segment in rendered.lstrip("/").split("/"))
    paths = (f"{path[:-1]}{ANY_NAME}", path[:-1]) if path.endswith("*") else (path,)
    # A comma separates paths, and Vault serves no path with an empty segment.
    return [path for path in paths if path and "," not in path and "//" not in path]


def match_by_wildcard_value(pattern: str, attributes: Mapping[str, str], paths: Iterable[str]) -> list[str]:
    """Return the paths that a template matches in Vault, if one of its values has a wildcard. Holdfast grants none."""
    values = [attributes.get(directive) for directive in _DIRECTIVE.findall(pattern)]
    if None in values or not any(set(value or "") & set("+*") for value in values):
        return []
    rendered = _DIRECTIVE.sub(lambda directive: attributes[directive[1]], pattern).lstrip("/")
    segments = ["[^/]*" if segment == "+" else re.escape(segment) for segment in rendered.removesuffix("*").split("/")]
    expression = "/".join(segments) + (
        ".*" if rendered.endswith("*") else "/?"
    )  # a list also matches without its slash
    return [path for path in paths if re.fullmatch(expression, path)]


def describe_lost_grant(policy: str, pattern: str) -> Finding:
    """Return the difference for a templated rule. The rehearsal and the cutover find it in different ways."""
    problem = f'the rule "{pattern}" grants access to some entities in Vault, but not in Holdfast'
    return Finding(Severity.DIFFERENT, "template", policy, problem)


def is_reduced(source: frozenset[str], target: frozenset[str]) -> bool:
    """Return whether the cluster grants less than Vault on a path, and nothing else."""
    return target - DENIED < source - DENIED


def read_attributes(entity: Data, groups: Iterable[Data]) -> dict[str, str]:
    """Return the value of each template directive for an entity."""
    attributes = dict(_flatten("identity.entity", entity))
    for alias in entity.get("aliases") or ():
        attributes.update(_flatten(f"identity.entity.aliases.{alias['mount_accessor']}", alias))
    for group in groups:
        attributes.update(_flatten(f"identity.groups.ids.{group['id']}", group))
        attributes.update(_flatten(f"identity.groups.names.{group['name']}", group))
    return attributes


def _flatten(prefix: str, data: Data) -> Iterator[tuple[str, str]]:
    yield from ((f"{prefix}.{name}", data[name]) for name in ("id", "name"))
    for name in ("metadata", "custom_metadata"):
        yield from ((f"{prefix}.{name}.{key}", value) for key, value in (data.get(name) or {}).items())


def read_capabilities(store: Store, namespace: str, accessor: str, paths: list[str]) -> Data | None:
    """Return a token's capabilities by path; None if the token is not valid or its entity is disabled."""
    capabilities: dict[str, frozenset[str]] = {}
    for start in range(0, len(paths), _PATHS_PER_REQUEST):
        chunk = paths[start : start + _PATHS_PER_REQUEST]
        data = store.look_up(f"{namespace}sys/capabilities-accessor", accessor=accessor, paths=chunk, sources=True)
        if data is None or data.get("entity_disabled"):
            return None
        # Vault reports only the path's own rule. The rehearsal finds the requests that another path's rule denies.
        withheld = data.get("withheld_capabilities", {})
        for path in chunk:
            listed = {*data[path], *withheld.get(path, ())} - DENIED
            capabilities[path] = _select_effective(path, listed) or DENIED
    return capabilities


def _select_effective(path: str, reported: Iterable[str]) -> frozenset[str]:
    """Return the reported capabilities that decide a request on the path.

    For a folder, Vault reports the rule that decides a LIST: `*` for `cubbyhole/`, even with a rule on `cubbyhole/*`.
    That rule does not decide other operations, which are compared on a name in the folder.
    """
    if not path.endswith("/"):
        return frozenset(reported) - _UNUSED
    return frozenset(reported) & ({"list", "sudo"} if _LIST_NEEDS_SUDO.search(path) else {"list"})
