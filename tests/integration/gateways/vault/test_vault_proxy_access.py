"""`vault proxy` stops serving a cached secret to a token that can no longer read it directly."""

import contextlib
import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
import requests
from support.processes.running import Running, configure, eventually, running_cluster
from support.processes.vault_process import run_vault

from holdfast.client.local import free_ports
from holdfast.client.sync import Client

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

CONFIG = """
auto_auth { method "token_file" { config = { token_file_path = "token" } } }
cache {
  cache_static_secrets = true
  static_secret_token_capability_refresh_interval = "1s"
}
listener "tcp" {
  address = "127.0.0.1:PORT"
  tls_disable = true
}
"""

SECRET = "secret/data/app"
DECRYPT = 'path "+/transit/decrypt/app" { capabilities = ["update"] }'
DENIAL = {
    "Effect": "Deny",
    "Principal": {"AWS": "arn:aws:iam::1:role/app"},
    "Action": "secretsmanager:GetSecretValue",
    "Resource": "*",
}
APPROVAL = 'control_group = { factor "ops" { identity { group_names = ["ops"] approvals = 1 } } }'


def policy(condition: str = "", other_rule: str = DECRYPT) -> dict[str, str]:
    return {"policy": f'path "+/secret/*" {{\ncapabilities = ["read", "list"]\n{condition}\n}}\n{other_rule}'}


@dataclass
class Tenant:
    """A namespace with an encrypted secret.

    Its policy and tokens are in the root namespace, where the proxy sends its check. Any other token fails every check.
    """

    name: str
    admin: Client
    proxy_url: str

    def write(self, path: str, /, **data: Any) -> Any:
        is_in_root = path.startswith(("auth/", "sys/policies/"))
        return self.admin.logical.write(path if is_in_root else f"{self.name}/{path}", data)

    def create_token(self, **options: Any) -> str:
        return self.write("auth/token/create", policies=["app"], **options).auth["client_token"]

    def get(self, token: str, path: str = SECRET, timeout_s: float = 60, **headers: str) -> requests.Response:
        headers |= {"X-Vault-Token": token, "X-Vault-Namespace": self.name}
        return requests.get(f"{self.proxy_url}/v1/{path}", headers=headers, timeout=timeout_s)

    def is_cached(self, token: str, path: str = SECRET) -> bool:
        return self.get(token, path).headers.get("X-Cache") == "HIT"


@pytest.fixture(scope="module")
def running() -> Iterator[Running]:
    with running_cluster(3, lambda cluster: configure(cluster.nodes[1], workers=1)) as running:
        yield running


@pytest.fixture(scope="module")
def proxy_url(running: Running, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A proxy of a follower with a worker. Its own token gets no events, so only its check can end access."""
    home = tmp_path_factory.mktemp("proxy")
    [port] = free_ports(1)
    with running.client() as client:
        (home / "token").write_text(
            client.logical.write("auth/token/create", {"policies": ["default"]}).auth["client_token"]
        )
    (home / "proxy.hcl").write_text(CONFIG.replace("PORT", str(port)))
    with run_vault(running, running.cluster.nodes[1], home, "", "proxy", "-config=proxy.hcl") as output:
        eventually(lambda: "authentication successful" in output.read_text(), "the proxy starts")
        yield f"http://127.0.0.1:{port}"


@pytest.fixture
def tenant(running: Running, proxy_url: str) -> Iterator[Tenant]:
    with running.client() as admin:
        tenant = Tenant(f"team-{os.urandom(4).hex()}", admin, proxy_url)
        admin.logical.write(f"sys/namespaces/{tenant.name}")
        tenant.write("sys/mounts/secret", type="kv", options={"version": "2"})
        tenant.write("sys/mounts/transit", type="transit")
        tenant.write("transit/keys/app")
        tenant.write("secret/metadata/app", key="transit/app")
        tenant.write(SECRET, data={"password": "first"})
        tenant.write("sys/policies/acl/app", **policy())
        yield tenant


RESTRICTIONS = {
    "resource policy": (
        "secret/resource-policy/app",
        {"policy": json.dumps({"Version": "2012-10-17", "Statement": [DENIAL]})},
    ),
    "right to decrypt": ("sys/policies/acl/app", policy(other_rule="")),
    "disabled key": ("transit/versions/app/1", {"enabled": False}),
    "time window": (
        "sys/policies/acl/app",
        policy(f'allowed_times = ["{datetime.now(UTC) + timedelta(days=3):%a} 08:00-09:00"]'),
    ),
    "address": ("sys/policies/acl/app", policy('bound_cidrs = ["192.0.2.0/24"]')),
    "MFA": ("sys/policies/acl/app", policy('mfa_methods = ["phone"]')),
    "approval": ("sys/policies/acl/app", policy(APPROVAL)),
    "wrapping": ("sys/policies/acl/app", policy('min_wrapping_ttl = "10s"')),
    "network rule": (
        "sys/network-rules/rule/office",
        {"path": "secret/app", "cidrs": ["192.0.2.0/24"], "mode": "enforced"},
    ),
    "deleted version": ("secret/delete/app", {"versions": [1]}),
}


@pytest.mark.parametrize("restriction", RESTRICTIONS)
def test_restriction_ends_access_to_a_cached_secret(tenant: Tenant, restriction: str) -> None:
    token = tenant.create_token()
    eventually(lambda: tenant.is_cached(token), "the secret is cached")
    path, data = RESTRICTIONS[restriction]
    tenant.write(path, **data)
    eventually(lambda: '"first"' not in tenant.get(token).text, "access ends")
    assert not tenant.is_cached(token)


EARLIER_VERSION_RESTRICTIONS = {
    "retired key": ("transit/keys/app/config", {"min_decryption_version": 2}),
    "denied parameter": ("sys/policies/acl/app", policy('denied_parameters = { "version" = [] }')),
}


@pytest.mark.parametrize("restriction", EARLIER_VERSION_RESTRICTIONS)
def test_restriction_ends_access_to_an_earlier_version(tenant: Tenant, restriction: str) -> None:
    token = tenant.create_token()
    earlier = f"{SECRET}?version=1"
    eventually(lambda: tenant.is_cached(token), "the secret is cached")
    tenant.write("transit/keys/app/rotate")
    tenant.write(SECRET, data={"password": "second"})
    assert tenant.is_cached(token, earlier)
    newcomer = tenant.create_token()
    eventually(lambda: tenant.is_cached(newcomer), "a secret with several versions is cached")
    path, data = EARLIER_VERSION_RESTRICTIONS[restriction]
    tenant.write(path, **data)
    eventually(lambda: not tenant.get(token, earlier).ok, "access ends")
    assert '"second"' in tenant.get(token).text
    assert not tenant.get(token, earlier).ok


def test_locked_namespace_ends_access_to_a_cached_secret(tenant: Tenant) -> None:
    token = tenant.create_token()
    eventually(lambda: tenant.is_cached(token), "the secret is cached")
    tenant.write("sys/namespaces/api-lock/lock")
    with contextlib.suppress(requests.Timeout):  # on a cache miss, the proxy retries the node's 503 for a minute
        eventually(lambda: not tenant.get(token, timeout_s=3).ok, "access ends")


def test_token_with_many_secrets_loses_only_the_denied_one(tenant: Tenant) -> None:
    token = tenant.create_token()
    paths = [f"secret/data/{number}" for number in range(260)]
    for path in paths:
        tenant.write(path, data={"a": "b"})
    assert all(tenant.get(token, path).ok for path in (*paths, SECRET))
    tenant.write("sys/policies/acl/app", **policy(other_rule=f'path "+/{SECRET}" {{ capabilities = ["deny"] }}'))
    eventually(lambda: tenant.get(token).status_code == 403, "access ends")
    assert all(tenant.is_cached(token, path) for path in paths)
    tenant.write("auth/token/revoke", token=token)


def test_rate_limited_check_ends_cached_access(tenant: Tenant) -> None:
    token = tenant.create_token()
    eventually(lambda: tenant.is_cached(token), "the secret is cached")
    quota = "sys/quotas/rate-limit/checks"
    tenant.admin.logical.write(quota, {"path": "sys/capabilities-self", "rate": 1, "interval": "1h"})
    try:
        eventually(lambda: not tenant.is_cached(token), "the proxy asks the cluster again")
    finally:
        tenant.admin.logical.delete(quota)


def test_cache_does_not_bypass_a_use_limit(tenant: Tenant) -> None:
    token = tenant.create_token(num_uses=2)
    assert [tenant.get(token).status_code for _ in range(3)] == [200, 200, 403]


def test_read_by_stage_or_with_wrapping_is_not_served_as_the_current_value(tenant: Tenant) -> None:
    token = tenant.create_token()
    tenant.write(SECRET, data={"password": "second"})
    assert '"first"' in tenant.get(token, f"{SECRET}?stage=AWSPREVIOUS").text
    assert tenant.get(token, **{"X-Vault-Wrap-TTL": "60"}).json()["wrap_info"]
    assert '"second"' in tenant.get(token).text
