"""Errors for a KV path that is spelled for another interface."""

import pytest
from support.clients.hvac_clients import hvac_client
from support.processes.command import Holdfast
from support.processes.running import Running, own_cluster

from holdfast.client import AsyncClient
from holdfast.client.cli.app import App
from holdfast.proto.errors import NotFound

pytestmark = pytest.mark.slow

running = own_cluster(1)  # Vault mode changes the whole cluster


async def test_missing_secret_error_names_the_mount(running: Running) -> None:
    with running.client() as client:
        for read in (client.kv.get, client.kv.get_metadata):
            with pytest.raises(NotFound, match='in the mount "secret"'):
                read("payments/dev/db")
    async with AsyncClient(running.config()) as batching:
        (result,) = await batching.kv.get_many(["payments/dev/db"])
    assert 'in the mount "secret"' in str(result)


def test_kv_error_for_api_path_names_the_short_path(holdfast: Holdfast) -> None:
    commands = ["get {}", "list {}", "search {} db", "patch {} a=1", "rollback -version=1 {}", "metadata get {}"]
    for command in (*commands, "move {} secret/new", "copy -recursive {} secret/new"):
        assert "use secret/absent." in holdfast(f"kv {command.format('secret/data/absent')}", code=2)
    holdfast("policy write narrow -", stdin='path "secret/data/absent" { capabilities = ["read"] }')
    token = holdfast("token create -policy=narrow -field=token")
    for command in commands:
        assert (
            "use secret/absent." in holdfast.run(f"kv {command.format('secret/data/absent')}", HOLDFAST_TOKEN=token).err
        )


def test_kv_change_at_api_path_warns_on_a_terminal(holdfast: Holdfast, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(App, "warn_on_terminal", App.caution)
    for command in ("put {} a=1", "delete {}", "destroy -yes -versions=1 {}", "metadata delete -yes {}"):
        assert "use secret/typed." in holdfast.run(f"kv {command.format('secret/data/typed')}").err
        assert "API" not in holdfast.run(f"kv {command.format('secret/typed')}").err


def test_policy_write_with_short_path_returns_204_to_vault_clients(running: Running) -> None:
    client, policy = hvac_client(running, running.cluster.nodes[0]), 'path "secret/a" { capabilities = ["read"] }'
    assert client.sys.create_or_update_policy("short", policy).status_code == 204
