"""The default issuer in a new cluster, and in one that an earlier release initialized."""

import json
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.leader_and_follower import Pair

from holdfast.cluster.raft.consensus import Member

FIRST = "https://first.test:8200"
SECOND = "https://second.test:8200"

pytestmark = [pytest.mark.both_modes, pytest.mark.usefixtures("vault_mode")]


async def issuers(node: CoreNode, **more: Any) -> set[str]:
    paths = [f"identity/oidc/{owner}.well-known/openid-configuration" for owner in ("", "provider/default/")]
    documents = [json.loads((await node.respond("read", path, **more)).raw.body) for path in paths]
    return {document["issuer"].partition("/v1/")[0] for document in documents}


async def warnings(node: CoreNode) -> list[str]:
    findings = (await node.ask("read", "sys/diagnostics"))["findings"]
    return [finding["path"] for finding in findings if "no issuer" in finding["problem"]]


async def add_role_and_client(node: CoreNode) -> None:
    await node.ask("update", "identity/oidc/key/fast", {"algorithm": "ES256"})
    for kind in ("role", "client"):
        await node.ask("update", f"identity/oidc/{kind}/shop", {"key": "fast"})


async def upgraded_node() -> CoreNode:
    """Return a node whose cluster has no stored address."""
    founder = await CoreNode().bootstrap()
    node = CoreNode(founder.consensus, keyring=founder.barrier.keyring, api_url=FIRST)
    node.token = founder.token
    return node


async def test_new_cluster_has_one_issuer_in_every_namespace() -> None:
    pair = await Pair(api_url=FIRST).start()
    await pair.leader.ask("update", "sys/namespaces/team")
    await pair.leader.ask("update", "identity/oidc/config", {"issuer": ""})
    await add_role_and_client(pair.leader)
    assert await issuers(pair.follower) == {FIRST}
    assert await issuers(pair.follower, namespace="team") == {FIRST}
    assert await warnings(pair.leader) == []


async def test_forwarded_request_has_the_issuer_of_the_node_that_received_it() -> None:
    node = await upgraded_node()
    node.consensus.members["second"] = Member(
        node_id="second", cluster_address="second.test:8201", api_address="second.test:8200"
    )
    assert await issuers(node) == {FIRST}
    assert await issuers(node, forwarded_by="second") == {SECOND}


async def test_upgraded_cluster_warns_until_each_issuer_in_use_is_set(vault_mode: bool) -> None:
    provider = "identity/oidc/provider/default"
    node = await upgraded_node()
    assert await warnings(node) == []
    await add_role_and_client(node)
    assert await warnings(node) == ["identity/oidc/config", provider]
    await node.ask("update", "identity/oidc/config", {"issuer": SECOND})
    assert await warnings(node) == ([provider] if vault_mode else [])
    await node.ask("update", provider, {"issuer": SECOND})
    assert await warnings(node) == []


async def test_new_cluster_warns_once_no_member_has_the_default_address() -> None:
    founder = await CoreNode(api_url=FIRST).bootstrap()
    await add_role_and_client(founder)
    node = CoreNode(founder.consensus, keyring=founder.barrier.keyring, api_url=SECOND)
    node.token = founder.token
    members = node.consensus.members
    members["first"] = Member(node_id="first", cluster_address="first.test:8201", api_address="first.test:8200")
    assert await warnings(node) == []
    del members["first"]
    assert await issuers(node) == {FIRST}
    paths = ["identity/oidc/config", "identity/oidc/provider/default"]
    assert await warnings(node) == paths
    for path in paths:
        await node.ask("update", path, {"issuer": FIRST})
    assert await warnings(node) == []
