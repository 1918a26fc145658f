"""The authors of KV versions: compared with Vault, through each protocol, and after a migration, move or restore."""

import contextlib
import json
import random
from datetime import UTC, datetime
from typing import Any

import hvac
import pytest
from azure.keyvault.secrets import SecretClient
from support.clients.aws_clients import POLICY, AwsAccount
from support.clients.azure_clients import AzureClients
from support.clients.hvac_clients import hvac_client
from support.processes.command import Holdfast
from support.processes.running import Running, configured, eventually, own_cluster, running_cluster
from support.servers.vault_server import vault_server

pytestmark = pytest.mark.slow

running = own_cluster(1)  # a migration changes the whole cluster


def authors(client: hvac.Client, name: str) -> dict[str, Any]:
    metadata = client.read(f"secret/metadata/{name}")["data"]
    versions = {number: [v["created_by"], v["deleted_by"]] for number, v in metadata["versions"].items()}
    return versions | {"last": metadata["last_updated_by"]}


def generate_history(client: hvac.Client, name: str) -> list[Any]:
    """Send the same random changes to any server, and return each with the authors after it."""
    client.sys.create_or_update_policy("writer", POLICY)
    client.sys.enable_auth_method("userpass", path=name)
    client.auth.userpass.create_or_update_user("ann", "correct-horse", policies="writer", mount_point=name)
    ann = client.auth.userpass.login("ann", "correct-horse", mount_point=name, use_token=False)["auth"]
    others = [client.auth.token.create(policies=["writer"], display_name=t, type=t) for t in ("service", "batch")]
    tokens = [ann["client_token"], *(other["auth"]["client_token"] for other in others)]
    root, rng, history = client.token, random.Random(1), []
    for step in range(120):
        path, versions = f"{name}/{step // 20}", {"versions": rng.sample(range(1, 6), 2)}
        changes = [
            *[("POST", "data", {"data": {"step": step}})] * 2,
            ("PATCH", "data", {"data": {"step": step}}),
            ("DELETE", "data", None),
            *(("POST", route, versions) for route in ("delete", "undelete", "destroy")),
            ("PATCH", "metadata", {"custom_metadata": {"step": str(step)}}),
            ("POST", "metadata", {"custom_metadata": {"step": str(step)}}),
        ]
        method, route, body = rng.choice(changes if step % 20 else (changes[0], changes[-1]))
        client.token = rng.choice(tokens)
        headers = {"Content-Type": "application/merge-patch+json"} if method == "PATCH" else {}
        with contextlib.suppress(hvac.exceptions.InvalidPath):  # a patch of a deleted version
            client.adapter.request(method, f"/v1/secret/{route}/{path}", headers=headers, json=body)
        client.token = root
        found = json.loads(json.dumps(authors(client, path)).replace(ann["entity_id"], "ENTITY"))
        history.append((method, route, body, found))
    return history


def test_authors_equal_vaults_and_survive_migration(running: Running, holdfast: Holdfast, vault_mode: bool) -> None:
    client = hvac_client(running, running.cluster.nodes[-1])
    with vault_server() as vault:
        token = vault.client.auth.token.create(display_name="ann")["auth"]["client_token"]
        hvac.Client(vault.address, token).write_data("secret/data/copied", data={"data": {"key": "value"}})
        holdfast("migrate vault", **vault.environment)
        assert authors(client, "copied") == authors(vault.client, "copied")
        holdfast("write sys/config/vault-mode enabled=true")
        history = generate_history(client, "a")
        running.set_vault_mode(enabled=vault_mode)
        for ours, theirs in zip(history, generate_history(vault.client, "a"), strict=True):
            assert ours == theirs


def test_authors_through_each_protocol_and_after_restore_and_move(running: Running, holdfast: Holdfast) -> None:
    ann, bob = (holdfast(f"token create -display-name={name} -field=token") for name in ("ann", "bob"))
    holdfast("kv put secret/shared key=first", HOLDFAST_TOKEN=ann)
    first = datetime.now(UTC).isoformat()
    aws = AwsAccount(running)
    aws.client().put_secret_value(SecretId="shared", SecretString="second")
    AzureClients(running, POLICY).make(SecretClient).set_secret("shared", "third")
    with running.client(token=bob) as client:
        client.logical.write("sys/kv/restore", {"path": "secret/shared", "at": first})
        client.logical.write("secret/import/shared", {"versions": [{"version": 5, "data": {}}]})
        access_key = client.logical.write("auth/token/lookup-accessor", {"accessor": aws.accessor}).data["display_name"]
        holdfast("kv delete -versions=2 secret/shared", HOLDFAST_TOKEN=ann)
        holdfast("kv move secret/shared secret/moved")
        versions = client.kv.get_metadata("moved").versions
    assert [(version.created_by.actor, version.created_by.operation) for version in versions] == [
        ("token-ann", "create"),
        (access_key, "update"),
        ("approle", "update"),
        ("token-bob", "update"),
        ("token-bob", "import"),
    ]
    assert [(v.version, v.deleted_by.actor) for v in versions if v.deleted_by] == [(2, "token-ann")]
    assert "imported by token-bob" in holdfast("kv metadata get secret/moved")


def test_authors_after_enable_versioning_rollback_and_copy_in_a_namespace(running: Running, holdfast: Holdfast) -> None:
    ann = holdfast("token create -display-name=ann -field=token")
    holdfast("namespace create team")
    team = Holdfast(running, HOLDFAST_NAMESPACE="team")
    team("secrets enable -path=apps/kv -version=1 kv")
    team("kv put apps/kv/data/db key=value")
    team("kv enable-versioning apps/kv")
    team("kv rollback -version=1 apps/kv/data/db", HOLDFAST_TOKEN=ann)
    team("kv copy apps/kv/data/db apps/kv/metadata/db")
    versions = team.json("kv metadata get apps/kv/metadata/db")["data"]["versions"]
    assert (versions["1"]["created_by"], versions["2"]["created_by"]["actor"]) == (None, "token-ann")


def test_recoverable_deletion_and_recovery_record_their_authors(running: Running, holdfast: Holdfast) -> None:
    holdfast("kv put secret/retired key=value")
    client, aws = hvac_client(running, running.cluster.nodes[0]), AwsAccount(running).client()
    creator = authors(client, "retired")["last"]
    aws.delete_secret(SecretId="retired")
    deleter = authors(client, "retired")["last"]
    assert deleter["actor"] != creator["actor"]
    assert authors(client, "retired")["1"] == [creator, deleter]
    client.write_data("secret/recover/retired")
    assert authors(client, "retired") == {"1": [creator, None], "last": creator | {"operation": "recover"}}


@pytest.mark.exhaustive
def test_authors_are_equal_through_followers_workers_and_a_secondary() -> None:
    base = "sys/replication/performance"
    prepare = configured(workers=1, raft={"election_timeout": "8s"}, seal={"quorum_loss_grace": "60s"})
    with running_cluster(2, prepare) as primary, running_cluster(1, prepare) as secondary:
        Holdfast(primary)(f"write -f {base}/primary/enable")
        token = Holdfast(primary)(f"write -field=token {base}/primary/secondary-token id=s")
        Holdfast(secondary)(f"write {base}/secondary/enable token={token}")
        eventually(lambda: Holdfast(secondary).run("kv put secret/ready a=1").code == 0, "the secondary serves")
        histories = []
        for site in (primary, secondary):
            site.cluster.wait_for_workers()
            for node in site.cluster.nodes:
                name = f"via{len(histories)}"
                histories.append(json.dumps(generate_history(hvac_client(site, node), name)).replace(name, "NAME"))
        assert len(set(histories)) == 1
