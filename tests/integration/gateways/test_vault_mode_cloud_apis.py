"""The rows of vault-mode.md that cover the AWS and Azure APIs, through their SDKs on a real node."""

import json
import uuid
from collections.abc import Iterator
from datetime import timedelta
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from azure.core.exceptions import HttpResponseError
from azure.keyvault.secrets import SecretClient
from botocore.exceptions import ClientError
from support.clients.aws_clients import AwsAccount
from support.clients.azure_clients import AzureClients
from support.node.audit_search import rule
from support.processes.running import Running, own_cluster
from support.pytest_plugins.modes import SETTING

from holdfast.client import Client

running = own_cluster(1)

EVERYTHING = 'path "secret/*" { capabilities = ["create", "read", "update", "patch", "delete", "list"] }'
POLICY = "sys/policies/acl/shop"


class Aws:
    """An application with the policy "shop". Like the other one, it has an entity whose `mount` contains a slash."""

    def __init__(self, running: Running) -> None:
        account = AwsAccount(running)
        with running.client() as root:
            root.logical.write("auth/token/roles/shop", {"allowed_entity_aliases": "shop", "allowed_policies": "shop"})
            key = root.logical.write("auth/token/access-key/shop", {"entity_alias": "shop"}).data
            describe_entity(root, key["accessor"])
        self._client = account.client(key["access_key_id"], key["secret_access_key"])

    def put(self, name: str) -> None:
        self._client.put_secret_value(SecretId=name, SecretString="value")

    def get(self, name: str) -> None:
        self._client.get_secret_value(SecretId=name)

    def list(self) -> None:
        self._client.list_secrets()


class Azure:
    def __init__(self, running: Running) -> None:
        self.clients = AzureClients(running, EVERYTHING)
        self._client = self.clients.make(SecretClient)
        self.list()
        with running.client() as root:
            for accessor in root.logical.list("auth/token/accessors").data["keys"]:
                describe_entity(root, accessor)

    def put(self, name: str) -> None:
        self._client.set_secret(name, "value")

    def get(self, name: str) -> None:
        self._client.get_secret(name)

    def list(self) -> None:
        list(self._client.list_properties_of_secrets())


def describe_entity(root: Client, accessor: str) -> None:
    if entity_id := root.logical.write("auth/token/lookup-accessor", {"accessor": accessor}).data["entity_id"]:
        root.logical.write(f"identity/entity/id/{entity_id}", {"metadata": {"mount": "secret/data"}})


@pytest.fixture(scope="module")
def applications(running: Running) -> Any:
    return cache(lambda api: {"aws": Aws, "azure": Azure}[api](running))


@pytest.fixture
def root(running: Running, vault_mode: bool) -> Iterator[Client]:
    with running.client() as client:
        client.logical.write(SETTING, {"enabled": vault_mode})
        client.logical.write(POLICY, {"policy": EVERYTHING})
        yield client


@pytest.fixture
def application(root: Client, applications: Any, probed_api: str) -> Aws | Azure:
    return applications(probed_api)


@pytest.fixture
def name(root: Client) -> str:
    """The name of a new secret."""
    name = uuid.uuid4().hex
    root.kv.put(name, {"a": "b"})
    return name


def is_allowed(send: Any, *arguments: str) -> bool:
    try:
        send(*arguments)
    except ClientError as error:
        if error.response["Error"]["Code"] != "AccessDeniedException":
            raise
    except HttpResponseError as error:
        if error.status_code != 403:
            raise
    else:
        return True
    return False


@pytest.mark.mode_difference("lists", through=("aws", "azure"))
def test_list_below_a_wildcard_denial(root: Client, application: Aws | Azure, applies: bool) -> None:
    root.logical.write(POLICY, {"policy": rule("secret/*", "deny") + rule("secret/metadata/*", "list")})
    assert is_allowed(application.list) is not applies


@pytest.mark.parametrize("probed_api", ["aws", "azure"])
def test_template_value_with_a_slash(root: Client, application: Aws | Azure, name: str) -> None:
    policy = rule("{{identity.entity.metadata.mount}}/*", "read")
    for has_slashes in (True, False):
        root.logical.write(POLICY, {"policy": policy, "allow_slashes_in_identity_templates": has_slashes})
        assert is_allowed(application.get, name) is has_slashes


@pytest.mark.mode_difference("KV settings", through=("aws", "azure"))
def test_shorter_lifetime_and_own_version_limit(
    root: Client, application: Aws | Azure, name: str, applies: bool
) -> None:
    root.logical.write("secret/config", {"max_versions": 4, "delete_version_after": "1h"})
    root.logical.write(f"secret/metadata/{name}", {"max_versions": 2, "delete_version_after": "2h"})
    for _ in range(4):
        application.put(name)
    root.logical.write("secret/config", {"delete_version_after": "0s"})
    lifetimes = [version.deletion_time - version.created_time for version in root.kv.get_metadata(name).versions]
    assert lifetimes == [timedelta(hours=1 if applies else 2)] * 2


@pytest.mark.parametrize("probed_api", ["aws", "azure"])
def test_audited_denial(root: Client, application: Aws | Azure, name: str, tmp_path: Path) -> None:
    root.logical.write(POLICY, {"policy": rule("secret/*", "deny")})
    root.logical.write("sys/audit/probe", {"type": "file", "options": {"file_path": str(tmp_path / "audit")}})
    assert not is_allowed(application.get, name)
    root.logical.delete("sys/audit/probe")
    errors = {entry.get("error") for entry in map(json.loads, (tmp_path / "audit").read_text().splitlines())}
    assert "permission denied" in errors


@pytest.mark.mode_difference("Alias metadata", through=("azure",))
def test_secret_id_metadata_in_an_azure_login(root: Client, application: Azure, applies: bool) -> None:
    role_id, _ = application.clients.identity
    secret = root.logical.write("auth/approle/role/shop/secret-id", {"metadata": {"host": "a"}}).data["secret_id"]
    token = application.clients.logged_in(role_id, secret).get_token("https://vault.azure.net/.default").token
    entity_id = root.logical.write("auth/token/lookup", {"token": token}).data["entity_id"]
    (alias,) = root.logical.read(f"identity/entity/id/{entity_id}").data["aliases"]
    assert ("host" in alias["metadata"]) is applies
