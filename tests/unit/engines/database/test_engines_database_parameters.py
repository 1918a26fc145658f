"""The credential types of database roles, and the connection parameters that no driver uses."""

from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.samples.database import FakeDriver

from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import InvalidArgument

CONFIG = {"plugin_name": "fake", "connection_url": "fake://db", "allowed_roles": "*", "verify_connection": False}
ROLE = {"db_name": "main", "creation_statements": "make {{name}} {{password}}"}


async def configured() -> CoreNode:
    node = await CoreNode(engines=[DatabaseEngine(Connections({"fake": FakeDriver()})), PkiEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/db", {"type": "database"})
    await node.ask("update", "db/config/main", CONFIG)
    return node


async def configure(node: CoreNode, **data: Any) -> Any:
    """Write the connection as Vault's API does."""
    return await node.core.handle(node.request("update", "db/config/main", data, vault_api=True))


async def details(node: CoreNode) -> Any:
    return (await node.ask("read", "db/config/main"))["connection_details"]


async def test_unknown_parameters_are_merged_into_the_connection_details() -> None:
    node = await configured()
    before = await details(node)
    written = await configure(
        node, region="eu", shards=[1], empty="", name="main", plugin_version="", sslmode="disable"
    )
    assert "region" in written.warnings[0]
    await configure(node, region=None, zone=2)
    assert await details(node) == before | {"region": None, "shards": [1], "empty": "", "zone": 2, "sslmode": "disable"}
    with pytest.raises(InvalidArgument):
        await node.ask("update", "db/config/main", {"region": "eu"}, vault_api=False)


@pytest.mark.parametrize(
    "unknown",
    [
        {"service_account_json": "x"},
        {"next_password": "x"},
        {"API_KEY": 1234},
        {"options": {"login": {"password": "x"}}},
        {"replica": "postgresql://admin:x@db/app"},
        {"replica": "host=db password=x"},
        {"identity": "-----BEGIN EC PRIVATE KEY-----"},
        {"large": 10**30},
    ],
)
async def test_a_credential_or_an_unstorable_value_is_not_returned(unknown: dict[str, Any]) -> None:
    node = await configured()
    before = await details(node)
    await configure(node, **unknown)
    assert await details(node) == before


@pytest.mark.parametrize(
    "unknown", [{"sslmode": "verify-full"}, {"tls_min_version": "tls13"}, {"ca": "x"}, {"ssl_key": "x"}]
)
async def test_an_unknown_tls_setting_is_rejected_unless_it_is_empty(unknown: dict[str, Any]) -> None:
    node = await configured()
    with pytest.raises(InvalidArgument, match="looks like a TLS setting"):
        await configure(node, **unknown)
    await configure(node, **dict.fromkeys(unknown, ""))


async def test_a_misspelled_parameter_is_rejected() -> None:
    with pytest.raises(InvalidArgument, match="did you mean password_policy"):
        await configure(await configured(), password_polcy="strong")


async def test_a_known_parameter_is_rejected_among_the_other_details() -> None:
    with pytest.raises(InvalidArgument) as raised:
        await configure(await configured(), other_details={"tls_ca": "x"})
    assert raised.value.field == "other_details"


async def test_a_role_for_private_keys_is_stored_and_issues_nothing() -> None:
    node = await configured()
    role = {**ROLE, "credential_type": "rsa_private_key"}
    for invalid in ({"key_bits": 1024}, {"format": "pem"}):
        with pytest.raises(InvalidArgument, match="credential_config validation failed"):
            await node.ask("update", "db/roles/app", {**role, "credential_config": invalid})
    await node.ask("update", "db/roles/app", role)
    await node.ask("update", "db/roles/app", {"credential_config": {"key_bits": "3072"}})
    assert (await node.ask("read", "db/roles/app"))["credential_config"] == {"format": "pkcs8", "key_bits": 3072}
    with pytest.raises(InvalidArgument, match='unsupported credential_type: "rsa_private_key"'):
        await node.ask("read", "db/creds/app")
    static = {"db_name": "main", "username": "app", "rotation_period": "1h", "credential_type": "rsa_private_key"}
    with pytest.raises(InvalidArgument, match="unsupported credential_type"):
        await node.ask("update", "db/static-roles/other", static)


async def test_a_role_for_certificates_does_not_return_its_issuers_key() -> None:
    node = await configured()
    await node.ask("update", "sys/mounts/pki", {"type": "pki"})
    issuer = await node.ask("update", "pki/root/generate/exported", {"common_name": "Root", "key_type": "ec"})
    role = {**ROLE, "credential_type": "client_certificate"}
    config = {"key_type": "ec", "common_name_template": "app", "ca_cert": issuer["certificate"]}
    for key in ("", "not a key"):
        with pytest.raises(InvalidArgument, match="ca_private_key"):
            await node.ask("update", "db/roles/app", {**role, "credential_config": {**config, "ca_private_key": key}})
    sent = {**config, "ca_private_key": issuer["private_key"]}
    await node.ask("update", "db/roles/app", {**role, "credential_config": sent})
    stored = (await node.ask("read", "db/roles/app"))["credential_config"]
    assert stored == {**config, "key_bits": 256, "signature_bits": 256}
    with pytest.raises(InvalidArgument, match='unsupported credential_type: "client_certificate"'):
        await node.ask("read", "db/creds/app")
