"""Binary secrets engines and auth methods on a cluster, compared with the same programs in Vault."""

import re

import pytest
import requests
from support import plugins
from support.running import configured, eventually, read_files, running_cluster
from support.vault_server import TOKEN, vault_server

POLICY = """
path "s/data/new*" { capabilities = ["create"] }
path "s/data/limited" { capabilities = ["create", "update"], allowed_parameters = { "a" = ["1"] } }
path "s/root/echo" { capabilities = ["read"] }
path "s/system" { capabilities = ["read"] }
path "s/echo" { capabilities = ["read"] }
"""

_VARYING = re.compile(
    "request_id|lease_id|id|ID|password|client_token.*|.*accessor|token|entity_id|creation_time|.*uuid|cluster_id"
    "|remote_address|plugin_env|replication_state|options|plugin_tier"
)


class Api:
    """Vault's HTTP API on one server."""

    def __init__(self, url, token, verify=True):
        self.url, self.token, self.verify = url, token, verify

    def send(self, method, path, data=None, *, token=None, headers=None):
        headers = {"X-Vault-Token": self.token if token is None else token, **(headers or {})}
        return requests.request(
            method, f"{self.url}/v1/{path}", json=data, headers=headers, verify=self.verify, timeout=60
        )

    def __call__(self, method, path, data=None, **more):
        response = self.send(method, path, data, **more)
        assert response.ok, response.text
        return response.json() if response.content else None

    def set_up(self, checksums):
        for kind, name in (("secret", plugins.SECRETS), ("auth", plugins.AUTH)):
            self("PUT", f"sys/plugins/catalog/{kind}/{name}", {"command": name, "sha256": checksums[name]})
        config = {"passthrough_request_headers": ["X-Passed", "Authorization"], "max_lease_ttl": "2h"}
        self("POST", "sys/mounts/s", {"type": plugins.SECRETS, "config": config | {"default_lease_ttl": "1h"}})
        self("POST", "sys/auth/a", {"type": plugins.AUTH})
        self("PUT", "sys/policies/acl/p", {"policy": POLICY})


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    directory = tmp_path_factory.mktemp("plugins")
    return directory, {name: plugins.install(directory, name) for name in (plugins.SECRETS, plugins.AUTH)}


@pytest.fixture(scope="module")
def running(installed):
    with running_cluster(
        3, configured(plugin_directory=str(installed[0]), plugin_allow_node_user=True, workers=1)
    ) as cluster:
        with cluster.client() as client:
            eventually(lambda: [client.logical.write("sys/config/vault-mode", {"enabled": True})], "Vault mode")
        follower_of(cluster).set_up(installed[1])
        yield cluster


def follower_of(running):
    leader = running.cluster.wait_serving()
    node = next(node for node in running.cluster.nodes if node.running and node is not leader)
    return Api(f"https://{node.api_address}", running.token, str(running.cluster.ca_file))


def masked(value):
    if isinstance(value, dict):
        return {name: "*" if _VARYING.fullmatch(name) else masked(one) for name, one in value.items()}
    return [masked(one) for one in value] if isinstance(value, list) else value


def observe(api):
    """Use both plugins, and return each step's status and body."""
    seen, api.token = [], api("POST", "auth/token/create")["auth"]["client_token"]

    def step(method, path, data=None, *, only=None, **more):
        response = api.send(method, path, data, **more)
        body = response.json() if response.text.startswith("{") else response.text
        shown = body if only is None or (only is not status and not response.ok) else only(body)
        seen.append((method, path, response.status_code, masked(shown)))
        return body

    def status(_):
        return None

    step("POST", "s/data/a/b", {"number": 2**70, "text": "é"})
    step("POST", "s/data/a/b", {"again": True})
    step("POST", "s/data/a%25b", {"escaped": True})
    for method, path in (
        *(("GET", "s/data/a/b"), ("LIST", "s/data"), ("LIST", "s/data/a/"), ("LIST", "s/data/none")),
        *(("DELETE", "s/data/a/b"), ("GET", "s/data/a/b"), ("GET", "s/unknown"), ("POST", "s/unknown")),
        *(("DELETE", "s/echo"), ("GET", "s/raw"), ("GET", "s/raw?status=418"), ("GET", "s/error")),
        *(("GET", "s/error?code=409"), ("POST", "s/error?code=503"), ("GET", "s/error?code=503")),
        *(("GET", "s/error?code=x"), ("GET", "s/root/echo"), ("GET", "s/system")),
    ):
        step(method, path)
    step("POST", "s/echo", {"a": [1, None]}, headers={"X-Passed": "yes", "X-Other": "no"})
    step("GET", "s/public/echo", token="", only=lambda body: body["data"])
    step("GET", "s/echo", token="", only=status)
    step("GET", "s/?help=1", only=lambda body: body["help"])
    step("GET", "s/creds/x?help=1", only=lambda body: "The max_ttl." in body["help"])
    step("GET", "sys/internal/specs/openapi", only=lambda body: sorted(p for p in body["paths"] if p.startswith("/s/")))

    secret = step("GET", "s/creds/web?ttl=60&max_ttl=600")
    step(
        "PUT",
        "sys/leases/renew",
        {"lease_id": secret["lease_id"], "increment": 120},
        only=lambda body: body["lease_duration"],
    )
    step("PUT", "sys/leases/renew", {"lease_id": secret["lease_id"]}, only=lambda body: body["lease_duration"])
    seen.append(api("GET", f"s/issued/{secret['data']['id']}")["data"])
    step("PUT", "sys/leases/revoke", {"lease_id": secret["lease_id"], "sync": True})
    step("LIST", "s/issued")
    wrapped = step("GET", "s/creds/web", headers={"X-Vault-Wrap-TTL": "60"}, only=lambda body: body["wrap_info"])
    step("POST", "sys/wrapping/unwrap", token=wrapped["wrap_info"]["token"], only=lambda body: body["data"])

    group = api("POST", "identity/group", {"name": "team", "type": "external", "policies": ["by-group"]})["data"]["id"]
    accessor = api("GET", "sys/auth")["data"]["a/"]["accessor"]
    api("POST", "identity/group-alias", {"name": "team", "mount_accessor": accessor, "canonical_id": group})
    step("POST", "auth/a/users/ann", {"password": "right", "policies": "p", "groups": "team", "ttl": 300})
    step("POST", "auth/a/login", {"username": "ann", "password": "wrong"}, token="")
    login = step(
        "POST", "auth/a/login", {"username": "ann", "password": "right"}, token="", only=lambda body: body["auth"]
    )
    token = login["auth"]["client_token"]
    step("GET", "s/echo", token=token)
    step(
        "GET",
        "s/system",
        token=token,
        only=lambda body: (body["data"]["groups"][0]["name"], masked(body["data"]["entity"]["aliases"])),
    )
    for path, data in (("new", {"a": 1}), ("new", {"a": 1}), ("limited", {"a": "1"}), ("limited", {"a": "2"})):
        step("POST", f"s/data/{path}", data, token=token, only=status)
    step("GET", "s/root/echo", token=token, only=status)
    step("POST", "auth/token/renew-self", token=token, only=lambda body: body["auth"]["lease_duration"])
    step("DELETE", "auth/a/users/ann")
    step("POST", "auth/token/renew-self", token=token, only=status)
    return seen


def test_responses_equal_those_of_vault(running, installed):
    with vault_server(installed[0]) as vault:
        reference = Api(vault.address, TOKEN)
        reference.set_up(installed[1])
        expected = observe(reference)
    pairs = zip(observe(follower_of(running)), expected, strict=True)
    differences = "\n".join(f"Holdfast: {got}\nVault:    {wanted}" for got, wanted in pairs if got != wanted)
    assert not differences, differences


def test_follower_with_a_cached_decision_renews_through_the_plugin(running):
    api = follower_of(running)
    api("POST", "auth/a/users/bob", {"password": "right"})
    token = api("POST", "auth/a/login", {"username": "bob", "password": "right"})["auth"]["client_token"]
    other = api("POST", "auth/token/create", {"policies": ["default"], "ttl": "1h"})["auth"]["client_token"]
    for _ in range(3):
        api("POST", "auth/token/renew-self", token=other)
        api("GET", "auth/token/lookup-self", token=token)
        api("POST", "auth/token/renew-self", token=token)


def test_plugin_never_receives_the_token(running):
    api = follower_of(running)
    response = api.send("GET", "s/echo", headers={"Authorization": f"Bearer {running.token}"})
    assert response.json()["data"]["client_token"]
    assert running.token not in response.text


def test_storage_is_confined_to_a_mount_and_survives_a_move(running):
    api = follower_of(running)
    api("POST", "sys/namespaces/team")
    api("POST", "team/sys/mounts/s", {"type": plugins.SECRETS})
    api("POST", "team/s/data/hidden-name", {"value": "hidden-value"})
    assert api.send("GET", "s/data/hidden-name").status_code == 404
    api("POST", "team/sys/remount", {"from": "s", "to": "moved"})
    assert api("GET", "team/moved/data/hidden-name")["data"] == {"value": "hidden-value"}
    assert api("GET", "team/moved/echo")["data"]["mount_point"].endswith("moved/")
    files = read_files(running.cluster.directory)
    assert not [name for name, content in files.items() if b"hidden-name" in content or b"hidden-value" in content]


def test_leases_survive_a_leader_kill(running):
    secret = follower_of(running)("GET", "s/creds/web")
    running.cluster.wait_serving().kill()
    api, issued = eventually(lambda: follower_of(running), "a new leader"), f"s/issued/{secret['data']['id']}"
    eventually(lambda: api.send("GET", issued).ok, "the plugin serves on the new leader")
    api("PUT", "sys/leases/revoke", {"lease_id": secret["lease_id"], "sync": True})
    assert api.send("GET", issued).status_code == 404
