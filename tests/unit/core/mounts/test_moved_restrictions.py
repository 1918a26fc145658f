"""Moving a mount lifts no network rule or quota, and warns about ACL denials."""

from contextlib import suppress
from itertools import product

import pytest
from support.node.core_node import CoreNode
from support.node.leases import issue_lease, lease_node

from holdfast.cluster.runtime import Runtime
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.proto.errors import FailedPrecondition, NotFound, Overloaded, PermissionDenied

OFFICE, BRANCH, OUTSIDE = "192.0.2.1", "192.0.2.200", "198.51.100.1"
OFFICE_ONLY, COMPANY = "192.0.2.0/25", "192.0.2.0/24"


async def node_with_rules(rules: dict[str, str]) -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/mounts/prod/kv", {"type": "kv", "options": {"version": "2"}})
    for number, (path, cidr) in enumerate(rules.items()):
        rule = {"path": f"team/{path}", "cidrs": [cidr], "mode": "enforced"}
        await node.ask("update", f"sys/network-rules/rule/r{number}", rule)
    return node


async def move(node: CoreNode, source: str = "prod/kv", target: str = "new/kv", token: str = "") -> str:
    response = await node.respond(
        "update", "team/sys/remount", {"from": source, "to": target}, token=token or node.token
    )
    return " ".join(response.warnings)


async def admitted(node: CoreNode, mount: str) -> list[str]:
    addresses = []
    for address in (OFFICE, BRANCH, OUTSIDE):
        with pytest.raises((NotFound, PermissionDenied)) as raised:
            await node.ask("read", f"team/{mount}/data/app", remote_address=f"{address}:1")
        if isinstance(raised.value, NotFound):
            addresses.append(address)
    return addresses


@pytest.mark.parametrize("path", ["prod/kv", "prod/", "pr*", "prod/kv/*", "prod/kv/data/a*", "prod/kv/app"])
async def test_network_rule_follows_the_mount_and_stays_at_its_path(path: str) -> None:
    node = await node_with_rules({path: OFFICE_ONLY})
    assert "r0-moved-1" in await move(node)
    assert await admitted(node, "new/kv") == [OFFICE]
    assert await move(node, "new/kv", "prod/kv") + await move(node) == ""
    await node.ask("update", "team/sys/mounts/prod/kv", {"type": "kv", "options": {"version": "2"}})
    assert await admitted(node, "prod/kv") == [OFFICE]


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ({"prod/kv": COMPANY, "new": OFFICE_ONLY}, [OFFICE]),
        ({"prod/kv": OFFICE_ONLY, "new": COMPANY}, [OFFICE]),
        ({"prod/kv": OFFICE_ONLY, "prod/kv/data/app": COMPANY}, [OFFICE, BRANCH]),
    ],
)
async def test_rules_of_both_paths_apply_after_a_move(rules: dict[str, str], expected: list[str]) -> None:
    node = await node_with_rules(rules)
    await move(node)
    assert await admitted(node, "new/kv") == expected


@pytest.mark.parametrize("other", [{"new/kv": COMPANY}, {"new/kv/data/app": COMPANY}, {"new": f"{OUTSIDE}/32"}])
async def test_move_is_rejected_if_the_rules_conflict(other: dict[str, str]) -> None:
    node = await node_with_rules({"prod/kv": OFFICE_ONLY} | other)
    with pytest.raises(FailedPrecondition, match="would lift the network rule r0"):
        await move(node)
    assert "prod/kv/" in await node.ask("read", "team/sys/mounts")


async def test_tenant_cannot_move_a_mount_away_from_a_parents_rule() -> None:
    node = await node_with_rules({"prod/kv": OFFICE_ONLY})
    policy = 'path "*" { capabilities = ["create", "update", "delete", "sudo"] }'
    await node.ask("update", "team/sys/policies/acl/admin", {"policy": policy})
    token = await node.token_by("team/auth/token/create", {"policies": ["admin"]})
    with pytest.raises(FailedPrecondition, match="parent namespace"):
        await move(node, token=token)


async def test_rate_limit_follows_the_mount() -> None:
    node = await CoreNode(rate_limiter=RateLimiter(runtime=Runtime(monotonic=lambda: 0.0))).bootstrap()
    await node.ask("update", "sys/quotas/rate-limit/slow", {"path": "secret/", "rate": 1, "interval": "1h"})
    await node.ask("update", "sys/remount", {"from": "secret", "to": "moved"})
    await node.ask("read", "moved/config")
    with pytest.raises(Overloaded):
        await node.ask("read", "moved/config")


async def test_lease_quota_counts_the_leases_from_before_a_move() -> None:
    node = await lease_node()
    await node.ask("update", "sys/quotas/lease-count/few", {"path": "lease/", "max_leases": 2})
    await issue_lease(node)
    await node.ask("update", "sys/remount", {"from": "lease", "to": "moved"})
    await node.ask("read", "moved/creds/r")
    with pytest.raises(Overloaded):
        await node.ask("read", "moved/creds/r")


async def test_move_warns_about_the_denials_that_it_leaves_behind() -> None:
    node = await node_with_rules({})
    for path, capability, patterns in (
        ("team/sys/policies/acl/left", "deny", ["prod/kv/data/app"]),
        ("sys/policies/acl/parent", "deny", ["team/prod/*"]),
        ("team/sys/policies/acl/prepared", "deny", ["prod/kv/data/app", "new/kv/data/app"]),
        ("team/sys/policies/acl/wildcard", "deny", ["+/kv/data/app"]),
        ("team/sys/policies/acl/grant", "read", ["prod/kv/*"]),
    ):
        text = "\n".join(f'path "{pattern}" {{ capabilities = ["{capability}"] }}' for pattern in patterns)
        await node.ask("update", path, {"policy": text})
    assert "(2 in this namespace and its parents, including left)" in await move(node)


async def unversioned_node(path: str) -> CoreNode:
    node = await node_with_rules({f"old/{path}": OFFICE_ONLY})
    await node.ask("update", "team/sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
    return node


@pytest.mark.parametrize(
    ("path", "secret"),
    [
        ("app", "app/db"),
        ("config", "config/db"),
        ("conf*", "config/db"),
        ("backup/*", "backup/db"),
        ("data/db", "data/db"),
    ],
)
async def test_network_rule_covers_its_secrets_after_versioning_is_enabled(path: str, secret: str) -> None:
    node = await unversioned_node(path)
    for name in (secret, "other"):
        await node.ask("update", f"team/old/{name}", {"key": "value"}, remote_address=f"{OFFICE}:1")
    await node.ask("update", "team/sys/mounts/old/tune", {"options": {"version": "2"}})
    for route in ("data", "metadata", "subkeys"):
        await node.ask("read", f"team/old/{route}/{secret}", remote_address=f"{OFFICE}:1")
        await node.ask("read", f"team/old/{route}/other", remote_address=f"{OUTSIDE}:1")
        with pytest.raises(PermissionDenied):
            await node.ask("read", f"team/old/{route}/{secret}", remote_address=f"{OUTSIDE}:1")


async def test_tenant_cannot_lift_a_parents_rule_when_versioning_is_enabled() -> None:
    node = await unversioned_node("config")
    await node.ask("update", "team/sys/policies/acl/admin", {"policy": 'path "*" { capabilities = ["update"] }'})
    token = (await node.auth("team/auth/token/create", {"policies": "admin"}))["client_token"]
    with pytest.raises(FailedPrecondition, match="parent namespace"):
        await node.ask("update", "team/sys/mounts/old/tune", {"options": {"version": "2"}}, token=token)


async def enable_versioning(rules: dict[str, str]) -> str:
    node = await node_with_rules(rules)
    await node.ask("update", "team/sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
    response = await node.respond("update", "team/sys/mounts/old/tune", {"options": {"version": "2"}})
    return " ".join(response.warnings)


@pytest.mark.parametrize(
    ("strict", "wide"),
    [
        ("old", "old/data"),
        ("old/*", "old/d*"),
        ("o*", "old/data/db"),
        ("old", "old/config"),
        ("old/config", "old/data/config"),
        ("old/config", "old/data/config/db"),
    ],
)
async def test_versioning_cannot_extend_an_exception_to_other_paths(strict: str, wide: str) -> None:
    with pytest.raises(FailedPrecondition, match=r"r1 .* r0"):
        await enable_versioning({strict: OFFICE_ONLY, wide: COMPANY})


async def test_versioning_warns_about_a_rule_that_was_written_for_version_2() -> None:
    assert "r0 now denies" in await enable_versioning({"old/data/app": OFFICE_ONLY})


SECRETS = ("app/db", "app/public/db", "config/db", "backup/db", "data/app/db", "metadata/db", "other")


async def node_with_secrets(rules: dict[str, str]) -> CoreNode:
    node = await node_with_rules(rules)
    await node.ask("update", "team/sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
    for secret in SECRETS:
        await node.ask("update", f"team/old/{secret}", {"key": "value"}, remote_address=f"{OFFICE}:1")
    return node


async def readers(node: CoreNode, prefix: str) -> set[tuple[str, str]]:
    allowed = set()
    for secret, address in product(SECRETS, (OFFICE, BRANCH, OUTSIDE)):
        with suppress(PermissionDenied):
            await node.ask("read", prefix + secret, remote_address=f"{address}:1")
            allowed.add((secret, address))
    return allowed


@pytest.mark.parametrize(
    "rules",
    [
        {"old": OFFICE_ONLY, "old/app": COMPANY},
        {"o*": OFFICE_ONLY, "old/ap*": COMPANY},
        {"old": OFFICE_ONLY, "old/app/public": "0.0.0.0/0", "old/app": COMPANY},
        {"old": OFFICE_ONLY, "old/app/*": COMPANY, "old/app/db": OFFICE_ONLY},
        {"old/a*": OFFICE_ONLY, "old/app": COMPANY},
        {"old": COMPANY, "old/app": OFFICE_ONLY, "old/config": OFFICE_ONLY, "old/backup": OFFICE_ONLY},
    ],
)
async def test_versioning_keeps_the_clients_of_every_secret(rules: dict[str, str]) -> None:
    node = await node_with_secrets(rules)
    before = await readers(node, "team/old/")
    await node.ask("update", "team/sys/mounts/old/tune", {"options": {"version": "2"}})
    assert await readers(node, "team/old/data/") == before
    assert await readers(node, "team/old/metadata/") == before


@pytest.mark.parametrize("path", ["data", "data/*", "d*", "metadata", "data/app"])
async def test_versioning_cannot_extend_a_restriction_to_other_secrets(path: str) -> None:
    node = await node_with_secrets({f"old/{path}": OFFICE_ONLY})
    with pytest.raises(FailedPrecondition, match="r0 would cover other secrets"):
        await node.ask("update", "team/sys/mounts/old/tune", {"options": {"version": "2"}})


async def test_exception_follows_the_mount_as_far_as_the_new_path_allows() -> None:
    node = await node_with_rules({"new": COMPANY, "prod/kv": OFFICE_ONLY, "prod/kv/data/app": "0.0.0.0/0"})
    await move(node)
    assert await admitted(node, "new/kv") == [OFFICE, BRANCH]
