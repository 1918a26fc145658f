"""A migration survives a kill of the target's leader without lost or duplicate writes."""

import pytest
from support.processes.running import running_cluster
from support.servers.vault_server import vault_server

from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.run import migrate
from holdfast.client.migration.selection import Selection
from holdfast.client.migration.target import Target
from holdfast.client.migration.vault import VaultSource

SECRETS = 200


@pytest.mark.exhaustive
def test_migration_survives_target_leader_failover() -> None:
    with vault_server() as vault, running_cluster() as running:
        for number in range(SECRETS):
            for version in range(2):
                vault.client.secrets.kv.v2.create_or_update_secret(f"a/{number}", {"n": number, "version": version})
        killed = []

        def kill_once(doing: str, done: int, total: int) -> None:
            if not killed and doing == "copied" and done >= total // 4:
                leader = running.cluster.wait_serving()
                leader.kill()
                killed.append(leader)

        with (
            JsonApi(vault.address, {"X-Vault-Token": vault.client.token}) as api,
            running.client(timeout_s=120) as client,
        ):
            source = VaultSource(api, Selection("secret"))
            report = migrate(source, Target(client, write=True), concurrency=8, write=True, progress=kill_once)
            assert killed
            assert report.complete, [entry for entry in (*report.entries, *report.unverified) if not entry.good]
            versions = {client.kv.get_metadata(f"a/{number}").current_version for number in range(SECRETS)}
            assert versions == {2}
