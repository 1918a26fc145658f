"""A list that was built from empty variables lifts no restriction of a secrets engine."""

from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from support.node.core_node import CoreNode
from support.node.engines import mounted_node

from holdfast.engines.aws import AwsEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.proto.errors import Conflict, FailedPrecondition, InvalidArgument

pytestmark = [pytest.mark.both_modes, pytest.mark.usefixtures("vault_mode")]

each_blank_list = pytest.mark.parametrize("blank", [[""], [None], ",", " "], ids=repr)

UNUSED_URL = "https://127.0.0.1:1"
AWS_ROOT = {"access_key": "AKIA", "secret_key": "key", "iam_endpoint": UNUSED_URL, "sts_endpoint": UNUSED_URL}
SSH_CA = {"generate_signing_key": True, "key_type": "ed25519"}
SSH_ROLE = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*"}
SSH_KEY = (
    ed25519.Ed25519PrivateKey.generate()
    .public_key()
    .public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    .decode()
)


@each_blank_list
@pytest.mark.parametrize("parameter", ["policy_arns", "iam_groups"])
async def test_aws_role_with_blank_permissions_issues_nothing(parameter: str, blank: Any) -> None:
    node = await mounted_node(AwsEngine(), {"config/root": AWS_ROOT})
    role = {"credential_type": "assumed_role", "role_arns": "arn:aws:iam::111122223333:role/admin", parameter: blank}
    response = await node.respond("update", "aws/roles/web", role)
    assert "issues nothing" in response.warnings[0]
    with pytest.raises(FailedPrecondition, match=f"{parameter} has only blank entries"):
        await node.ask("update", "aws/sts/web")


@each_blank_list
async def test_ssh_role_with_blank_critical_options_allows_none(blank: Any) -> None:
    role = SSH_ROLE | {"allowed_critical_options": blank}
    node = await mounted_node(SshEngine(), {"config/ca": SSH_CA, "roles/web": role})
    request = {"public_key": SSH_KEY, "valid_principals": "app"}
    await node.ask("update", "ssh/sign/web", request)
    copied = role | {"allowed_critical_options": (await node.ask("read", "ssh/roles/web"))["allowed_critical_options"]}
    await node.ask("update", "ssh/roles/copy", copied)
    for name in ("web", "copy"):
        with pytest.raises(InvalidArgument, match="critical options not on allowed list"):
            await node.ask("update", f"ssh/sign/{name}", request | {"critical_options": {"force-command": "sh"}})


@each_blank_list
async def test_blank_principals_are_not_every_principal(blank: Any) -> None:
    role = SSH_ROLE | {"allow_empty_principals": True}
    node = await mounted_node(SshEngine(), {"config/ca": SSH_CA, "roles/web": role})
    with pytest.raises(InvalidArgument, match="valid_principals has only blank entries"):
        await node.ask("update", "ssh/sign/web", {"public_key": SSH_KEY, "valid_principals": blank})


@each_blank_list
async def test_blank_excluded_networks_keep_the_exclusion(blank: Any) -> None:
    role = {"key_type": "otp", "default_user": "app", "cidr_list": "10.0.0.0/8", "exclude_cidr_list": "10.1.0.0/16"}
    node = await mounted_node(SshEngine(), {"roles/otp": role})
    with pytest.raises(InvalidArgument, match="exclude_cidr_list has only blank entries"):
        await node.ask("update", "ssh/roles/otp", role | {"exclude_cidr_list": blank})
    with pytest.raises(InvalidArgument, match="IP does not belong"):
        await node.ask("update", "ssh/creds/otp", {"ip": "10.1.0.1"})


@pytest.mark.parametrize("parameter", ["permitted_ip_ranges", "excluded_dns_domains"])
async def test_blank_name_constraints_create_no_ca(parameter: str) -> None:
    node = await mounted_node(PkiEngine(), {})
    with pytest.raises(InvalidArgument, match=f"{parameter} has only blank entries"):
        await node.ask("update", "pki/root/generate/internal", {"common_name": "CA", "key_type": "ec", parameter: [""]})


@pytest.mark.parametrize("path", ["tidy", "config/auto-tidy"])
@pytest.mark.parametrize("parameter", ["safety_buffer", "acme_account_safety_buffer", "issuer_safety_buffer"])
async def test_empty_safety_buffer_is_not_zero(path: str, parameter: str) -> None:
    node = await mounted_node(PkiEngine(), {})
    with pytest.raises(InvalidArgument, match=f"{parameter} is empty"):
        await node.ask("update", f"pki/{path}", {"tidy_cert_store": True, parameter: ""})
    await node.ask("update", f"pki/{path}", {"tidy_cert_store": True, parameter: 0})


@pytest.mark.parametrize("operation", ["update", "patch"])
async def test_null_cas_overwrites_nothing_on_vaults_api(operation: str, vault_mode: bool) -> None:
    """In Vault mode, the node treats this test's requests as those of Vault's API."""
    node = await CoreNode().bootstrap()
    write = {"data": {"a": "second"}, "options": {"cas": None}}
    await node.ask("update", "secret/data/db", write | {"data": {"a": "first"}})
    if vault_mode:
        with pytest.raises(Conflict):
            await node.ask(operation, "secret/data/db", write)
    else:
        assert (await node.ask(operation, "secret/data/db", write))["version"] == 2


async def test_blank_names_do_not_list_every_secret() -> None:
    node = await CoreNode().bootstrap()
    for name in ("db", ","):
        await node.ask("update", f"secret/data/{name}", {"data": {"a": "b"}})
    assert (await node.ask("list", "secret/metadata", {"details": True, "names": [","]}))["keys"] == [","]
    with pytest.raises(InvalidArgument, match="names has only blank entries"):
        await node.ask("list", "secret/metadata", {"details": True, "names": [""]})
