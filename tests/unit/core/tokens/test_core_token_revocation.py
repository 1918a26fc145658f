"""A revocation finds its token however the caller holds it, and says so if it finds nothing."""

import json

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice

from holdfast.common.revocations import found_nothing
from holdfast.core.audit import AuditBroker
from holdfast.proto.errors import NotFound, PermissionDenied, Unauthenticated

APP = {"policies": ["default"]}


async def is_valid(node: CoreNode, token: str) -> bool:
    try:
        await node.ask("read", "auth/token/lookup-self", token=token)
    except Unauthenticated:
        return False
    return True


@pytest.mark.each_api
async def test_revocation_that_finds_nothing_says_so(vault_api: bool) -> None:
    node = await CoreNode().bootstrap()
    for route, data in (
        ("revoke", {"token": "hfs.unknown"}),
        ("revoke-accessor", {"accessor": "unknown"}),
        ("revoke-accessor", {"accessor": "hmac-sha256:" + "0" * 64}),
    ):
        assert found_nothing((await node.respond("update", f"auth/token/{route}", data)).warnings)
    orphaning = node.respond("update", "auth/token/revoke-orphan", {"token": "hfs.unknown"})
    if vault_api:
        with pytest.raises(NotFound):
            await orphaning
    else:
        assert found_nothing((await orphaning).warnings)
    assert found_nothing((await node.respond("update", "sys/leases/revoke", {"lease_id": "db/creds/a/b"})).warnings)


async def test_quotes_around_a_token_or_an_accessor_are_dropped_unless_they_are_part_of_it() -> None:
    node = await CoreNode().bootstrap()
    first, second = await node.auth("auth/token/create", APP), await node.auth("auth/token/create", APP)
    custom = await node.token_by("auth/token/create", APP | {"id": '"custom"'})
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": f'"{first["accessor"]}"\n'})
    await node.ask("update", "auth/token/revoke", {"token": f'"{second["client_token"]}"'})
    await node.ask("update", "auth/token/revoke", {"token": custom})
    for token in (first["client_token"], second["client_token"], custom):
        assert not await is_valid(node, token)


@pytest.mark.parametrize("namespace", ["", "team/"])
async def test_hash_from_an_audit_entry_revokes_its_token_under_the_rules_for_its_accessor(namespace: str) -> None:
    device = RecordingAuditDevice()
    node = await CoreNode(audit=AuditBroker((device,))).bootstrap()
    await node.ask("update", "sys/namespaces/team")
    leaked, protected = [await node.auth(f"{namespace}auth/token/create", APP) for _ in range(2)]
    rule = f'capabilities = ["update"]\n denied_parameters = {{ accessor = ["{protected["accessor"]}"] }}'
    policy = f'path "{namespace}auth/token/revoke-accessor" {{\n {rule}\n}}'
    await node.ask("update", "sys/policies/acl/auditor", {"policy": policy})
    auditor = await node.token_by("auth/token/create", {"policies": ["auditor"]})

    async def revoke_from_audit_entry(token: str) -> None:
        await node.ask("read", f"{namespace}auth/token/lookup-self", token=token)
        hashed = json.loads(bytes(device.entries[-1].caller.json))["accessor"]
        assert hashed.startswith("hmac-sha256:")
        await node.ask("update", "auth/token/revoke-accessor", {"accessor": hashed}, token=auditor)

    await revoke_from_audit_entry(leaked["client_token"])
    with pytest.raises(PermissionDenied):
        await revoke_from_audit_entry(protected["client_token"])
    assert not await is_valid(node, leaked["client_token"])
    assert await is_valid(node, protected["client_token"])
