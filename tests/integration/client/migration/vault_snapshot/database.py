"""The database engine and its leases, with a real PostgreSQL."""

from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
import pytest
from support.processes.running import eventually
from support.servers.postgres import CREATION, Postgres, postgres
from support.vault.imported_engines import create_token, differences, lease_exists, raw_prefix, read_raw, write_raw
from support.vault.vault_snapshots import Api, RaftVault

MOUNT = "sql"
_DISTANT_MONTH = (datetime.now(UTC).month + 5) % 12 + 1  # no rotation falls due during the tests
STATIC_ROLES: dict[str, dict[str, Any]] = {
    "daily": {"rotation_period": "24h"},
    "yearly": {"rotation_schedule": f"0 3 1 {_DISTANT_MONTH} *", "rotation_window": "2h"},
    "edited": {"rotation_period": "24h"},
    "interrupted": {"rotation_period": "24h"},
}
FAILING = ["SELECT 1/0"]


def can_log_in(server: Postgres, credentials: Any) -> bool:
    try:
        return bool(server.sql("SELECT 1", user=credentials["username"], password=credentials["password"]))
    except psycopg.OperationalError:
        return False


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    server = stack.enter_context(postgres())
    vault.write(f"sys/mounts/{MOUNT}", type="database")
    for name, settings in {
        "main": {"max_open_connections": 3, "username_template": "v-{{.RoleName}}-{{random 12}}"},
        "interrupted": {"root_rotation_statements": FAILING},
        "unique-by-time": {"username_template": "v-{{unix_time}}", "disable_escaping": True, "ttl": "1h"},
    }.items():
        server.sql(f"""CREATE ROLE "{name}-admin" SUPERUSER LOGIN PASSWORD 'first'""")
        login = {"username": f"{name}-admin", "password": "first"}
        vault.write(f"{MOUNT}/config/{name}", **{**server.config, **login, **settings})
    vault.write(f"{MOUNT}/rotate-root/main")
    vault.write(f"{MOUNT}/rotate-root/unique-by-time")
    vault.write(
        f"{MOUNT}/config/mssql", plugin_name="mssql-database-plugin", connection_url="sqlserver://127.0.0.1:1",
        verify_connection=False,
    )  # fmt: skip
    role = {"db_name": "main", "creation_statements": [CREATION], "default_ttl": "1h", "max_ttl": "3h"}
    vault.write(f"{MOUNT}/roles/reader", **role)
    vault.write(f"{MOUNT}/roles/deleted", **role, revocation_statements=['ALTER ROLE "{{name}}" RENAME TO revoked'])
    vault.write(f"{MOUNT}/roles/keys", **role, credential_type="rsa_private_key")
    for name, schedule in STATIC_ROLES.items():
        server.sql(f"CREATE ROLE {name} LOGIN")
        vault.write(f"{MOUNT}/static-roles/{name}", db_name="main", username=name, **schedule)
    vault.write(f"{MOUNT}/static-roles/edited", db_name="main", username="edited", rotation_period="48h")
    held: dict[str, Any] = {"server": server, "pending": _interrupt_rotations(vault, server)}
    held["token"], held["parent"] = create_token(vault, MOUNT), create_token(vault, MOUNT)
    batch = vault.call("POST", "auth/token/create", {"type": "batch", "ttl": "2h"}, token=held["parent"])
    owners = {"of_token": held["token"], "of_batch": batch["auth"]["client_token"]}
    owners["of_withheld"] = _create_withheld_token(vault)
    for name in ("renewed", "revoked", "expired", *owners):
        held[name] = vault.call("GET", f"{MOUNT}/creds/reader", token=owners.get(name))
    held["of_deleted_role"] = vault.call("GET", f"{MOUNT}/creds/deleted")
    vault.call("DELETE", f"{MOUNT}/roles/deleted")
    vault.write("sys/leases/renew", lease_id=held["renewed"]["lease_id"], increment="90m")
    path = f"sys/raw/sys/expire/id/{held['expired']['lease_id']}"  # Vault's timer does not notice the change
    write_raw(vault, path, {**read_raw(vault, path), "expire_time": datetime.now(UTC).isoformat()})
    held["users"] = server.users()
    return held


def _create_withheld_token(vault: RaftVault) -> str:
    """Return a token whose parent is withheld, because the parent's role has a setting that Holdfast does not know."""
    vault.write("auth/token/roles/sql-future", allowed_policies=MOUNT)
    parent = vault.write("auth/token/create/sql-future")["auth"]["client_token"]
    child = vault.call("POST", "auth/token/create", {}, token=parent)["auth"]["client_token"]
    path = "sys/raw/sys/token/roles/sql-future"
    write_raw(vault, path, {**read_raw(vault, path), "require_approval": True})
    return str(child)


def _interrupt_rotations(vault: RaftVault, server: Postgres) -> dict[str, str]:
    """Leave Vault as if it had crashed after changing two passwords in PostgreSQL. Return the new passwords.

    Vault writes the log entries for rotations that fail. They are stored again so that it does not retry them.
    """
    storage, failing = raw_prefix(vault, MOUNT), f"{MOUNT}/static-roles/failing"
    server.sql("CREATE ROLE failing")
    vault.write(failing, db_name="main", username="failing", rotation_period="24h")
    vault.write(failing, db_name="main", username="failing", rotation_statements=FAILING)
    for path in ("rotate-role/failing", "rotate-root/interrupted"):
        assert not vault.request("POST", f"{MOUNT}/{path}").ok
    entries = {name: read_raw(vault, f"{storage}/wal/{name}") for name in vault.list(f"{storage}/wal/")}
    vault.call("DELETE", failing)
    vault.write(f"{MOUNT}/config/interrupted", root_rotation_statements=[])
    rotated = read_raw(vault, f"{storage}/static-role/interrupted")["static_account"]["last_vault_rotation"]
    passwords = {}
    for name, entry in entries.items():
        if "role_name" in (data := entry["data"]):
            data |= {"role_name": "interrupted", "username": "interrupted", "last_vault_rotation": rotated}
        passwords[data.get("username") or data["UserName"]] = data.get("new_password") or data["NewPassword"]
        write_raw(vault, f"{storage}/wal/{name}", {**entry, "created_at": entry["created_at"] + 86_400})
    for username, password in passwords.items():
        server.sql(f"""ALTER ROLE "{username}" PASSWORD '{password}'""")
    assert len(passwords) == 2
    return passwords


def look_up(api: Api, lease: Any) -> Any:
    return api.write("sys/leases/lookup", lease_id=lease["lease_id"])["data"]


class TestDatabase:
    @pytest.mark.parametrize("path", ["config/main", "roles/reader", "static-roles/daily", "static-roles/yearly"])
    def test_connections_and_roles_match_vault(self, vault: Api, cluster: Api, path: str) -> None:
        assert not differences(vault, cluster, f"{MOUNT}/{path}")

    @pytest.mark.parametrize("name", ["daily", "yearly", "edited"])
    def test_a_static_role_has_the_same_password_and_next_rotation(self, vault: Api, cluster: Api, name: str) -> None:
        before, actual, after = (api.read(f"{MOUNT}/static-creds/{name}") for api in (vault, cluster, vault))
        assert actual["password"] == before["password"]
        assert after["ttl"] - 2 <= actual["ttl"] <= before["ttl"] + 2

    @pytest.mark.parametrize("name", ["renewed", "revoked", "of_batch"])
    def test_lease_times_match_vault(self, vault: Api, cluster: Api, held: Any, name: str) -> None:
        expected, actual = look_up(vault, held[name]), look_up(cluster, held[name])
        for field in ("issue_time", "expire_time", "last_renewal"):
            assert (expected[field] is None) == (actual[field] is None)
            if expected[field]:
                difference = datetime.fromisoformat(expected[field]) - datetime.fromisoformat(actual[field])
                assert abs(difference) < timedelta(seconds=1)

    def test_the_database_is_untouched_before_activation(self, cluster: Api, held: Any) -> None:
        assert not cluster.request("PUT", "sys/leases/revoke", {"lease_id": held["expired"]["lease_id"]}).ok
        assert held["server"].users() == held["users"]

    def test_unimportable_objects_are_reported(self, imported: Any, held: Any) -> None:
        assert sorted((finding["name"], finding["severity"]) for finding in imported.findings(f"{MOUNT}/")) == [
            (held["of_withheld"]["lease_id"], "note"),
            (f"{MOUNT}/mssql", "left_out"),
        ]


@pytest.mark.usefixtures("activated")
class TestActivatedDatabase:
    def test_the_rotated_root_password_creates_users(self, cluster: Api, held: Any) -> None:
        assert can_log_in(held["server"], cluster.read(f"{MOUNT}/creds/reader"))

    def test_a_connection_keeps_its_template_and_unused_details(self, cluster: Api) -> None:
        cluster.write(f"{MOUNT}/reset/unique-by-time")
        details = cluster.read(f"{MOUNT}/config/unique-by-time")["connection_details"]
        assert (
            details.items() >= {"username_template": "v-{{unix_time}}", "disable_escaping": True, "ttl": "1h"}.items()
        )

    def test_a_role_keeps_its_credential_type(self, cluster: Api) -> None:
        role = cluster.read(f"{MOUNT}/roles/keys")
        assert role["credential_type"] == "rsa_private_key"
        assert role["credential_config"] == {"format": "pkcs8", "key_bits": 2048}

    def test_a_renewal_extends_the_user_up_to_the_maximum_ttl(self, cluster: Api, held: Any) -> None:
        lease = held["renewed"]
        granted = cluster.write("sys/leases/renew", lease_id=lease["lease_id"], increment="9h")["lease_duration"]
        assert 2 * 3600 < granted < 3 * 3600
        query = f"SELECT rolvaliduntil > now() + '2h' FROM pg_roles WHERE rolname = '{lease['data']['username']}'"
        assert held["server"].sql(query) == [(True,)]

    @pytest.mark.parametrize("name", ["of_batch", "of_withheld"])
    def test_a_lease_without_its_token_is_valid_but_not_extended(self, cluster: Api, held: Any, name: str) -> None:
        before = look_up(cluster, held[name])["ttl"]
        granted = cluster.write("sys/leases/renew", lease_id=held[name]["lease_id"], increment="2h")["lease_duration"]
        assert 0 < granted <= before + 1
        assert can_log_in(held["server"], held[name]["data"])

    def test_a_revocation_drops_the_user(self, cluster: Api, held: Any) -> None:
        assert can_log_in(held["server"], held["revoked"]["data"])
        cluster.write("sys/leases/revoke", lease_id=held["revoked"]["lease_id"])
        assert held["revoked"]["data"]["username"] not in held["server"].users()

    def test_a_lease_keeps_the_revocation_statements_of_its_deleted_role(self, cluster: Api, held: Any) -> None:
        cluster.write("sys/leases/revoke", lease_id=held["of_deleted_role"]["lease_id"])
        assert held["server"].sql("SELECT 1 FROM pg_roles WHERE rolname = 'revoked'")

    @pytest.mark.parametrize(("name", "token"), [("of_token", "token"), ("of_batch", "parent")])
    def test_a_lease_is_revoked_with_its_token(self, cluster: Api, held: Any, name: str, token: str) -> None:
        assert can_log_in(held["server"], held[name]["data"])
        cluster.call("POST", "auth/token/revoke-self", token=held[token])
        eventually(lambda: not lease_exists(cluster, held[name]["lease_id"]), "the lease is revoked")
        assert held[name]["data"]["username"] not in held["server"].users()

    def test_an_expired_lease_is_revoked(self, held: Any) -> None:
        eventually(lambda: held["expired"]["data"]["username"] not in held["server"].users(), "the user is dropped")

    def test_interrupted_rotations_are_completed(self, cluster: Api, held: Any) -> None:
        cluster.write(f"{MOUNT}/reset/interrupted")
        path, pending = f"{MOUNT}/static-creds/interrupted", held["pending"]["interrupted"]
        eventually(lambda: cluster.read(path)["password"] == pending, "the pending password is served", every_s=0.5)
        assert can_log_in(held["server"], cluster.read(path))

    def test_a_static_role_is_rotated_only_on_request(self, vault: Api, cluster: Api, held: Any) -> None:
        path = f"{MOUNT}/static-creds/daily"
        assert can_log_in(held["server"], vault.read(path))
        cluster.write(f"{MOUNT}/rotate-role/daily")
        assert [can_log_in(held["server"], api.read(path)) for api in (vault, cluster)] == [False, True]
