"""Dynamic credential engines return the same results as in a real Vault, against the same external systems."""

from collections.abc import Iterator, Mapping
from typing import Any

import pytest
import requests
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.samples.aws import POLICY
from support.samples.kubernetes import RULES
from support.samples.ldap import CREATION, DELETION
from support.samples.rabbitmq import TOPICS, VHOSTS
from support.servers.moto_server import MotoServer, moto_server
from support.servers.slapd import BASE, MANAGER, PASSWORDS, Slapd, slapd
from support.servers.vault_server import TOKEN, VaultServer, vault_server

from holdfast.common import json_codec
from holdfast.core.plugin import Engine
from holdfast.engines.aws import AwsEngine
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.rabbitmq import RabbitmqEngine
from holdfast.proto.errors import HoldfastError, NotFound

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

ROLE_ARN = "arn:aws:iam::123456789012:role/deploy"

NOT_HERE = {
    # Scheduled root credential rotation, and plugin identity tokens.
    "disable_automated_rotation", "identity_token_audience", "identity_token_ttl", "role_arn", "rotation_schedule",
    "rotation_window", "assume_role_arn", "assume_role_session_name", "id",
    # LDAP settings that only logins use.
    "anonymous_group_search", "case_sensitive_names", "connection_timeout", "credential_type", "deny_null_bind",
    "dereference_aliases", "discoverdn", "enable_samaccountname_login", "groupattr", "groupfilter", "request_timeout",
    "tls_max_version", "tls_min_version", "userfilter",
}  # fmt: skip
"""Fields of Vault's responses that Holdfast lacks."""

MADE_UP = {
    "access_key", "secret_key", "session_token", "security_token", "arn", "ttl", "expiration", "username", "password",
    "last_password", "last_vault_rotation", "distinguished_names", "username_template", "borrower_client_token",
}  # fmt: skip
"""Fields with generated values, which are compared by type."""


@pytest.fixture(scope="module")
def vault() -> Iterator[VaultServer]:
    with vault_server() as server:
        yield server


@pytest.fixture(scope="module")
def aws() -> Iterator[MotoServer]:
    with moto_server() as server:
        for name in ("app", "other"):
            server.client("iam").create_user(UserName=name)
        yield server


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Slapd]:
    with slapd(tmp_path_factory.mktemp("slapd")) as server:
        yield server


Request = tuple[str, str, dict[str, Any]]


def of_aws(aws: MotoServer) -> list[Request]:
    policy = json_codec.dumps(POLICY)
    root = {"access_key": "AKIAEXAMPLE", "secret_key": "s3cr3t", "region": "eu-central-1"}
    user = {
        "credential_type": "iam_user",
        "policy_document": policy,
        "iam_tags": ["team=web"],
        "user_path": "/x/",
    }
    deploy = {"credential_type": "assumed_role", "role_arns": ROLE_ARN, "default_sts_ttl": "20m", "session_tags": "a=b"}
    return [
        ("read", "config/root", {}),
        ("update", "config/root", {**root, "iam_endpoint": aws.endpoint, "sts_endpoint": aws.endpoint}),
        ("read", "config/root", {}),
        ("update", "config/root", {"region": "eu-west-1"}),  # omitted parameters are preserved
        ("read", "config/root", {}),
        ("read", "config/lease", {}),
        ("update", "config/lease", {"lease": "30m"}),
        ("update", "config/lease", {"lease": "30m", "lease_max": "12h"}),
        ("read", "config/lease", {}),
        ("update", "roles/web", {"policy_document": policy}),
        ("update", "roles/web", {**user, "role_arns": ROLE_ARN}),
        ("update", "roles/web", {**user, "user_path": "x"}),
        ("update", "roles/web", user),
        ("update", "roles/deploy", deploy),
        ("update", "roles/deploy", {"default_sts_ttl": "30m"}),
        ("update", "roles/old", {"arn": ROLE_ARN}),
        *(("read", f"roles/{name}", {}) for name in ("web", "deploy", "old", "none")),
        ("list", "roles", {}),
        *(("read", f"creds/{name}", {}) for name in ("web", "deploy", "none")),
        ("update", "sts/deploy", {"ttl": "30m", "role_session_name": "me"}),
        ("update", "sts/deploy", {"role_arn": "arn:aws:iam::123456789012:role/other"}),
        ("update", "static-roles/app", {"username": "app", "rotation_period": "1s"}),
        ("update", "static-roles/app", {"username": "app", "rotation_period": "1h"}),
        ("update", "static-roles/none", {"username": "none", "rotation_period": "1h"}),
        *(("read", f"static-{what}/app", {}) for what in ("roles", "creds")),
        ("read", "static-creds/none", {}),
        ("delete", "static-roles/app", {}),
    ]


def of_ldap(directory: Slapd) -> list[Request]:
    config = {"binddn": MANAGER, "bindpass": PASSWORDS["manager"], "url": directory.plain, "userattr": "uid"}
    role = {"creation_ldif": CREATION, "deletion_ldif": DELETION, "default_ttl": "1h", "max_ttl": "2h"}
    return [
        ("read", "config", {}),
        ("update", "config", {**config, "schema": "nonsense"}),
        ("update", "config", {**config, "userdn": f"ou=people,{BASE}"}),
        ("read", "config", {}),
        ("update", "static-role/team/ada", {"username": "ada", "rotation_period": "24h"}),
        ("update", "static-role/none", {"username": "nobody", "rotation_period": "24h"}),
        ("update", "static-role/twice", {"username": "ada", "rotation_period": "24h"}),
        *(("read", f"static-{what}/team/ada", {}) for what in ("role", "cred")),
        ("update", "rotate-role/team/ada", {}),
        ("list", "static-role", {}),
        ("read", "static-cred/none", {}),
        ("update", "role/web", {"creation_ldif": CREATION}),
        ("update", "role/web", {**role, "creation_ldif": "nonsense"}),
        ("update", "role/web", role),
        ("update", "role/web", {"default_ttl": "30m"}),
        ("update", "config", {"request_timeout": "15s"}),
        *(("read", f"{what}/web", {}) for what in ("role", "creds")),
        ("read", "creds/none", {}),
        ("update", "library/team", {"service_account_names": ["ada"]}),
        ("update", "library/team", {"service_account_names": ["bob"], "ttl": "1h", "max_ttl": "2h"}),
        ("read", "library/team", {}),
        ("read", "library/team/status", {}),
        ("update", "library/team/check-out", {"ttl": "30m"}),
        ("update", "library/team/check-out", {}),
        ("read", "library/team/status", {}),
        ("delete", "library/team", {}),
        ("update", "library/team/check-in", {}),
        ("update", "library/team/check-in", {}),
        ("delete", "static-role/team/ada", {}),
    ]


def of_rabbitmq() -> list[Request]:
    connection = {"connection_uri": "https://127.0.0.1:1", "username": "engine", "password": "s3cr3t"}
    return [
        ("update", "config/connection", {"username": "engine"}),
        ("update", "config/connection", connection),
        ("update", "config/connection", {**connection, "verify_connection": False}),
        ("read", "config/lease", {}),
        ("update", "config/lease", {"ttl": "30m", "max_ttl": "1h"}),
        ("read", "config/lease", {}),
        ("update", "roles/web", {}),
        ("update", "roles/web", {"vhosts": "nonsense"}),
        ("update", "roles/web", {"vhosts": VHOSTS, "vhost_topics": json_codec.dumps(TOPICS), "tags": "management"}),
        ("read", "roles/web", {}),
        ("list", "roles", {}),
        ("read", "creds/none", {}),
    ]


def of_kubernetes() -> list[Request]:
    allowed = {"allowed_kubernetes_namespaces": "shop"}
    config = {"kubernetes_host": "https://127.0.0.1:1", "service_account_jwt": "a.b.c", "disable_local_ca_jwt": True}
    return [
        ("read", "config", {}),
        ("update", "config", config),
        ("read", "config", {}),
        ("update", "roles/web", {"generated_role_rules": RULES}),
        ("update", "roles/web", allowed),
        ("update", "roles/web", {**allowed, "generated_role_rules": "nonsense"}),
        ("update", "roles/web", {**allowed, "generated_role_rules": RULES, "token_default_ttl": "1h"}),
        ("update", "roles/web", {"token_default_ttl": "2h"}),
        ("read", "roles/web", {}),
        ("list", "roles", {}),
        ("update", "creds/web", {"kubernetes_namespace": "other"}),
        ("update", "creds/none", {"kubernetes_namespace": "shop"}),
    ]  # fmt: skip


@pytest.mark.parametrize("name", ["aws", "ldap", "rabbitmq", "kubernetes"])
async def test_dynamic_credential_responses_match_vault(
    name: str, vault: VaultServer, aws: MotoServer, directory: Slapd
) -> None:
    engines: Mapping[str, tuple[type[Engine], list[Request]]] = {
        "aws": (AwsEngine, of_aws(aws)),
        "ldap": (LdapEngine, of_ldap(directory)),
        "rabbitmq": (RabbitmqEngine, of_rabbitmq()),
        "kubernetes": (KubernetesEngine, of_kubernetes()),
    }
    make, asked = engines[name]
    vault.client.sys.enable_secrets_engine(name)
    theirs = [of_vault(vault, name, *request) for request in asked]
    vault.client.sys.disable_secrets_engine(name)
    rig = await mounted_node(make(), {})
    wrong = []
    for request, expected in zip(asked, theirs, strict=True):
        found = await of_holdfast(rig, name, *request)
        if found[0] != expected[0] or not _alike(found[1], expected[1]):
            wrong.append((request[:2], "Vault:", expected, "Holdfast:", found))
    assert not wrong, "\n".join(map(str, wrong))


def of_vault(vault: VaultServer, mount: str, operation: str, path: str, data: dict[str, Any]) -> tuple[str, Any]:
    method = {"read": "GET", "update": "POST", "list": "LIST", "delete": "DELETE"}[operation]
    answer = requests.request(
        method, f"{vault.address}/v1/{mount}/{path}", headers={"X-Vault-Token": TOKEN}, json=data or None, timeout=60
    )
    if answer.status_code == 404:
        return "not found", None
    return ("served", answer.json().get("data") if answer.content else None) if answer.ok else ("refused", None)


async def of_holdfast(rig: CoreNode, mount: str, operation: str, path: str, data: dict[str, Any]) -> tuple[str, Any]:
    try:
        return "served", await rig.ask(operation, f"{mount}/{path}", dict(data))
    except NotFound:
        return "not found", None
    except HoldfastError:
        return "refused", None


def _alike(found: Any, expected: Any, name: str = "") -> bool:
    """Return whether a response contains everything in Vault's. Empty values equal null."""
    if name in MADE_UP:
        return type(found) is type(expected)
    if isinstance(expected, dict) and expected:
        return isinstance(found, dict) and all(
            _alike(found.get(key), value, key) for key, value in expected.items() if key not in NOT_HERE
        )
    return bool(found == expected) or (not found and not expected)
