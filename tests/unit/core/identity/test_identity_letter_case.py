"""A gRPC request that misses an entity or a group only by letter case never seems to have found it."""

from contextlib import nullcontext

import pytest
from support.node.audit_search import rule
from support.node.core_node import CoreNode

from holdfast.proto.errors import AlreadyExists, InvalidArgument, NotFound

pytestmark = [pytest.mark.both_modes, pytest.mark.parametrize("kind", ["entity", "group"])]


async def test_grpc_reports_the_other_case(kind: str, vault_mode: bool) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", f"identity/{kind}/name/Admins")
    path = f"identity/{kind}/name/admins"
    with pytest.raises(InvalidArgument, match=f'the {kind} "Admins" was not deleted'):
        await node.respond("delete", path, vault_api=False)
    found = await node.respond("update", f"identity/lookup/{kind}", {"name": "admins"}, vault_api=False)
    assert found.data is None
    assert '"Admins"' in found.warnings[0]
    with pytest.raises(NotFound):
        await node.ask("read", path, vault_api=False)
    with pytest.raises(AlreadyExists):
        await node.ask("update", path, {"policies": "app"}, vault_api=False)
    for absent in ("name/other", "id/admins"):
        assert not (await node.respond("delete", f"identity/{kind}/{absent}", vault_api=False)).warnings
    with nullcontext() if vault_mode else pytest.raises(InvalidArgument):
        await node.respond("delete", path, vault_api=True)
    remaining = await node.ask("update", f"identity/lookup/{kind}", {"name": "Admins"})
    assert (remaining is None) is vault_mode


@pytest.mark.usefixtures("vault_mode")
async def test_error_omits_a_restricted_name(kind: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", f"identity/{kind}/name/Admins")
    entity_id = (await node.ask("read", f"identity/{kind}/name/Admins"))["id"]
    policy = rule("identity/*", "delete") + rule(f"identity/{kind}/id/{entity_id}", "deny")
    await node.ask("update", "sys/policies/acl/app", {"policy": policy})
    token = await node.token_by("auth/token/create", {"policies": "app"})
    with pytest.raises(InvalidArgument, match=f"another {kind} was not deleted"):
        await node.respond("delete", f"identity/{kind}/name/admins", token=token, vault_api=False)
