"""A revocation by prefix ends the wrapping tokens that requests under the prefix returned."""

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import InvalidArgument


async def wrap(node: CoreNode, path: str) -> str:
    return (await node.respond("update", path, {"data": {"a": "b"}}, wrap_ttl_s=600)).wrap_info["token"]


async def unwraps(node: CoreNode, token: str) -> bool:
    try:
        await node.ask("update", "sys/wrapping/unwrap", {"token": token})
    except InvalidArgument:
        return False
    return True


@pytest.mark.parametrize("route", ["revoke-prefix", "revoke-force"])
@pytest.mark.parametrize("path", ["secret/data/db", "sys/wrapping/wrap", "team/sys/wrapping/wrap"])
async def test_only_earlier_tokens_under_the_prefix_are_revoked(route: str, path: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    earlier = await wrap(node, path)
    sibling = await wrap(node, "secret/data/db2")
    response = await node.respond("update", f"sys/leases/{route}/{path}")
    later = await wrap(node, path)
    assert [await unwraps(node, token) for token in (earlier, sibling, later)] == [False, True, True]
    assert (response.data, response.warnings) == ({"revoked": 1}, ())


async def test_more_tokens_than_one_request_examines(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.core.leases.token_prefix_scan.AT_ONCE_MAX", 2)
    node = await CoreNode().bootstrap()
    tokens = [await wrap(node, "secret/data/db") for _ in range(5)]
    await node.ask("update", "sys/leases/revoke-prefix/secret")
    assert [await unwraps(node, token) for token in tokens] == [False] * 5
