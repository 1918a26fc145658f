"""Unmodified hvac against three real nodes, from initialization to sealing."""

import hashlib
from collections.abc import Iterator

import hvac
import pytest
import requests
from hvac import exceptions
from support.clients.hvac_clients import Once
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import configure_test_mode, eventually, eventually_passes, started_cluster
from support.pytest_plugins import modes

from holdfast.client.local import LocalCluster

pytestmark = [
    pytest.mark.recommended_mode,
    pytest.mark.filterwarnings("ignore:The raise_on_deleted_version:DeprecationWarning"),  # hvac's own patch
]

POLICY = 'path "secret/data/app/*" { capabilities = ["read"] }'


@pytest.fixture(scope="module")
def clients() -> Iterator[list[hvac.Client]]:
    """One client for each node, with the root token from initializing the first."""

    def prepare(cluster: LocalCluster) -> None:
        configure_test_mode(cluster)
        extend_election_timeouts(cluster.nodes)

    with started_cluster(prepare=prepare) as cluster:
        session = requests.Session()
        session.auth, session.verify = Once(), str(cluster.ca_file.resolve())
        clients = [hvac.Client(url=f"https://{node.api_address}", session=session) for node in cluster.nodes]
        assert not clients[0].sys.is_initialized()
        made = eventually(lambda: _initialized(clients[0]), "the keys are made")
        for client in clients:
            assert client.sys.is_sealed()
            assert not client.sys.submit_unseal_keys(made["keys"][:2])["sealed"]
            client.token = made["root_token"]
        eventually(lambda: _serves(clients[0]), "the cluster serves")
        assert clients[0].read(modes.SETTING)["data"]["enabled"] is modes.is_vault_mode()
        yield clients


def another(client: hvac.Client, **settings: str) -> hvac.Client:
    """Return another client for the same node."""
    return hvac.Client(url=client.url, session=client.session, **settings)


def _initialized(client):
    try:
        return client.sys.initialize(secret_shares=3, secret_threshold=2)
    except exceptions.VaultDown:  # no leader yet
        return None


def _serves(client) -> bool:
    try:
        return client.is_authenticated()
    except exceptions.VaultDown:
        return False


def health(client, **parameters):
    return client.session.get(f"{client.url}/v1/sys/health", params=parameters, verify=client.session.verify)


def leads(client) -> bool:
    return client.sys.read_leader_status()["is_self"]


def test_health_check_reports_one_active_node(clients) -> None:
    def seen() -> None:
        assert sorted(health(client).status_code for client in clients) == [200, 429, 429]
        assert {health(client, standbyok="true").status_code for client in clients} == {200}
        assert {client.sys.read_leader_status()["leader_address"] for client in clients} <= {c.url for c in clients}
        assert sum(map(leads, clients)) == 1
        healthy = [health(client, unknown="1").json().get("ha_connection_healthy") for client in clients]
        assert (healthy.count(True), healthy.count(None)) == (2, 1)

    eventually_passes(seen, "one leads, and the others know of it")


def test_kv_v2_versions(clients) -> None:
    one, two, three = (client.secrets.kv.v2 for client in clients)
    assert one.create_or_update_secret("app/db", {"user": "admin", "port": 5432}, cas=0)["data"]["version"] == 1
    assert two.patch("app/db", {"password": "s3cr3t"})["data"]["version"] == 2
    found = three.read_secret_version("app/db", raise_on_deleted_version=True)["data"]
    assert found["data"] == {"user": "admin", "port": 5432, "password": "s3cr3t"}
    assert (
        one.read_secret_version("app/db", version=1, raise_on_deleted_version=True)["data"]["metadata"]["version"] == 1
    )
    with pytest.raises(exceptions.InvalidRequest):
        one.create_or_update_secret("app/db", {}, cas=0)
    assert two.list_secrets("")["data"]["keys"] == ["app/"]
    one.update_metadata("app/db", max_versions=4, custom_metadata={"owner": "team"})
    assert two.read_secret_metadata("app/db")["data"]["custom_metadata"] == {"owner": "team"}
    one.delete_latest_version_of_secret("app/db")
    with pytest.raises(exceptions.InvalidPath):
        two.read_secret_version("app/db", raise_on_deleted_version=True)
    left = two.read_secret_version("app/db", raise_on_deleted_version=False)["data"]
    assert (left["data"], left["metadata"]["version"]) == (None, 2)
    three.undelete_secret_versions("app/db", [2])
    one.destroy_secret_versions("app/db", [1])
    assert two.read_secret_metadata("app/db")["data"]["versions"]["1"]["destroyed"] is True
    one.delete_metadata_and_all_versions("app/db")
    with pytest.raises(exceptions.InvalidPath):
        two.read_secret_metadata("app/db")
    with pytest.raises(exceptions.InvalidPath):
        two.list_secrets("")


def test_engines_are_enabled_by_vault_type_names(clients) -> None:
    client = clients[1]
    client.sys.enable_secrets_engine("kv", path="plain")
    client.secrets.kv.v1.create_or_update_secret("x", {"a": "1", "nothing": None}, mount_point="plain")
    assert client.secrets.kv.v1.read_secret("x", mount_point="plain")["data"] == {"a": "1", "nothing": None}
    assert client.secrets.kv.v1.list_secrets("", mount_point="plain")["data"]["keys"] == ["x"]
    client.sys.enable_secrets_engine("kv-v2", path="versions", description="team's")
    client.secrets.kv.v2.create_or_update_secret("x", {"a": "1"}, mount_point="versions")
    client.sys.tune_mount_configuration("versions", default_lease_ttl="10m")
    assert client.sys.read_mount_configuration("versions")["data"]["default_lease_ttl"] == 600
    mounts = client.sys.list_mounted_secrets_engines()["data"]
    assert mounts["plain/"]["options"] is None
    assert mounts["versions/"]["description"] == "team's"
    client.sys.disable_secrets_engine("versions")
    assert "versions/" not in client.sys.list_mounted_secrets_engines()["data"]


def test_policies_tokens_and_logins(clients) -> None:
    root, other = clients[0], clients[2]
    root.secrets.kv.v2.create_or_update_secret("app/x", {"a": "1"})
    root.sys.create_or_update_policy("app", POLICY)
    assert root.sys.read_policy("app")["data"]["rules"] == POLICY
    made = root.auth.token.create(policies=["app"], ttl="1h", meta={"team": "a"})
    root.sys.enable_auth_method("userpass")
    root.auth.userpass.create_or_update_user("amy", "pw-amy", policies="app")
    root.sys.enable_auth_method("approle")
    root.auth.approle.create_or_update_approle("web", token_policies=["app"])
    role_id = root.auth.approle.read_role_id("web")["data"]["role_id"]
    secret_id = root.auth.approle.generate_secret_id("web")["data"]["secret_id"]

    client = another(other)
    for token in (
        made["auth"]["client_token"],
        client.auth.userpass.login("amy", "pw-amy")["auth"]["client_token"],
        client.auth.approle.login(role_id, secret_id)["auth"]["client_token"],
    ):
        client.token = token
        assert client.secrets.kv.v2.read_secret_version("app/x", raise_on_deleted_version=True)["data"]["data"] == {
            "a": "1"
        }
        with pytest.raises(exceptions.Forbidden, match="permission denied"):
            client.secrets.kv.v2.create_or_update_secret("app/x", {})
        assert client.auth.token.lookup_self()["data"]["policies"] == ["app", "default"]
        assert client.sys.get_capabilities(["secret/data/app/x"])["data"]["capabilities"] == ["read"]
    client.auth.token.revoke_self()
    with pytest.raises(exceptions.Forbidden):
        client.secrets.kv.v2.read_secret_version("app/x", raise_on_deleted_version=True)
    with pytest.raises(exceptions.InvalidRequest, match="invalid username or password"):
        client.auth.userpass.login("amy", "wrong")


def test_response_is_wrapped_and_unwrapped_once(clients) -> None:
    clients[0].secrets.kv.v2.create_or_update_secret("wrapped", {"a": "1"})
    wrapped = clients[1].adapter.get("/v1/secret/data/wrapped", wrap_ttl="60s")
    assert wrapped["data"] is None
    token = wrapped["wrap_info"]["token"]
    stranger = another(clients[2], token=token)
    assert stranger.sys.unwrap()["data"]["data"] == {"a": "1"}
    with pytest.raises(exceptions.InvalidRequest):
        stranger.sys.unwrap()


def test_namespace_is_selected_by_header_or_path(clients) -> None:
    root = clients[0]
    root.sys.create_namespace("team")
    tenant = another(root, token=root.token, namespace="team")
    tenant.sys.enable_secrets_engine("kv", path="own")
    tenant.secrets.kv.v1.create_or_update_secret("x", {"a": "1"}, mount_point="own")
    assert root.read("team/own/x")["data"] == {"a": "1"}
    assert "own/" not in root.sys.list_mounted_secrets_engines()["data"]


def test_random_bytes_and_hashes(clients) -> None:
    drawn = clients[0].adapter.post("/v1/sys/tools/random/16", json={"format": "hex"})["data"]["random_bytes"]
    assert len(bytes.fromhex(drawn)) == 16
    assert drawn != clients[0].adapter.post("/v1/sys/tools/random/16", json={"format": "hex"})["data"]["random_bytes"]
    digest = clients[1].adapter.post("/v1/sys/tools/hash/sha2-256", json={"input": "YWJj"})["data"]["sum"]
    assert digest == hashlib.sha256(b"abc").hexdigest()


def test_snapshot_save_and_restore(clients) -> None:
    kv = clients[0].secrets.kv.v2
    kv.create_or_update_secret("saved", {"a": "before"})
    snapshot = eventually(lambda: _answered(clients[1].sys.take_raft_snapshot), "it is saved").content
    kv.create_or_update_secret("saved", {"a": "after"})
    eventually(lambda: _answered(clients[2].sys.restore_raft_snapshot, snapshot), "it is restored")
    found = eventually(lambda: _read(kv, "saved"), "the cluster serves again")
    assert found == {"a": "before"}


def _answered(ask, *arguments):
    """Return the response, or None during a leader change, across which snapshot requests are not retried."""
    try:
        return ask(*arguments)
    except exceptions.VaultError:
        return None


def _read(kv, path):
    try:
        return kv.read_secret_version(path, raise_on_deleted_version=True)["data"]["data"]
    except exceptions.VaultError:
        return None


def test_follower_redirects_to_leader_on_request(clients) -> None:
    def sent() -> None:
        leader = eventually(lambda: next(filter(leads, clients), None), "a node leads")
        follower = next(client for client in clients if client is not leader)
        answer = follower.session.get(
            f"{follower.url}/v1/secret/data/a?version=1",
            headers={"X-Vault-No-Request-Forwarding": "true"},
            allow_redirects=False,
            verify=follower.session.verify,
        )
        assert (answer.status_code, answer.headers.get("location")) == (
            307,
            f"{leader.url}/v1/secret/data/a?version=1",
        )

    eventually_passes(sent, "a follower names the leader")


def test_sealed_node_reports_seal(clients) -> None:
    client = next(client for client in clients if not leads(client))
    client.sys.seal()
    assert health(client).status_code == 503
    assert client.sys.is_sealed()
    with pytest.raises(exceptions.VaultDown):
        client.read("secret/data/x")
