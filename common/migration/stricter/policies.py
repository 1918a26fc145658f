"""ACL policies that restrict more than in Vault.

A token can have any policies of its namespace together, so each restriction is compared with the grants of all.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from itertools import islice, takewhile
from typing import NamedTuple

from holdfast.common.kv_paths import SECRET_ROUTES
from holdfast.common.migration.inventory import Inventory, Mount
from holdfast.common.migration.stricter.difference import Difference
from holdfast.common.policy_denials import insert_route, is_exception, is_short_denial, protects_secret
from holdfast.common.policy_outline import ALLOW_SLASHES, DIRECTIVE, Outline, read_outline, widest_pattern
from holdfast.common.policy_patterns import covers, intersect, lowercase_below, overlaps, priority

_WRITES = frozenset(("create", "update", "patch", "delete"))
_CHANGING_ROUTES = tuple(route for route in SECRET_ROUTES if route not in ("data", "subkeys", "backup"))
_BY_LEASE_ID = ("sys/leases/renew", "sys/leases/revoke")
_OWN_ENTITY = "identity/entity/name/{{identity.entity.name}}"
"""A rule of the default policy, which applications do not need."""


class PolicyRule(NamedTuple):
    """A rule and the name of its policy."""

    policy: str
    rule: Outline

    @property
    def shape(self) -> str:
        """The pattern with a letter in place of each directive."""
        return DIRECTIVE.sub("x", self.rule.pattern)


def read_rules(inventory: Inventory, namespace: str) -> list[PolicyRule]:
    """Return the rules of all policies of a namespace."""
    folder = f"{namespace}sys/policies/acl/"
    return [
        PolicyRule(path.removeprefix(folder), rule)
        for path, data in inventory.objects(folder)
        for rule in read_outline(data.get("policy") or "")
    ]


class _PrefixIndex[T]:
    """Finds the values whose patterns may intersect a pattern, by the text before their first wildcard."""

    def __init__(self, entries: Iterable[tuple[str, T]]) -> None:
        self._by_prefix: dict[str, list[T]] = {}
        for pattern, value in entries:
            self._by_prefix.setdefault(_literal_prefix(pattern), []).append(value)
        self._prefixes = sorted(self._by_prefix)

    def near(self, pattern: str) -> Iterator[T]:
        """Yield the values whose prefix begins with the pattern's, or is a beginning of it."""
        own = _literal_prefix(pattern)
        following = islice(self._prefixes, bisect_left(self._prefixes, own), None)
        longer = takewhile(lambda prefix: prefix.startswith(own), following)
        for prefix in (*(own[:end] for end in range(len(own))), *longer):
            yield from self._by_prefix.get(prefix, ())


def _literal_prefix(pattern: str) -> str:
    return pattern.partition("+")[0].partition("*")[0]


class _Namespace:
    """The policies of one namespace, and the mounts that they govern. Paths are relative to it."""

    def __init__(self, inventory: Inventory, path: str, mounts: Iterable[Mount]) -> None:
        self.rules = read_rules(inventory, path)
        self.denials: dict[str, list[str]] = {}
        """The patterns of each policy's denials."""
        for one in self.rules:
            if one.rule.is_denial:
                self.denials.setdefault(one.policy, []).append(one.rule.pattern)
        folder = f"{path}sys/policies/acl/"
        self.allowing_slashes = {
            at.removeprefix(folder) for at, data in inventory.objects(folder) if data.get(ALLOW_SLASHES)
        }
        mode = inventory.read("sys/config/vault-mode")  # Vault has no such path
        self.is_loose = mode.get("enabled", True) and not mode.get("strict_rules")
        grants = (one for one in self.rules if one.rule.capabilities and not one.rule.is_denial)
        self._grants = _PrefixIndex((widest_pattern(one.rule.pattern).lower(), one) for one in grants)
        own = [(mount.path.removeprefix(path), mount) for mount in mounts if mount.namespace.startswith(path)]
        self.kv_mounts = _PrefixIndex((at, at) for at, mount in own if _is_versioned_kv(mount))
        self.caseless_folders = _PrefixIndex((at, at) for place in own for at in _list_caseless_folders(*place))

    def grants(self, pattern: str, policy: str) -> Iterator[PolicyRule]:
        """Yield the grants that can match a path of a pattern in any letter case, those of one policy first."""
        lower = pattern.lower()
        for one in sorted(self._grants.near(lower), key=lambda one: one.policy != policy):
            if intersect(lower, widest_pattern(one.rule.pattern).lower()):
                yield one


def _is_versioned_kv(mount: Mount) -> bool:
    return mount.type == "kv" and (mount.entry.get("options") or {}).get("version") == "2"


def _list_caseless_folders(path: str, mount: Mount) -> list[str]:
    if mount.type == "sys":
        folders = ("policies/acl/", "policy/", "config/ui/headers/", "config/auditing/request-headers/")
        return [path + folder for folder in folders]
    if mount.type == "identity":
        return [f"{path}entity/name/", f"{path}group/name/"]
    return [path] if mount.type.startswith("auth/") and mount.type != "auth/token" else []


def _find_depths(folders: _PrefixIndex[str], pattern: str) -> list[int]:
    """Return the numbers of segments of the folders into which a pattern reaches."""
    return sorted({folder.count("/") for folder in folders.near(pattern) if overlaps(pattern, folder)})


def _for_each_policy(
    explain: Callable[[_Namespace, PolicyRule], Iterator[str]],
) -> Callable[[Inventory], Iterator[str]]:
    """Return a `Difference.find` that names each policy once, with the first explanation of one of its rules."""

    def find(inventory: Inventory) -> Iterator[str]:
        mounts = list(inventory.mounts())
        for path in inventory.namespaces():
            namespace = _Namespace(inventory, path, mounts)
            named = set()
            for one in namespace.rules:
                if one.policy not in named and (detail := next(explain(namespace, one), "")):
                    named.add(one.policy)
                    yield f"{path}sys/policies/acl/{one.policy}: line {one.rule.line} {detail}"

    return find


def _name(grant: PolicyRule, beside: PolicyRule) -> str:
    return f"line {grant.rule.line}" + ("" if grant.policy == beside.policy else f" of {grant.policy}")


def _explain_denial(namespace: _Namespace, denial: PolicyRule) -> Iterator[str]:
    if not denial.rule.is_denial:
        return
    pattern = widest_pattern(denial.rule.pattern)
    for grant in _find_overruled(namespace, denial, pattern):
        yield f"overrules {_name(grant, denial)}"
    for depth in _find_depths(namespace.kv_mounts, pattern):
        if is_short_denial(pattern, depth):
            for route in SECRET_ROUTES:
                for grant in _find_overruled(namespace, denial, insert_route(pattern, depth, route)):
                    yield f"overrules {_name(grant, denial)}"
        elif pattern.split("/")[depth : depth + 1] == ["data"]:
            for grant in _find_other_grants(namespace, denial, depth, _CHANGING_ROUTES, _WRITES):
                yield f"keeps {_name(grant, denial)} from changing or removing its secrets"
            for grant in _find_other_grants(namespace, denial, depth, ("subkeys",), frozenset(("read",))):
                yield f"keeps {_name(grant, denial)} from reading the keys of its secrets"


def _find_overruled(namespace: _Namespace, denial: PolicyRule, pattern: str) -> Iterator[PolicyRule]:
    """Yield the grants that Vault applies in spite of a denial, and Holdfast does not. pattern: what it stands for."""
    is_as_written = pattern == denial.rule.pattern
    for grant in namespace.grants(pattern, denial.policy):
        is_overruled = intersect(pattern, widest_pattern(grant.rule.pattern)) and not is_exception(grant.shape, pattern)
        if is_overruled and (not is_as_written or priority(grant.shape) > priority(pattern)):
            yield grant
    # For a list, Vault prefers a wildcard that matches the folder without "/", unless a rule names the folder.
    folder = pattern.removesuffix("/*")
    if namespace.is_loose and folder != pattern and {folder, f"{folder}/"}.isdisjoint(namespace.denials[denial.policy]):
        for grant in namespace.grants(folder, denial.policy):
            has_wildcard = _literal_prefix(grant.shape) != grant.shape
            if "list" in grant.rule.capabilities and has_wildcard and not covers(pattern, f"{grant.shape}/"):
                yield grant


def _find_other_grants(
    namespace: _Namespace, denial: PolicyRule, depth: int, routes: Iterable[str], capabilities: frozenset[str]
) -> Iterator[PolicyRule]:
    """Yield the grants of any of these capabilities, at these routes, that a denial of `data/` overrules."""
    pattern = widest_pattern(denial.rule.pattern)
    *mount, _, name = (*pattern.split("/", depth + 1), "")[: depth + 2]
    for route in routes:
        other = "/".join((*mount, route, name))
        if any(covers(written, other) for written in namespace.denials[denial.policy]):
            continue  # the policy denies this route itself
        for grant in namespace.grants(other, denial.policy):
            if grant.rule.capabilities & capabilities and protects_secret(pattern, grant.shape, depth):
                yield grant


def _explain_letter_case(namespace: _Namespace, one: PolicyRule) -> Iterator[str]:
    pattern = widest_pattern(one.rule.pattern)
    for depth in _find_depths(namespace.caseless_folders, pattern):
        if (lower := lowercase_below(pattern, depth)) == pattern:
            continue
        for grant in namespace.grants(lower, one.policy):
            is_narrower = priority(lower) > priority(grant.shape) and grant.rule.capabilities - one.rule.capabilities
            if grant != one and (one.rule.is_denial or one.rule.has_constraints or is_narrower):
                yield f"also restricts {lower}"


def _explain_lease_rule(_: _Namespace, one: PolicyRule) -> Iterator[str]:
    pattern = widest_pattern(one.rule.pattern)
    for path in _BY_LEASE_ID if one.rule.is_denial or one.rule.has_constraints else ():
        if pattern.startswith(f"{path}/"):
            yield f"also restricts {path}"


def _explain_empty_key(_: _Namespace, one: PolicyRule) -> Iterator[str]:
    if one.rule.empty_key and not one.rule.is_denial:
        yield f"has an empty {one.rule.empty_key}"


def _explain_required_list(namespace: _Namespace, one: PolicyRule) -> Iterator[str]:
    pattern = one.rule.pattern
    for grant in namespace.grants(widest_pattern(pattern), one.policy) if one.rule.required else ():
        if grant.rule.pattern == pattern:  # such rules are merged
            yield from (f"requires {name}" for name in sorted(one.rule.required & grant.rule.limited))


def _explain_template(namespace: _Namespace, one: PolicyRule) -> Iterator[str]:
    if not namespace.is_loose or one.policy in namespace.allowing_slashes:
        return
    if one.rule.capabilities and not one.rule.is_denial and one.rule.pattern != _OWN_ENTITY:
        directives = (directive.strip("{} ") for directive in DIRECTIVE.findall(one.rule.pattern))
        yield from (f"uses {text}" for text in directives if "metadata." in text or not text.endswith(".id"))


DIFFERENCES = (
    Difference(
        "denials",
        _for_each_policy(_explain_denial),
        "A token with both rules is denied more. To keep its access, add a grant that lies within the denial.",
        "Vault applies the grant, although the denial covers the secret or path too.",
    ),
    Difference(
        "letter case in policies",
        _for_each_policy(_explain_letter_case),
        "These restrictions apply to the name in any letter case. Remove those that are not meant.",
        "Vault applies the restriction only to a request that spells the name as the rule does.",
    ),
    Difference(
        "rules on leases",
        _for_each_policy(_explain_lease_rule),
        "These restrictions also apply if the lease's ID is in the body. Remove those that are not meant.",
        "Vault applies the restriction only if the lease's ID is in the path.",
    ),
    Difference(
        "empty restrictions",
        _for_each_policy(_explain_empty_key),
        "These rules allow nothing. Give the restriction a value, or remove it.",
        "Vault ignores the empty restriction.",
    ),
    Difference(
        "required lists",
        _for_each_policy(_explain_required_list),
        "If the parameter is a list, these rules deny an empty one. To allow it, add [] to the allowed values.",
        "Vault accepts an empty list in place of one of the allowed values.",
    ),
    Difference(
        "slashes in templates",
        _for_each_policy(_explain_template),
        'These rules grant nothing if the value contains "/". If it may, as GitLab\'s project_path does, write the'
        " policy with allow_slashes_in_identity_templates=true.",
        'Vault accepts a value that contains "/", which can reach into another caller\'s folder.',
    ),
)
