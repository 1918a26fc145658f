"""The LDAP secrets engine and its leases, with a real OpenLDAP."""

import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import ldap3
import pytest
from support.processes.running import eventually
from support.servers.slapd import BASE, MANAGER, PASSWORDS, slapd
from support.vault.imported_engines import create_token, differences, lease_exists
from support.vault.vault_snapshots import Api, RaftVault

MOUNT = "directory"
PEOPLE = f"ou=people,{BASE}"
CREATION = f"""dn: uid={{{{.Username}}}},{PEOPLE}
objectClass: inetOrgPerson
uid: {{{{.Username}}}}
cn: {{{{.Username}}}}
sn: dynamic
userPassword: {{{{.Password}}}}
"""
DELETION = f"dn: uid={{{{.Username}}}},{PEOPLE}\nchangetype: delete\n"


def can_bind(url: str, credentials: Any) -> bool:
    name = credentials.get("username") or credentials["service_account_name"]
    connection = ldap3.Connection(url, f"uid={name},{PEOPLE}", credentials["password"])
    try:
        return bool(connection.bind())
    finally:
        connection.unbind()


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    url = stack.enter_context(slapd(Path(stack.enter_context(tempfile.TemporaryDirectory())))).plain
    with ldap3.Connection(url, MANAGER, PASSWORDS["manager"]) as connection:
        for name in ("shared1", "shared2"):
            assert connection.add(f"uid={name},{PEOPLE}", "inetOrgPerson", {"cn": name, "sn": name})
    vault.write(f"sys/mounts/{MOUNT}", type="ldap")
    vault.write(
        f"{MOUNT}/config", url=url, binddn=MANAGER, bindpass=PASSWORDS["manager"], userdn=PEOPLE, userattr="uid",
        request_timeout=7,
    )  # fmt: skip
    vault.write(f"{MOUNT}/rotate-root")
    vault.write(
        f"{MOUNT}/role/team/dev", creation_ldif=CREATION, deletion_ldif=DELETION, default_ttl="1h", max_ttl="3h"
    )
    vault.write(f"{MOUNT}/static-role/team/ada", username="ada", dn=f"uid=ada,{PEOPLE}", rotation_period="24h")
    vault.write(f"{MOUNT}/rotate-role/team/ada")
    vault.write(f"{MOUNT}/static-role/bob", username="bob", rotation_period="24h", skip_import_rotation=True)
    held: dict[str, Any] = {"url": url, "token": create_token(vault, MOUNT), "other": create_token(vault, MOUNT)}
    held["dynamic"] = vault.call("GET", f"{MOUNT}/creds/team/dev")
    for name, account in (("returned", "shared1"), ("revoked", "shared2")):
        library = f"{MOUNT}/library/{'team/' * (name == 'revoked')}{name}"
        vault.write(library, service_account_names=account, ttl="1h", max_ttl="3h")
        held[f"stale_{name}"] = vault.call("POST", f"{library}/check-out", token=held["other"])
        vault.call("POST", f"{library}/check-in", token=held["other"])
        held[name] = vault.call("POST", f"{library}/check-out", token=held["token"])
    return held


class TestLdapEngine:
    @pytest.mark.parametrize("path", ["role/team/dev", "static-cred/team/ada", "library/returned"])
    def test_roles_and_libraries_match_vault(self, vault: Api, cluster: Api, path: str) -> None:
        assert not differences(vault, cluster, f"{MOUNT}/{path}", *(("ttl",) if "cred" in path else ()))

    def test_config_matches_vault(self, vault: Api, cluster: Api, imported: Any) -> None:
        assert differences(vault, cluster, f"{MOUNT}/config").keys().isdisjoint(cluster.read(f"{MOUNT}/config"))
        assert not imported.findings(f"{MOUNT}/")

    def test_no_password_was_changed(self, cluster: Api, held: Any) -> None:
        assert can_bind(held["url"], cluster.read(f"{MOUNT}/static-cred/team/ada"))
        assert can_bind(held["url"], {"username": "bob", "password": PASSWORDS["bob"]})
        assert can_bind(held["url"], held["returned"]["data"])
        assert not cluster.read(f"{MOUNT}/library/returned/status")["shared1"]["available"]


@pytest.mark.usefixtures("activated")
class TestActivatedLdapEngine:
    def test_the_rotated_root_password_creates_accounts(self, cluster: Api, held: Any) -> None:
        assert can_bind(held["url"], cluster.read(f"{MOUNT}/creds/team/dev"))

    def test_a_dynamic_account_is_renewed_and_deleted(self, cluster: Api, held: Any) -> None:
        lease = held["dynamic"]
        assert cluster.write("sys/leases/renew", lease_id=lease["lease_id"], increment="2h")["lease_duration"] == 7200
        assert can_bind(held["url"], lease["data"])
        cluster.write("sys/leases/revoke", lease_id=lease["lease_id"])
        assert not can_bind(held["url"], lease["data"])

    def test_only_the_borrower_checks_an_account_in(self, cluster: Api, held: Any) -> None:
        path, body = f"{MOUNT}/library/returned/check-in", {"service_account_names": ["shared1"]}
        assert cluster.request("POST", path, body, token=held["other"]).status_code == 403
        assert cluster.call("POST", path, body, token=held["token"])["data"]["check_ins"] == ["shared1"]
        assert not can_bind(held["url"], held["returned"]["data"])

    def test_a_check_out_ends_with_its_own_lease_and_token_only(self, cluster: Api, held: Any) -> None:
        lease = held["revoked"]
        cluster.write("sys/leases/revoke", lease_id=held["stale_revoked"]["lease_id"])
        assert cluster.write("sys/leases/renew", lease_id=lease["lease_id"])["lease_duration"] == 3600
        assert can_bind(held["url"], lease["data"])
        cluster.write("auth/token/revoke", token=held["token"])
        eventually(lambda: not lease_exists(cluster, lease["lease_id"]), "the lease is revoked")
        assert not can_bind(held["url"], lease["data"])
        assert cluster.read(f"{MOUNT}/library/team/revoked/status")["shared2"]["available"]
