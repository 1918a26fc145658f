"""Requests that exceed a role or a key's settings, and changes that would make stored data unreadable."""

from typing import Any

import pytest
from support.node.engines import mounted_node

from holdfast.engines.aws import AwsEngine
from holdfast.engines.aws.records import Role
from holdfast.engines.aws.roles import check_issuable
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

REJECTED = (InvalidArgument, FailedPrecondition)
UNUSED_URL = "https://127.0.0.1:1"
ARN = "arn:aws:iam::111122223333"

AWS = {
    "config/root": {"access_key": "AKIA", "secret_key": "key", "iam_endpoint": UNUSED_URL, "sts_endpoint": UNUSED_URL},
    "roles/web": {"credential_type": "assumed_role", "role_arns": f"{ARN}:role/web"},
    "roles/mfa": {"credential_type": "session_token", "mfa_serial_number": f"{ARN}:mfa/ada"},
}
PKI = {
    "root/generate/internal": {"common_name": "CA", "key_type": "ec", "ttl": "24h"},
    "roles/web": {"allow_any_name": True, "allow_ip_sans": False, "key_type": "ec", "ttl": "1h"},
}
TRANSFORM = {
    "alphabet/hex": {"alphabet": "0123456789abcdef"},
    "role/app": {"transformations": "card,token"},
    "transformations/fpe/card": {
        "template": "builtin/creditcardnumber",
        "tweak_source": "internal",
        "allowed_roles": "app",
    },
    "transformations/tokenization/token": {"allowed_roles": "app"},
}


@pytest.mark.parametrize(
    ("role", "data", "message"),
    [("web", {"role_arn": f"{ARN}:role/admin"}, "one of the role's role_arns"), ("mfa", {}, "mfa_code is missing")],
)
async def test_aws_request_outside_role_is_rejected(role: str, data: dict[str, str], message: str) -> None:
    node = await mounted_node(AwsEngine(), AWS)
    with pytest.raises(InvalidArgument, match=message):
        await node.ask("update", f"aws/sts/{role}", data)


async def test_aws_mfa_device_is_rejected_where_no_code_would_be_required() -> None:
    node = await mounted_node(AwsEngine(), AWS)
    with pytest.raises(InvalidArgument, match="mfa_serial_number is valid only for session_token"):
        await node.ask("update", "aws/roles/web", {"mfa_serial_number": f"{ARN}:mfa/ada"})
    with pytest.raises(FailedPrecondition, match="only session_token can require an MFA code"):
        check_issuable(Role(credential_types=("iam_user",), mfa_serial_number=f"{ARN}:mfa/ada"))


@pytest.mark.parametrize(
    ("data", "message"),
    [
        ({"service_account_name": "web"}, "allowed_kubernetes_namespaces"),
        ({"allowed_kubernetes_namespaces": "shop"}, "and only one"),
    ],
)
async def test_incomplete_kubernetes_role_is_rejected(data: dict[str, str], message: str) -> None:
    node = await mounted_node(KubernetesEngine(), {})
    with pytest.raises(InvalidArgument, match=message):
        await node.ask("update", "kubernetes/roles/web", data)


@pytest.mark.parametrize(
    ("data", "message"),
    [({"common_name": "a.test", "ip_sans": "192.0.2.1"}, "IP addresses are not allowed"), ({}, "field is required")],
)
async def test_pki_request_outside_role_is_rejected(data: dict[str, str], message: str) -> None:
    node = await mounted_node(PkiEngine(), PKI)
    await node.ask("update", "pki/issue/web", {"common_name": "a.test"})
    with pytest.raises(InvalidArgument, match=message):
        await node.ask("update", "pki/issue/web", data)


async def test_ssh_ca_is_not_overwritten() -> None:
    node = await mounted_node(SshEngine(), {"config/ca": {"key_type": "ed25519"}})
    before = await node.ask("read", "ssh/config/ca")
    with pytest.raises(FailedPrecondition, match="already configured"):
        await node.ask("update", "ssh/config/ca", {"key_type": "ed25519"})
    assert await node.ask("read", "ssh/config/ca") == before


@pytest.mark.parametrize(
    ("operation", "path", "data", "message"),
    [
        ("delete", "transformation/card", {}, "deletion_allowed"),
        ("delete", "transformation/token", {}, "deletion_allowed"),
        ("update", "alphabet/hex", {"alphabet": "0123456789"}, "cannot be changed"),
        ("update", "transformations/fpe/card", {"tweak_source": "supplied"}, "tweak_source cannot be changed"),
        ("update", "transformations/tokenization/token", {"convergent": True}, "convergent setting"),
    ],
)
async def test_transform_change_that_loses_data_is_rejected(operation: str, path: str, data: Any, message: str) -> None:
    node = await mounted_node(TransformEngine(), TRANSFORM)
    with pytest.raises(REJECTED, match=message):
        await node.ask(operation, f"transform/{path}", data)


@pytest.mark.parametrize(
    ("operation", "path", "before", "setting"),
    [
        ("read", "export/encryption-key/app", {}, "exportable"),
        ("read", "backup/app", {"exportable": True}, "allow_plaintext_backup"),
        ("delete", "keys/app", {}, "deletion_allowed"),
    ],
)
async def test_transit_operation_needs_its_setting(operation: str, path: str, before: Any, setting: str) -> None:
    node = await mounted_node(TransitEngine(), {"keys/app": before})
    with pytest.raises(REJECTED, match=setting):
        await node.ask(operation, f"transit/{path}")
    await node.ask("update", "transit/keys/app/config", {setting: True})
    await node.ask(operation, f"transit/{path}")


async def test_transit_version_below_the_minimum_does_not_decrypt() -> None:
    node = await mounted_node(TransitEngine(), {"keys/app": {}})
    ciphertext = (await node.ask("update", "transit/encrypt/app", {"plaintext": "YQ=="}))["ciphertext"]
    await node.ask("update", "transit/keys/app/rotate")
    await node.ask("update", "transit/decrypt/app", {"ciphertext": ciphertext})
    await node.ask("update", "transit/keys/app/config", {"min_decryption_version": 2})
    with pytest.raises(REJECTED):
        await node.ask("update", "transit/decrypt/app", {"ciphertext": ciphertext})
