"""A provider publishes a retired key until the ID tokens of its clients have expired."""

import json

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import NotFound


async def test_longer_ttl_of_earlier_tokens_is_remembered() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "identity/oidc/key/default", {"algorithm": "EdDSA", "verification_ttl": 60})
    for ttl_s in (3600, 600):
        await node.ask("update", "identity/oidc/client/shop", {"id_token_ttl": ttl_s})
    await node.ask("update", "identity/oidc/key/default/rotate")
    for seconds, count in ((3600 - 1, 3), (2, 2)):
        node.time += seconds
        response = await node.respond("read", "identity/oidc/provider/default/.well-known/keys")
        assert len(json.loads(response.raw.body)["keys"]) == count


@pytest.mark.parametrize("namespace", ["", "team"])
async def test_default_key_can_be_rotated_before_its_first_use(namespace: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    settings = await node.ask("read", "identity/oidc/key/default", namespace=namespace)
    await node.ask("update", "identity/oidc/key/default/rotate", namespace=namespace)
    assert await node.ask("read", "identity/oidc/key/default", namespace=namespace) == settings
    with pytest.raises(NotFound):
        await node.ask("update", "identity/oidc/key/absent/rotate", namespace=namespace)
