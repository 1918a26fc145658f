"""`holdfast person` on real nodes. PostgreSQL judges whether a removed person still has access."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, own_cluster, running_cluster
from support.servers.oidc_provider import CLIENT_SECRET, COMMAND_URI, followed, oidc_provider
from support.servers.postgres import Postgres, postgres

from holdfast.client import Client

pytestmark = pytest.mark.slow

running = own_cluster(1)

STAFF = 'path "database/creds/*" { capabilities = ["read"] }\npath "secret/data/*" { capabilities = ["read"] }'
PASSWORD = "a-long-password"


@contextlib.contextmanager
def database(root: Client) -> Iterator[Postgres]:
    with postgres() as server:
        root.logical.write("sys/policies/acl/staff", {"policy": STAFF})
        root.logical.write("sys/mounts/database", {"type": "database"})
        root.logical.write("database/config/shop", server.config)
        statement = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"""
        root.logical.write("database/roles/shop", {"db_name": "shop", "creation_statements": statement})
        yield server


def create_database_user(running: Running, token: str) -> tuple[str, str]:
    with running.client(token=token) as client:
        user = client.logical.read("database/creds/shop").data
        return user["username"], user["password"]


def log_in_with_password(root: Client, name: str, namespace: str = "", mount: str = "userpass") -> dict[str, Any]:
    if f"{mount}/" not in root.logical.read(f"{namespace}sys/auth").data:
        root.logical.write(f"{namespace}sys/auth/{mount}", {"type": "userpass"})
    root.logical.write(f"{namespace}auth/{mount}/users/{name}", {"password": PASSWORD, "token_policies": "staff"})
    return dict(root.logical.write(f"{namespace}auth/{mount}/login/{name}", {"password": PASSWORD}).auth)


def log_in_with_provider(root: Client, name: str) -> str:
    url = root.logical.write("auth/oidc/oidc/auth_url", {"role": "staff", "redirect_uri": COMMAND_URI}).data["auth_url"]
    callback = followed(url, name)
    parameters = {key: callback[key] for key in ("state", "code")}
    return str(root.logical.read("auth/oidc/oidc/callback", parameters).auth["client_token"])


def test_single_sign_on_user_loses_their_open_postgresql_session(running: Running) -> None:
    with running.client() as root, database(root) as server, oidc_provider() as provider:
        root.logical.write("sys/auth/oidc", {"type": "oidc"})
        config = {"oidc_discovery_url": provider, "oidc_client_id": "holdfast", "oidc_client_secret": CLIENT_SECRET}
        root.logical.write("auth/oidc/config", config)
        role = {"user_claim": "sub", "allowed_redirect_uris": [COMMAND_URI], "token_policies": ["staff"]}
        root.logical.write("auth/oidc/role/staff", {"role_type": "oidc", **role})
        ann, bob = (create_database_user(running, log_in_with_provider(root, name)) for name in ("ann", "bob"))
        second_entity = log_in_with_password(root, "ann@example.com")["entity_id"]
        with server.connect(*ann) as session, server.connect(*bob) as other_session:
            holdfast = Holdfast(running)
            assert "revokes 1 token with their children and 1 lease" in holdfast("person remove -dry-run ann")
            session.execute("SELECT 1")
            output = holdfast("person remove ann", code=2)
            with pytest.raises(psycopg.OperationalError):
                session.execute("SELECT 1")
            other_session.execute("SELECT 1")
        assert server.users() == {bob[0]}
        assert "Static secrets that they read: UNKNOWN" in output
        assert second_entity in output
        assert holdfast(f"person remove -keep={second_entity} ann").startswith("Removed ann (")
        assert holdfast("person status ann").startswith("Removed ann (")
        root.logical.delete("sys/mounts/database")


def test_command_lists_several_matches_and_removes_one_in_its_namespace(running: Running) -> None:
    holdfast = Holdfast(running)
    with running.client() as root:
        root.logical.write("sys/namespaces/team")
        outer, inner = log_in_with_password(root, "kim"), log_in_with_password(root, "kim", "team/")

        def is_removed(login: dict[str, Any], namespace: str = "") -> bool:
            return bool(root.logical.read(f"{namespace}identity/entity/id/{login['entity_id']}").data["removed"])

        ambiguous = holdfast.run("person remove kim")
        assert ambiguous.code == 2
        assert all(login["entity_id"] in ambiguous.out for login in (outer, inner))
        for name in ("", " ", "nobody"):
            assert holdfast.run("person remove", name).code
        assert not is_removed(outer)
        assert not is_removed(inner, "team/")

        result = holdfast.run(f"person remove -format=json {inner['entity_id']}")
        assert (result.code, result.json["revoked"]["tokens"]) == (2, 1)
        assert [one["id"] for one in result.json["remaining"]] == [outer["entity_id"]]
        assert (is_removed(outer), is_removed(inner, "team/")) == (False, True)
        holdfast(f"person remove -keep={outer['entity_id']} {inner['entity_id']}")
        root.logical.write(f"team/identity/entity/id/{inner['entity_id']}", {"disabled": False})
        assert holdfast("person status kim").startswith("Removed kim (")
        assert holdfast("person restore kim").startswith("Restored kim (")
        assert "was restored" in holdfast("person status -namespace=team kim", code=2)


@pytest.mark.exhaustive
def test_removal_outlasts_a_database_outage_and_the_loss_of_the_leader(tmp_path: Path) -> None:
    with running_cluster(3) as running, running.client() as root, database(root) as server:
        holdfast = Holdfast(running)
        holdfast(f"audit enable file file_path={tmp_path}/{{node_id}}.log")
        root.kv.put("shop/db", {"password": "first"})
        token = log_in_with_password(root, "ann")["client_token"]
        create_database_user(running, token)
        holdfast("kv get secret/shop/db", HOLDFAST_TOKEN=token)
        server.stop()
        output = holdfast("person remove -wait=0 ann", code=2)
        assert "the removal is not complete" in output
        assert "secret/data/shop/db" in output

        def read_status() -> dict[str, Any]:
            return dict(holdfast.run("person status -format=json ann").json)

        eventually(lambda: any(lease["error"] for lease in read_status()["pending_leases"]), "the failure is reported")
        running.cluster.wait_serving().kill()
        server.start()
        assert holdfast("person remove ann").startswith("Removed ann (")
        assert not server.users()
