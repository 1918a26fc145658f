"""After a rollback, Vault rejects a removed person's logins, and the tokens that ended with a user or an entity."""

import contextlib
from pathlib import Path
from typing import Any

import pytest
from support.processes.running import running_cluster
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

PASSWORD = {"password": "a-long-password"}
OUT = ("unchanged", "no-alias", "no-entity", "moved")
IN = ("restored", "colleague")
ENDED = ("deleted-user", "replaced-user", "deleted-entity", "removed-person")


def log_in_with_child(vault: Api, name: str) -> list[dict[str, Any]]:
    """Return the `auth` of a new user's login, and that of its child, which has another entity."""
    vault.write("sys/policies/acl/parent", policy='path "auth/token/create/*" { capabilities = ["update"] }')
    vault.write("auth/token/roles/job", allowed_entity_aliases="job")
    vault.write(f"auth/userpass/users/{name}", **PASSWORD, token_policies="parent")
    login = vault.write(f"auth/userpass/login/{name}", **PASSWORD)["auth"]
    child = vault.request("POST", "auth/token/create/job", {"entity_alias": "job"}, token=login["client_token"])
    return [login, child.json()["auth"]]


def test_vault_rejects_the_logins_of_removed_people_only(tmp_path: Path) -> None:
    with raft_vault() as vault:
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            vault.write("sys/auth/userpass", type="userpass")
            ids = {}
            for name in (*OUT, *IN):
                vault.write(f"auth/userpass/users/{name}", **PASSWORD)
                ids[name] = vault.write(f"auth/userpass/login/{name}", **PASSWORD)["auth"]["entity_id"]
            tokens = {name: log_in_with_child(vault, name) for name in (*ENDED, "stays")}
            cut_over(vault, running, tmp_path / "vault.snap")

            def alias_path(name: str) -> str:
                return f"identity/entity-alias/id/{cluster.read(f'identity/entity/id/{ids[name]}')['aliases'][0]['id']}"

            for name in (*OUT, "restored"):
                cluster.write("sys/person-removal/start", person=name)
            cluster.write("sys/person-removal/restore", person="restored")
            cluster.call("DELETE", alias_path("no-alias"))
            cluster.call("DELETE", f"identity/entity/id/{ids['no-entity']}")
            cluster.write(alias_path("moved"), canonical_id=cluster.write("identity/entity/name/other")["data"]["id"])
            cluster.call("DELETE", "auth/userpass/users/deleted-user")
            cluster.call("DELETE", "auth/userpass/users/replaced-user")
            cluster.write("auth/userpass/users/replaced-user", **PASSWORD)
            cluster.call("DELETE", f"identity/entity/id/{tokens['deleted-entity'][0]['entity_id']}")
            cluster.write("sys/person-removal/start", person="removed-person")
            saved = SavedCluster.of(running, tmp_path / "final.hfsnap")
        vault.start(vault_command())
        for _ in range(2):  # a repetition must not undo it
            saved.run(vault)
            logins = {name: vault.request("POST", f"auth/userpass/login/{name}", PASSWORD, token="") for name in ids}
            statuses = {name: response.status_code for name, response in logins.items()}
            assert statuses == dict.fromkeys(OUT, 403) | dict.fromkeys(IN, 200)
            accessors = set(vault.list("auth/token/accessors"))
            left = {name: sum(one["accessor"] in accessors for one in both) for name, both in tokens.items()}
            assert left == dict.fromkeys(ENDED, 0) | {"stays": 2}
