"""Constraints of a rule that deny a request, and policies that are not stored."""

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied

PATH = "auth/token/create"
CHARSET = 'rule "charset" { charset = "abc" }'


def rule(constraint: str) -> str:
    return f'path "{PATH}" {{ capabilities = ["update"]\n{constraint} }}'


async def constrained_node(constraint: str) -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/app", {"policy": rule(constraint)})
    node.token = await node.token_by(PATH, {"policies": ["app"]})
    return node


@pytest.mark.parametrize(("allowed_s", "denied_s"), [(60, 59), (120, 121)])
async def test_wrapping_ttl_outside_the_bounds_is_denied(allowed_s: int, denied_s: int) -> None:
    node = await constrained_node('min_wrapping_ttl = "60s"\nmax_wrapping_ttl = "120s"')
    await node.ask("update", PATH, wrap_ttl_s=allowed_s)
    with pytest.raises(PermissionDenied):
        await node.ask("update", PATH, wrap_ttl_s=denied_s)


@pytest.mark.parametrize(
    ("parameters", "allowed", "denied"),
    [
        ('"*" = []', {}, "any"),
        ('display_name = ["*-prod"]', {"display_name": "a-prod-b"}, "a-prod"),
        ('display_name = ["*prod*"]', {"display_name": "a-test-b"}, "a-prod-b"),
    ],
)
async def test_denied_parameters_match_wildcards(parameters: str, allowed: dict[str, str], denied: str) -> None:
    node = await constrained_node(f"denied_parameters = {{ {parameters} }}")
    await node.ask("update", PATH, allowed)
    with pytest.raises(PermissionDenied):
        await node.ask("update", PATH, {"display_name": denied})


@pytest.mark.parametrize(
    ("kind", "text", "message"),
    [
        ("acl", " ", "policy is required"),
        ("acl", rule('control_group = { ttl = "soon" }'), "must be a duration"),
        ("acl", rule("control_group = 1"), 'expected "{"'),
        ("acl", rule("allowed_parameters = { ttl = [1e999] }"), "too large"),
        ("password", CHARSET, "the length is missing"),
        ("password", "length = 20", "at least one rule"),
        ("password", f"length = 0\n{CHARSET}", "expected a number"),
        ("password", 'length = 20\nrule "words" {}', "the only kind of rule"),
        ("password", 'length = 20\nrule "charset" { charset = "" }', "at least one character"),
        ("password", 'length = 8\nrule "charset" { charset = "abc"\nmin-chars = 9 }', "more than the length"),
    ],
)
async def test_invalid_policy_is_not_stored(kind: str, text: str, message: str) -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(InvalidArgument, match=message):
        await node.ask("update", f"sys/policies/{kind}/app", {"policy": text})
    with pytest.raises(NotFound):
        await node.ask("read", f"sys/policies/{kind}/app")
