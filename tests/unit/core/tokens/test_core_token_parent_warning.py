"""A token or access key that would end with a login, before its own TTL, is created with a warning."""

from typing import Any

import pytest
from support.node.core_node import CoreNode


async def node_with_login() -> tuple[CoreNode, str]:
    """Return a node, and an administrator's token that lasts an hour."""
    node = await CoreNode().bootstrap()
    rules = 'path "*" { capabilities = ["create", "update", "sudo"] }'
    await node.ask("update", "sys/policies/acl/admin", {"policy": rules})
    await node.ask("update", "auth/token/roles/child", {"token_period": "10m"})
    await node.ask("update", "auth/token/roles/orphan", {"token_period": "768h", "orphan": True})
    return node, await node.token_by("auth/token/create", {"policies": ["admin"], "ttl": "1h"})


async def is_warned(node: CoreNode, route: str, data: dict[str, Any], **caller: str) -> bool:
    response = await node.respond("update", f"auth/token/{route}", data, **caller)
    return any("orphan=true" in warning for warning in response.warnings)


@pytest.mark.parametrize(
    ("route", "data", "expected"),
    [
        ("access-key", {"period": "768h"}, True),
        ("access-key", {}, True),
        ("access-key/child", {}, True),
        ("access-key/orphan", {}, False),
        ("access-key", {"no_parent": True}, False),
        ("access-key", {"ttl": "10m"}, False),
        ("create", {"period": "10m"}, True),
        ("create", {"ttl": "8h"}, True),
        ("create", {"ttl": "8h", "type": "batch"}, True),
        ("create", {"ttl": "20m"}, False),
        ("create", {}, False),
        ("create-orphan", {"ttl": "8h"}, False),
    ],
)
async def test_warning_depends_on_the_parent(route: str, data: dict[str, Any], expected: bool) -> None:
    node, login = await node_with_login()
    data = {"policies": ["admin"], **data}
    assert await is_warned(node, route, data, token=login) is expected
    assert not await is_warned(node, route, data), "the root token does not expire"


async def test_earlier_expiry_of_a_grandparent_is_reported() -> None:
    node, login = await node_with_login()
    child = await node.token_by("auth/token/create", {"ttl": "100h"}, token=login)
    assert await is_warned(node, "access-key", {"policies": ["admin"], "ttl": "8h"}, token=child)
