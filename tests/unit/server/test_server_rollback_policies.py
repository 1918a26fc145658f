"""A policy that is rewritten for Vault grants nothing on the denied paths, and never more than it did."""

import itertools
import random

from holdfast.core.policy.acl import Acl
from holdfast.core.policy.rules import Capability, read
from holdfast.server.rollback.policies import render, restrict

PATHS = ["/".join(names) for length in (1, 2, 3) for names in itertools.product(("a", "ab", "c"), repeat=length)]


def draw_policy(rng: random.Random) -> str:
    patterns = {
        "/".join(rng.choices(("a", "ab", "c", "+"), k=rng.randint(1, 3))) + rng.choice(("", "/*")) for _ in range(3)
    }
    return "\n".join(f'path "{pattern}" {{ capabilities = ["read"] }}' for pattern in sorted(patterns | {"a*"}))


def readable(texts: list[str]) -> set[str]:
    acl = Acl.union([Acl({"policy": read(text)}) for text in texts], vault_mode=True)
    return {path for path in PATHS if Capability.READ in acl.capabilities(path)}


def test_rewritten_policies_lose_exactly_the_denied_paths() -> None:
    rng = random.Random(1)
    for _ in range(300):
        texts, denied = [draw_policy(rng) for _ in range(2)], rng.choice(PATHS) + rng.choice(("", "*", "/*"))
        governed = {path for path in PATHS if path == denied or (denied[-1] == "*" and path.startswith(denied[:-1]))}
        rewritten = [render(restrict(read(text), [denied])) for text in texts]
        assert readable(rewritten) == readable(texts) - governed, (texts, denied)


def test_a_template_that_can_resolve_to_a_denied_path_is_denied() -> None:
    rules = read('path "kv/{{identity.entity.name}}/a/b" { capabilities = ["read"] }')
    assert {rule.capabilities for rule in restrict(rules, ["kv/lab/*"])} == {frozenset({Capability.DENY})}
    assert restrict(rules, ["other/*"]) == list(rules)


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
    kept, office = read(render(restrict(rules, [])))
    fields = ("capabilities", "allowed", "denied", "required", "min_wrapping_s")
    assert [getattr(kept, name) for name in fields] == [getattr(rules[0], name) for name in fields]
    assert (office.capabilities, office.conditions) == ({Capability.DENY}, None)
