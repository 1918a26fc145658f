"""A reference model of policies, to compare with `core/policy`.

It is written from the manual and the behavior of vault/acl.go. Every rule is evaluated for every request,
patterns become regular expressions, and priorities are compared pairwise.
"""

import functools
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any


def matches(pattern: str, path: str) -> bool:
    glob = pattern.endswith("*")
    text = pattern[:-1] if glob else pattern
    parts = ["[^/]*" if part == "+" else re.escape(part) for part in text.split("/")]
    if glob and text.split("/")[-1] == "+":
        raise AssertionError("+* is forbidden")
    return re.fullmatch("/".join(parts) + (".*" if glob else ""), path, re.DOTALL) is not None


def filled(pattern: str, facts: Mapping[str, str], *, as_vault: bool = False) -> str | None:
    """A pattern with its templates replaced. facts: by directive. as_vault: insert unsafe values too."""
    for directive in re.findall(r"\{\{(.*?)\}\}", pattern):
        value = facts.get(directive.strip())
        if value is None:
            return None
        if not as_vault and (value in ("", "+") or any(one in "*/" or ord(one) < 32 for one in value)):
            return None
    return re.sub(r"\{\{(.*?)\}\}", lambda found: facts[found[1].strip()], pattern).removeprefix("/")


def unresolved(rule: Mapping[str, Any], facts: Mapping[str, str]) -> list[dict[str, Any]]:
    """The denial that a rule stands for if one of its entity's values is missing. It never decides a path."""
    missing = [name for name in re.findall(r"\{\{\s*(.*?)\s*\}\}", rule["path"]) if name not in facts]
    if "deny" not in rule["capabilities"] or not missing or any("groups" in name for name in missing):
        return []
    text = re.sub(r"\{\{(.*?)\}\}", lambda found: facts.get(found[1].strip()) or "\0", rule["path"])
    segments = [re.sub("^\0+$", "+", segment).replace("\0", "*") for segment in text.split("/")]
    return [{**rule, "path": "/".join(segments)}]


def has_wildcard(pattern: str) -> bool:
    return pattern.endswith("*") or "+" in pattern.split("/")


def first_wildcard(pattern: str) -> int:
    for index, character in enumerate(pattern):
        if character == "*" and index == len(pattern) - 1:
            return index
        if character == "+":
            before = index == 0 or pattern[index - 1] == "/"
            after = index == len(pattern) - 1 or pattern[index + 1] == "/"
            if before and after:
                return index
    return 10**9


def lower(one: str, other: str) -> bool:
    """Whether `one` has the lower priority."""
    if first_wildcard(one) != first_wildcard(other):
        return first_wildcard(one) < first_wildcard(other)
    if one.endswith("*") != other.endswith("*"):
        return one.endswith("*")
    plus_one = len([part for part in one.split("/") if part == "+"])
    plus_other = len([part for part in other.split("/") if part == "+"])
    if plus_one != plus_other:
        return plus_one > plus_other
    if len(one) != len(other):
        return len(one) < len(other)
    return one < other


def deciding_pattern(
    patterns: Sequence[str], path: str, operation: str, about_lists: Collection[str] = ()
) -> str | None:
    """about_lists: the patterns whose rules give "list" or "deny"."""
    exact = [pattern for pattern in patterns if not has_wildcard(pattern)]
    if path in exact:
        return path
    if operation == "list" and path.endswith("/") and path[:-1] in exact:
        return path[:-1]
    candidates = [
        pattern
        for pattern in patterns
        if has_wildcard(pattern)
        and (
            matches(pattern, path)
            or (operation == "list" and path.endswith("/") and pattern in about_lists and matches(pattern, path[:-1]))
        )
    ]
    if not candidates:
        return None
    return max(candidates, key=functools.cmp_to_key(lambda a, b: 0 if a == b else (-1 if lower(a, b) else 1)))


def deciding_rules(rules: Sequence[Mapping[str, Any]], path: str, operation: str) -> list[Mapping[str, Any]]:
    about_lists = {rule["path"] for rule in rules if {"list", "deny"} & set(rule["capabilities"])}
    pattern = deciding_pattern([rule["path"] for rule in rules], path, operation, about_lists)
    return [rule for rule in rules if rule["path"] == pattern]


def denied_pattern(pattern: str) -> str:
    """What a denial stands for. An empty segment or an inner `*` is a mistake."""
    *folders, last = pattern.strip().split("/")
    return "/".join([*("+" if not folder.strip("*") else folder for folder in folders), last])


def denies(pattern: str, path: str) -> bool:
    """Like `matches`, but an inner `*` matches any text in its segment."""
    parts = ["[^/]*" if part == "+" else "[^/]*".join(map(re.escape, part.split("*"))) for part in pattern.split("/")]
    return re.fullmatch("/".join(parts) + (".*" if pattern.endswith("*") else ""), path, re.DOTALL) is not None


def is_within(grant: str, denial: str) -> bool:
    """Whether a denial matches all paths of a grant. It suffices to try a name that no pattern has."""
    example = "/".join("?" if part == "+" else part for part in grant.split("/"))
    examples = [example[:-1] + end for end in ("", "?", "?/?")] if grant.endswith("*") else [example]
    return all(denies(denial, one) for one in examples)


def is_overruled(rules: Sequence[Mapping[str, Any]], grant: str, path: str, operation: str) -> bool:
    """Whether a denial matches a path, and the pattern that decides it is no exception."""
    is_folder = operation == "list" and path.endswith("/")
    with_slash = grant if not is_folder or matches(grant, path) else f"{grant}/"
    for denial in (denied_pattern(rule["path"]) for rule in rules if "deny" in rule["capabilities"]):
        if denies(denial, path):
            if with_slash == denial or not is_within(with_slash, denial):
                return True
        elif is_folder and denies(denial, path[:-1]) and (grant == denial or not is_within(with_slash, f"{denial}/")):
            return True
    return False


def allowed(
    rules: Sequence[Mapping[str, Any]],
    path: str,
    operation: str,
    data: Mapping[str, Any],
    sudo: bool,
    wrap_s: int | None,
    *,
    denials: Sequence[Mapping[str, Any]] | None = None,
) -> bool:
    """rules: {"path", "capabilities", and optionally "allowed", "denied", "required", "min", "max"} of all policies.

    denials: the rules whose denials can overrule the deciding rule, if not `rules`.
    """
    same = deciding_rules(rules, path, operation)
    capabilities = {capability for rule in same for capability in rule["capabilities"]}
    if "deny" in capabilities or operation not in capabilities or (sudo and "sudo" not in capabilities):
        return False
    if is_overruled(rules if denials is None else denials, same[0]["path"], path, operation):
        return False
    mins = [rule["min"] for rule in same if rule.get("min")]
    maxs = [rule["max"] for rule in same if rule.get("max")]
    if mins and (wrap_s is None or wrap_s < min(mins)):
        return False
    if maxs and (wrap_s is None or wrap_s > min(maxs)):
        return False
    if operation in ("delete", "list"):
        return True
    required = {name for rule in same for name in rule.get("required", ())}
    if not required <= set(data):
        return False
    for name, value in data.items():
        for rule in same:
            denied = rule.get("denied", {})
            if "*" in denied:
                return False
        if any(name in rule.get("denied", {}) for rule in same) and value_listed(same, "denied", name, value):
            return False
        bounding = [rule for rule in same if rule.get("allowed")]
        if bounding:
            named = any(name in rule["allowed"] for rule in bounding)
            if not named and not any("*" in rule["allowed"] for rule in bounding):
                return False
            if named and not value_listed(bounding, "allowed", name, value):
                return False
            choices = [rule["allowed"][name] for rule in bounding if name in rule["allowed"]]
            if name in required and value == [] and choices and all(choices):
                return False
    return True


def value_listed(rules: Sequence[Mapping[str, Any]], kind: str, name: str, value: Any) -> bool:
    lists = [rule[kind][name] for rule in rules if name in rule.get(kind, {})]
    if any(len(values) == 0 for values in lists):
        return True
    wanted = [one for values in lists for one in values]
    listed = any(glob(value, one) for one in wanted)
    items = value.split(",") if isinstance(value, str) else value if isinstance(value, list) else []
    found = [any(glob(item.strip() if isinstance(item, str) else item, one) for one in wanted) for item in items]
    if kind == "denied":
        return listed or any(found)
    if isinstance(value, str):
        return value in wanted or (listed and ("," not in value or all(found)))
    return listed or (isinstance(value, list) and all(found))


def glob(value: Any, wanted: Any) -> bool:
    if isinstance(value, str) and isinstance(wanted, str):
        expression = re.escape(wanted)
        if wanted == "*":
            return value == "*"
        if wanted.startswith("*"):
            expression = ".*" + expression.removeprefix(r"\*")
        if wanted.endswith("*") and wanted != "*":
            expression = expression.removesuffix(r"\*") + ".*"
        return re.fullmatch(expression, value, re.DOTALL) is not None
    return type(value) is type(wanted) and bool(value == wanted)
