"""A removed person cannot log in to Vault after a rollback, whatever became of their entity and alias."""

import contextlib
from pathlib import Path

import pytest
from support.processes.running import running_cluster
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

PASSWORD = {"password": "a-long-password"}
OUT = ("unchanged", "no-alias", "no-entity", "moved")
IN = ("restored", "colleague")


def test_vault_rejects_the_logins_of_removed_people_only(tmp_path: Path) -> None:
    with raft_vault() as vault:
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            vault.write("sys/auth/userpass", type="userpass")
            ids = {}
            for name in (*OUT, *IN):
                vault.write(f"auth/userpass/users/{name}", **PASSWORD)
                ids[name] = vault.write(f"auth/userpass/login/{name}", **PASSWORD)["auth"]["entity_id"]
            cut_over(vault, running, tmp_path / "vault.snap")

            def alias_path(name: str) -> str:
                return f"identity/entity-alias/id/{cluster.read(f'identity/entity/id/{ids[name]}')['aliases'][0]['id']}"

            for name in (*OUT, "restored"):
                cluster.write("sys/person-removal/start", person=name)
            cluster.write("sys/person-removal/restore", person="restored")
            cluster.call("DELETE", alias_path("no-alias"))
            cluster.call("DELETE", f"identity/entity/id/{ids['no-entity']}")
            cluster.write(alias_path("moved"), canonical_id=cluster.write("identity/entity/name/other")["data"]["id"])
            saved = SavedCluster.of(running, tmp_path / "final.hfsnap")
        vault.start(vault_command())
        for _ in range(2):  # a repetition must not undo it
            saved.run(vault)
            logins = {name: vault.request("POST", f"auth/userpass/login/{name}", PASSWORD, token="") for name in ids}
            statuses = {name: response.status_code for name, response in logins.items()}
            assert statuses == dict.fromkeys(OUT, 403) | dict.fromkeys(IN, 200)
