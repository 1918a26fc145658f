"""Token requests that would gain privileges or escape revocation."""

from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.core.tokens import store
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

CREATE = "auth/token/create"


async def token_with(node: CoreNode, capabilities: str) -> str:
    await node.ask("update", "sys/policies/acl/app", {"policy": f'path "*" {{ capabilities = [{capabilities}] }}'})
    return await node.token_by(CREATE, {"policies": ["app"]})


async def test_sudo_does_not_suffice_to_create_a_root_token() -> None:
    node = await CoreNode().bootstrap()
    token = await token_with(node, '"update", "sudo"')
    await node.auth(CREATE, {"policies": ["other"]}, token=token)
    with pytest.raises(PermissionDenied, match="only a token with the root policy"):
        await node.auth(CREATE, {"policies": ["root"], "ttl": "1h"}, token=token)


async def test_expiring_root_token_cannot_create_a_permanent_one() -> None:
    node = await CoreNode().bootstrap()
    token = await node.token_by(CREATE, {"policies": ["root"], "ttl": "1h"})
    with pytest.raises(InvalidArgument, match="non-expiring root token"):
        await node.auth(CREATE, {"policies": ["root"]}, token=token)


async def test_token_for_a_child_namespace_needs_sudo_and_cannot_be_root() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    with pytest.raises(PermissionDenied, match="another namespace requires the sudo"):
        await node.auth(CREATE, {"policies": ["app"]}, token=await token_with(node, '"update"'), namespace="team")
    with pytest.raises(PermissionDenied, match="root namespace only"):
        await node.auth(CREATE, {"policies": ["root"]}, namespace="team")


@pytest.mark.parametrize(
    ("data", "message"), [({"id": "chosen"}, "id cannot be set"), ({"type": "batch"}, "cannot be revoked")]
)
async def test_access_key_needs_a_generated_service_token(data: dict[str, Any], message: str) -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(InvalidArgument, match=message):
        await node.ask("update", "auth/token/access-key", {"policies": ["default"], **data})


async def test_accessor_of_a_revoked_token_cannot_renew_it() -> None:
    node = await CoreNode().bootstrap()
    accessor = {"accessor": (await node.auth(CREATE, {"ttl": "1h"}))["accessor"]}
    await node.ask("update", "auth/token/revoke-accessor", accessor)
    with pytest.raises(NotFound, match="no token with this accessor"):
        await node.ask("update", "auth/token/renew-accessor", accessor)


async def test_revoke_orphan_with_too_many_children_changes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(store.revoke_orphaning.__kwdefaults__, "children_max", 1)
    node = await CoreNode().bootstrap()
    parent = await node.token_by(CREATE)
    children = [await node.token_by(CREATE, token=parent) for _ in range(2)]
    with pytest.raises(FailedPrecondition, match="over 1 children"):
        await node.ask("update", "auth/token/revoke-orphan", {"token": parent})
    for token in (parent, *children):
        assert not (await node.ask("read", "auth/token/lookup-self", token=token))["orphan"]
