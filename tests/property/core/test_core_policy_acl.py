"""Compiled policies agree with the reference model."""

import json
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from support.models import naive_policy

from holdfast.common.policy_patterns import covers, priority
from holdfast.core.identity_templates import AliasFacts, GroupFacts, Subject, parse
from holdfast.core.policy.acl import AccessRequest, Acl
from holdfast.core.policy.patterns import Trie
from holdfast.core.policy.rules import read
from holdfast.core.request import Operation

SEGMENT = st.sampled_from(["a", "b", "ab", "abc", "+", "a+", ""])
PATHS = st.lists(st.sampled_from(["a", "b", "ab", "abc", "abcd", "+", ""]), min_size=1, max_size=4).map("/".join)


@st.composite
def patterns(draw: st.DrawFn) -> str:
    pattern = "/".join(draw(st.lists(SEGMENT, min_size=1, max_size=4))).lstrip("/")
    if draw(st.booleans()) and not pattern.endswith("+"):
        pattern += "*"
    return pattern if pattern and not pattern.endswith("+*") else "a"


NAMES = ["x", "y", "z"]
VALUES = st.sampled_from(
    ["one", "two", "onetwo", 1, True, "*", "one, two", "one, three, two", ["one", "two"], ["two", 1], ["*"], []]
)
BOUNDS = st.dictionaries(
    st.sampled_from([*NAMES, "*"]),
    st.lists(st.sampled_from(["one", "on*", "*wo", "*net*", "one, two", 1, True, "*"]), max_size=2),
    max_size=3,
)


@st.composite
def rules(draw: st.DrawFn) -> dict[str, Any]:
    rule: dict[str, Any] = {
        "path": draw(patterns()),
        "capabilities": draw(
            st.lists(
                st.sampled_from(["create", "read", "update", "patch", "delete", "list", "sudo", "deny"]),
                min_size=1,
                max_size=8,
                unique=True,
            ).map(lambda found: found if len(found) != 8 else ["read"])
        ),
    }
    if draw(st.booleans()):
        rule["allowed"] = draw(BOUNDS)
    if draw(st.integers(0, 3)) == 0:
        rule["denied"] = draw(BOUNDS)
    if draw(st.integers(0, 3)) == 0:
        rule["required"] = draw(st.lists(st.sampled_from(NAMES), max_size=2))
    low, high = sorted((draw(st.integers(0, 3)), draw(st.integers(0, 3))))
    if draw(st.integers(0, 3)) == 0:
        rule["min"], rule["max"] = low, high
    return rule


_MEMBERS = {
    "allowed": "allowed_parameters",
    "denied": "denied_parameters",
    "required": "required_parameters",
    "min": "min_wrapping_ttl",
    "max": "max_wrapping_ttl",
}


def as_hcl(listed: list[dict[str, Any]]) -> str:
    blocks = []
    for rule in listed:
        members = [f"capabilities = {json.dumps(rule['capabilities'])}"]
        members += [f"{_MEMBERS[name]} = {json.dumps(rule[name])}" for name in _MEMBERS if name in rule]
        body = "\n  ".join(members)
        blocks.append(f"path {json.dumps(rule['path'])} {{\n  {body}\n}}\n")
    return "# a policy\n" + "\n".join(blocks)


def as_json(listed: list[dict[str, Any]]) -> str:
    return json.dumps(
        {
            "path": [
                {
                    rule["path"]: {
                        "capabilities": rule["capabilities"],
                        **{_MEMBERS[name]: rule[name] for name in _MEMBERS if name in rule},
                    }
                }
                for rule in listed
            ]
        },
        indent=1,
    )


@given(
    st.lists(st.tuples(st.sampled_from(["p", "q", "r"]), rules()), max_size=8),
    st.lists(
        st.tuples(
            PATHS,
            st.sampled_from(list(Operation)),
            st.dictionaries(st.sampled_from(NAMES), VALUES, max_size=3),
            st.booleans(),
            st.none() | st.integers(0, 4),
        ),
        min_size=1,
        max_size=8,
    ),
)
def test_compiled_acl_matches_reference_model(
    named: list[tuple[str, dict[str, Any]]], requests: list[tuple[str, Operation, dict[str, Any], bool, int | None]]
) -> None:
    texts = {name: [rule for of, rule in named if of == name] for name in ("p", "q", "r")}
    acl = Acl({name: read(as_hcl(listed)) for name, listed in texts.items()})
    for path, operation, data, sudo, wrap_s in requests:
        decision = acl.decide(AccessRequest(path, operation, data, sudo, wrap_s))
        expected = naive_policy.allowed([rule for _, rule in named], path, operation.value, data, sudo, wrap_s)
        assert decision.allowed == expected, decision
        assert decision.allowed == (not decision.detail)


@given(st.lists(rules(), max_size=5))
def test_hcl_and_json_policies_are_equivalent(listed: list[dict[str, Any]]) -> None:
    def meaning(text: str) -> list[Any]:
        return [
            (r.pattern, r.capabilities, r.allowed, r.denied, r.required, r.min_wrapping_s, r.max_wrapping_s)
            for r in read(text)
        ]

    assert meaning(as_hcl(listed)) == meaning(as_json(listed))


@given(st.lists(patterns(), max_size=12, unique=True), PATHS)
def test_trie_lookup_equals_linear_scan(listed: list[str], path: str) -> None:
    trie: Trie[None] = Trie()
    for pattern in listed:
        trie.add(pattern, None)
    found = sorted(pattern for pattern, _ in trie.matches(path))
    assert found == sorted(p for p in listed if naive_policy.has_wildcard(p) and naive_policy.matches(p, path))
    assert (trie.exact(path) is not None) == (path in listed and not naive_policy.has_wildcard(path))


@given(patterns(), patterns())
def test_covering_equals_matching_every_path(outer: str, inner: str) -> None:
    assert covers(outer, inner) == naive_policy.is_within(inner, outer)


@given(st.lists(patterns(), max_size=6, unique=True), PATHS, st.sampled_from(["a", "b", "ab", "abcd", "+", "x"]))
def test_folder_wide_decision_holds_for_every_child(listed: list[str], path: str, name: str) -> None:
    trie: Trie[None] = Trie()
    for pattern in listed:
        trie.add(pattern, None)
    if trie.same_for_siblings(path):
        other = path[: path.rfind("/") + 1] + name
        assert trie.exact(path) == trie.exact(other) == None  # noqa: E711 - both are compared
        assert sorted(trie.matches(path)) == sorted(trie.matches(other))


def test_prefix_rule_is_folder_wide_and_exact_rule_is_not() -> None:
    trie: Trie[None] = Trie()
    for pattern in ("a/*", "a/+/c/*", "a/b/c/d", "e/f*"):
        trie.add(pattern, None)
    assert [trie.same_for_siblings(path) for path in ("a/b", "a/b/c", "a/b/c/x", "a/x/c/d", "e/x")] == [
        True,
        True,
        False,
        True,
        False,
    ]


@given(patterns(), patterns())
def test_priorities_are_ordered_as_documented(one: str, other: str) -> None:
    if one != other:
        assert (priority(one) < priority(other)) == naive_policy.lower(one, other)


VALUE = st.sampled_from(
    ["a", "b", "ab", "+", "*", "a*", "a+", "a/b", "", ".", "..", "a\n", "{{identity.entity.id}}", "é"]
)
DIRECTIVE = st.sampled_from(
    [
        "{{identity.entity.id}}",
        "{{ identity.entity.name }}",
        "{{identity.entity.metadata.k.k}}",
        "{{identity.entity.aliases.acc_1.name}}",
        "{{identity.entity.aliases.acc_1.custom_metadata.k}}",
        "{{identity.entity.aliases.acc_2.name}}",
        "{{identity.groups.names.g.id}}",
        "{{identity.groups.ids.gid.name}}",
        "{{identity.groups.ids.gid.metadata.k}}",
        "{{identity.groups.names.other.id}}",
    ]
)


@st.composite
def subjects(draw: st.DrawFn) -> tuple[Subject, dict[str, str]]:
    """Generate a subject, and the value of each template directive for it."""
    entity, name, metadata, alias, custom, group = (draw(VALUE) for _ in range(6))
    subject = Subject(
        entity,
        name,
        {"k.k": metadata},
        {"acc_1": AliasFacts("alias-id", alias, {}, {"k": custom})},
        (GroupFacts("gid", "g", {"k": group}),),
    )
    return subject, {
        "identity.entity.id": entity,
        "identity.entity.name": name,
        "identity.entity.metadata.k.k": metadata,
        "identity.entity.aliases.acc_1.name": alias,
        "identity.entity.aliases.acc_1.custom_metadata.k": custom,
        "identity.groups.names.g.id": "gid",
        "identity.groups.ids.gid.name": "g",
        "identity.groups.ids.gid.metadata.k": group,
    }


@st.composite
def templated(draw: st.DrawFn) -> dict[str, Any]:
    """A rule with templates, or without."""
    rule = draw(rules())
    if draw(st.booleans()):
        parts = draw(st.lists(DIRECTIVE | st.sampled_from(["a", "b", "+", "/", "a/"]), min_size=1, max_size=4))
        pattern = "".join(parts).lstrip("/") + draw(st.sampled_from(["", "*", "/*"]))
        if pattern and not pattern.endswith("+*") and "}}" in pattern:
            rule["path"] = pattern
    return rule


@given(
    st.lists(st.tuples(st.sampled_from(["p", "q"]), templated()), max_size=6),
    subjects(),
    st.lists(st.tuples(PATHS, st.sampled_from(list(Operation))), min_size=1, max_size=8),
)
def test_policy_templates_match_reference_model(
    named: list[tuple[str, dict[str, Any]]],
    who: tuple[Subject, dict[str, str]],
    requests: list[tuple[str, Operation]],
) -> None:
    subject, facts = who
    compiled = Acl({name: read(as_hcl([rule for of, rule in named if of == name])) for name in ("p", "q")})
    for acl, values in ((compiled.of(subject), facts), (compiled.of(None), {})):
        safe, as_vault = (
            [
                {**rule, "path": path}
                for _, rule in named
                if (path := naive_policy.filled(rule["path"], values, as_vault=unsafe)) is not None
            ]
            for unsafe in (False, True)
        )
        denials = [*as_vault, *(one for _, rule in named for one in naive_policy.unresolved(rule, values))]
        # The paths of the rules are requested too, not only random paths.
        literal = [rule["path"] for rule in as_vault if not naive_policy.has_wildcard(rule["path"])]
        for path, operation in [*requests, *((path, Operation.READ) for path in literal)]:
            decision = acl.decide(AccessRequest(path, operation))
            allowed = all(
                naive_policy.allowed(one, path, operation.value, {}, False, None, denials=others)
                for one, others in ((safe, denials), (as_vault, []))
            )
            both_constrained = decision.deciding is not None and not decision.deciding.capabilities
            assert decision.allowed == (allowed and not (both_constrained and safe != as_vault)), decision


@given(st.lists(DIRECTIVE | st.sampled_from(["a", "+", "/", "a/"]), min_size=1, max_size=5), subjects())
def test_template_value_cannot_inject_wildcard_or_path_segment(
    parts: list[str], who: tuple[Subject, dict[str, str]]
) -> None:
    template = parse("".join(parts))
    filled = None if template is None else template.fill(who[0])
    if template is not None and filled is not None:
        shape, segments = template.shape.split("/"), filled.split("/")
        assert len(shape) == len(segments)
        assert [one == "+" for one in shape] == [one == "+" for one in segments]
        assert "*" not in filled
        assert "\n" not in filled
