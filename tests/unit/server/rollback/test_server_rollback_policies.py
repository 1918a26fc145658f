"""A policy that is rewritten for Vault grants nothing on the denied paths, and never more than it did."""

import itertools
import random
from unittest import mock

import pytest
from support.node.kv import list_rule

from holdfast.core.plugin.effects import Check, Via
from holdfast.core.policy.acl import AccessRequest, Acl
from holdfast.core.policy.rules import Capability, Rule, read
from holdfast.core.request import Operation
from holdfast.server.rollback.copiers import routes
from holdfast.server.rollback.copiers.patterns import PatternIndex, overlap
from holdfast.server.rollback.copiers.policies import render, restrict, withhold_filtered_lists
from holdfast.server.rollback.copiers.routes import Alternative, find_bypasses

PATHS = ["/".join(names) for length in (1, 2, 3) for names in itertools.product(("a", "ab", "c"), repeat=length)]


def draw_policy(rng: random.Random) -> str:
    patterns = {
        "/".join(rng.choices(("a", "ab", "c", "+"), k=rng.randint(1, 3))) + rng.choice(("", "/*")) for _ in range(3)
    }
    return "\n".join(f'path "{pattern}" {{ capabilities = ["read"] }}' for pattern in sorted(patterns | {"a*"}))


def index(*patterns: str) -> PatternIndex[str]:
    return PatternIndex((pattern, pattern) for pattern in patterns)


def readable(texts: list[str]) -> set[str]:
    acl = Acl.union([Acl({"policy": read(text)}) for text in texts], vault_mode=True)
    return {path for path in PATHS if acl.decide(AccessRequest(path, Operation.READ)).allowed}


def test_rewritten_policies_lose_exactly_the_denied_paths() -> None:
    rng = random.Random(1)
    for _ in range(300):
        texts, denied = [draw_policy(rng) for _ in range(2)], rng.choice(PATHS) + rng.choice(("", "*", "/*"))
        governed = {path for path in PATHS if path == denied or (denied[-1] == "*" and path.startswith(denied[:-1]))}
        rewritten = [render(restrict(read(text), index(denied))) for text in texts]
        assert readable(rewritten) == readable(texts) - governed, (texts, denied)


def test_a_template_that_can_resolve_to_a_denied_path_is_denied() -> None:
    rules = read('path "kv/{{identity.entity.name}}/a/b" { capabilities = ["read"] }')
    assert {rule.capabilities for rule in restrict(rules, index("kv/lab/*"))} == {frozenset({Capability.DENY})}
    assert restrict(rules, index("other/*")) == list(rules)


def test_a_rule_with_conditions_denies_and_other_rules_keep_their_constraints() -> None:
    constraints = """
        allowed_parameters = { "a" = [1, "x\\"y", true], "b" = [] }
        denied_parameters = { "c" = [{ "d" = 1 }] }
        required_parameters = ["a"]
        min_wrapping_ttl = "1m"
    """
    rules = read(f"""
        path "kept" {{ capabilities = ["update"] {constraints} }}
        path "office" {{ capabilities = ["read"] bound_cidrs = ["10.0.0.0/8"] }}
    """)
    kept, office = read(render(restrict(rules, index())))
    fields = ("capabilities", "allowed", "denied", "required", "min_wrapping_s")
    assert [getattr(kept, name) for name in fields] == [getattr(rules[0], name) for name in fields]
    assert (office.capabilities, office.conditions) == ({Capability.DENY}, None)


@pytest.mark.parametrize(
    ("other", "capabilities"),
    [
        ("kv/a/b/*", {"read"}),
        ("kv/a/{{identity.entity.name}}/*", {"read"}),
        ("kv/a/*", {"deny"}),
        ("kv/{{identity.entity.name}}/*", {"deny"}),
    ],
)
def test_a_filtered_rule_loses_list_or_denies_if_another_would_restore_it(other: str, capabilities: set[str]) -> None:
    rules = read(list_rule("kv/a/*", capabilities='"read", "list", "scan"'))
    everyone = PatternIndex((rule.pattern, rule) for rule in (*rules, *read(list_rule(other, ""))))
    (written,) = read(render(withhold_filtered_lists(rules, everyone)))
    assert (written.capabilities, written.ignored, written.list_filter) == (capabilities, set(), None)


@pytest.mark.parametrize(
    ("pattern", "other", "expected"),
    [
        ("kv/a/*", "kv/*", ({"kv/a/"}, set())),
        ("kv/+/*", "kv/*", (set(), {"kv/+/"})),
        ("kv/a/*", "kv/b*", (set(), set())),
    ],
)
def test_a_broader_rule_does_not_restore_a_filtered_list(pattern: str, other: str, expected: object) -> None:
    rules = read(list_rule(pattern))
    everyone = PatternIndex((rule.pattern, rule) for rule in (*rules, *read(list_rule(other, ""))))
    assert find_bypasses(rules, everyone, PatternIndex([])) == expected


def test_index_finds_exactly_the_overlapping_patterns() -> None:
    rng, segments = random.Random(1), ("a", "ab", "c", "", "+", "a{{identity.entity.name}}")

    def draw() -> str:
        return "/".join(rng.choices(segments, k=rng.randint(1, 4))) + rng.choice(("", "*"))

    patterns = sorted({draw() for _ in range(300)})
    tree = index(*patterns)
    for pattern in (draw() for _ in range(300)):
        assert sorted(tree.find(pattern)) == [other for other in patterns if overlap(pattern, other)], pattern


def test_rule_comparisons_grow_linearly() -> None:
    count, via = 500, Via("update hmac/{name}/{algorithm}", Check.NOT_EXCLUDED)
    rules = [Rule(f"transit/hmac/{number}", frozenset({Capability.DENY})) for number in range(count)]
    grants = [Rule(f"transit/hmac/{number}*", frozenset({Capability.UPDATE})) for number in range(count)]
    route = Alternative("transit/hmac/{name}", "transit/hmac/{name}/{algorithm}", Capability.UPDATE, via, False)
    everyone = PatternIndex((rule.pattern, rule) for rule in rules + grants)
    with mock.patch.object(routes, "_grants", wraps=routes._grants) as compare:
        closed, _ = find_bypasses(rules, everyone, PatternIndex([("transit/hmac/+", route)]))
    assert closed == {f"transit/hmac/{number}/+" for number in range(count)}
    assert compare.call_count <= 4 * count


def test_a_rewritten_policy_keeps_the_capabilities_that_only_the_target_has() -> None:
    rules = read('path "kv/*" { capabilities = ["list", "scan"] }\npath "lab/*" { capabilities = ["scan"] }')
    kept, denied = read(render(restrict(rules, index("lab/*"))))
    assert (kept.ignored, denied.ignored, denied.capabilities) == ({"scan"}, set(), {Capability.DENY})


@pytest.mark.parametrize(
    ("pattern", "capability", "expected"),
    [
        ("secret/metadata/", "list", set()),
        ("secret/metadata/shop/", "deny", set()),
        ("secret/metadata/shop", "deny", {"secret/metadata/shop/"}),
    ],
)
def test_only_a_rule_for_a_secret_is_bypassed_with_a_final_slash(
    pattern: str, capability: str, expected: set[str]
) -> None:
    rules = read(f'path "{pattern}" {{ capabilities = ["{capability}"] }}')
    everyone = PatternIndex((rule.pattern, rule) for rule in (*rules, *read('path "*" { capabilities = ["read"] }')))
    via = Via("read metadata/{path...}/", Check.NOT_EXCLUDED)
    route = Alternative("secret/metadata/{path...}", "secret/metadata/{path...}/", Capability.READ, via, False)
    assert find_bypasses(rules, everyone, PatternIndex([("secret/metadata/*", route)])) == (expected, set())
