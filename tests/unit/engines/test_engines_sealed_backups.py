"""Backups of single objects: restored contents and required permissions."""

import json

import pytest
from support.node.core_node import CoreNode

from holdfast.engines.pki import PkiEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import PermissionDenied

DENIED = {"Effect": "Deny", "Principal": {"AWS": "role/reader"}, "Action": "secretsmanager:GetSecretValue"}


async def token(node: CoreNode, rules: str) -> str:
    """Return a token with the policy "reader", which has these rules."""
    await node.ask("update", "sys/policies/acl/reader", {"policy": rules})
    made = await node.core.handle(node.request("update", "auth/token/create", {"policies": ["reader"]}))
    assert made.auth is not None
    return str(made.auth["client_token"])


async def test_a_restored_secret_has_its_resource_policy() -> None:
    node = await CoreNode().bootstrap()
    reader = await token(node, 'path "secret/data/*" { capabilities = ["read"] }')
    await node.ask("update", "secret/data/app", {"text": "a"})
    await node.ask("update", "secret/resource-policy/app", {"policy": json.dumps({"Statement": DENIED})})
    backup = await node.ask("read", "secret/backup/app")
    await node.ask("update", "secret/purge/app")
    await node.ask("update", "secret/restore", backup)
    assert await node.ask("read", "secret/data/app")
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/app", token=reader)


@pytest.mark.parametrize(
    ("make", "data", "backup", "restore"),
    [
        ("secret/data/a", {"text": "a"}, "secret/backup/a", "secret/restore"),
        ("transit/versions/a", {}, "transit/sealed-backup/a", "transit/sealed-restore"),
        (
            "pki/managed/certificates/a",
            {"subject": "CN=a", "key_type": "ec"},
            "pki/managed/backup/a",
            "pki/managed/restore",
        ),
    ],
)
async def test_backup_restore_requires_create_permission(
    make: str, data: dict[str, str], backup: str, restore: str
) -> None:
    node = await CoreNode(engines=[TransitEngine(), PkiEngine()]).bootstrap()
    for engine in ("transit", "pki"):
        await node.ask("update", f"sys/mounts/{engine}", {"type": engine})
    await node.ask("update", make, data)
    made = await node.ask("read", backup)
    rules = f'path "{restore}" {{ capabilities = ["update"] }}'
    limited = await token(node, rules)
    with pytest.raises(PermissionDenied, match="the object in this backup"):
        await node.ask("update", restore, made, token=limited)
