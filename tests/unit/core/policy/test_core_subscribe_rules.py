"""A rule that overrides a grant of `subscribe` is reported by writes, by validation and by `sys/why-denied`."""

import pytest
from support.node.kv import KvNode, rule

pytestmark = [pytest.mark.both_modes, pytest.mark.usefixtures("vault_mode")]


def subscribe(pattern: str) -> str:
    return rule(pattern, '"read", "list", "subscribe"', 'subscribe_event_types = ["kv*"]')


EVENTS = subscribe("secret/+/shop/*")
READ = rule("secret/data/shop/*", '"read"')


@pytest.mark.parametrize(
    ("rules", "count"),
    [
        ((EVENTS, READ), 1),
        ((EVENTS, rule("secret/data/*", '"read"')), 1),
        ((EVENTS, rule("secret/data/+/db", '"read"')), 1),
        ((EVENTS, READ, subscribe("secret/data/shop/*")), 0),
        ((EVENTS, rule("secret/data/web/*", '"read"')), 0),
        ((EVENTS, rule("secret/data/shop/db", '"deny"')), 0),
        ((subscribe("secret/data/shop/*"), rule("secret/*", '"read"')), 0),
        ((subscribe("*"), rule("sys/events/subscribe/*", '"read"')), 0),
    ],
)
async def test_overriding_rule_causes_a_warning(rules: tuple[str, ...], count: int) -> None:
    node = await KvNode().bootstrap()
    data = {"policy": "\n".join(rules)}
    written = await node.respond("update", "sys/policies/acl/proxy", data)
    assert sum("no events" in warning for warning in written.warnings) == count
    problems = (await node.write("sys/policy-validate", data))["problems"]
    assert sum("no events" in problem["message"] for problem in problems) == count


@pytest.mark.parametrize(
    ("other", "missing"), [(EVENTS, None), (READ, "list"), (rule("secret/data/shop/*", '"list"'), "subscribe")]
)
async def test_why_denied_names_the_rule_that_decides_an_event(other: str, missing: str | None) -> None:
    node = await KvNode().bootstrap()
    for name, text in (("events", EVENTS), ("other", other)):
        await node.write(f"sys/policies/acl/{name}", {"policy": text})
    query = {"policies": ["events", "other"], "path": "secret/shop/db", "operation": "subscribe"}
    explanation = await node.write("sys/why-denied", query)
    assert explanation["allowed"] == (missing is None)
    assert explanation["missing_capability"] == missing
    assert explanation["deciding_rule"]["from"][-1]["policy"] == "other"
