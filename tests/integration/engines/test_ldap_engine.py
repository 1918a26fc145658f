"""The LDAP engine with a real directory server."""

import dataclasses
import secrets
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest import mock

import ldap3
import pytest
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.node.leases import count_lease_records
from support.node.obligations import listed_objects, work_for
from support.processes.interrupted import check_no_orphaned_credentials
from support.samples.ldap import CREATION, DELETION
from support.servers.slapd import BASE, MANAGER, PASSWORDS, Slapd, slapd

from holdfast.client.local import free_ports
from holdfast.engines.ldap import LdapEngine, client, revocation
from holdfast.engines.ldap.records import Config
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unavailable

PEOPLE = f"ou=people,{BASE}"
JOINING = f"""
dn: cn=dev,ou=groups,{BASE}
changetype: modify
add: member
member: uid={{{{.Username}}}},{PEOPLE}
-
"""
ROLE = {
    "creation_ldif": CREATION + JOINING, "deletion_ldif": JOINING.replace("add:", "delete:") + "\n" + DELETION,
    "default_ttl": "1h", "max_ttl": "2h",
}  # fmt: skip


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Slapd]:
    with slapd(tmp_path_factory.mktemp("slapd")) as server:
        yield server


def config(directory: Slapd, **more: Any) -> dict[str, Any]:
    return {
        "url": directory.secure, "certificate": directory.certificate, "binddn": MANAGER,
        "bindpass": PASSWORDS["manager"], "userdn": PEOPLE, "userattr": "uid", **more,
    }  # fmt: skip


async def started(directory: Slapd, **roles: Any) -> CoreNode:
    written = {"config": config(directory), **{f"role/{name}": role for name, role in roles.items()}}
    return await mounted_node(LdapEngine(), written)


def logs_in(directory: Slapd, dn: str, password: str) -> bool:
    with_it = ldap3.Connection(directory.plain, dn, password)
    try:
        return bool(with_it.bind())
    finally:
        with_it.unbind()


def people(directory: Slapd) -> set[str]:
    """Return the user entries and the group's members."""
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        manager.search(BASE, "(objectClass=inetOrgPerson)")
        found = {str(entry.entry_dn) for entry in manager.entries}
        manager.search(f"cn=dev,ou=groups,{BASE}", "(objectClass=*)", attributes=["member"])
        return found | {f"member {value}" for value in manager.entries[0].member.values}


async def test_dynamic_account_expires_with_lease(directory: Slapd) -> None:
    rig, before = await started(directory, web=ROLE), people(directory)
    given = await rig.respond("read", "ldap/creds/web")
    [dn] = given.data["distinguished_names"]
    assert dn == f"uid={given.data['username']},{PEOPLE}"
    assert logs_in(directory, dn, given.data["password"])
    assert people(directory) == before | {dn, f"member {dn}"}
    assert given.lease_duration_s == 3600
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert people(directory) == before
    assert await count_lease_records(rig) == 0


async def test_partially_created_account_is_deleted(directory: Slapd) -> None:
    broken = {**ROLE, "creation_ldif": CREATION + JOINING.replace("add: member", "add: nonsuch").replace("\nmember:", "\nnonsuch:")}  # noqa: E501  # fmt: skip
    rig, before = await started(directory, web=broken, back={**broken, "rollback_ldif": DELETION}), people(directory)
    with pytest.raises(FailedPrecondition, match="undefinedAttributeType") as refused:
        await rig.ask("read", "ldap/creds/back")
    assert "v_root" not in repr(refused.value)
    assert people(directory) == before, "it was rolled back at once"
    with pytest.raises(FailedPrecondition):
        await rig.ask("read", "ldap/creds/web")
    assert people(directory) != before
    await rig.jobs.expire_leases()
    assert people(directory) == before


async def test_ldif_values_cannot_inject_attributes(directory: Slapd) -> None:
    """A password policy may allow any character, and a display name is user input."""
    rig = await started(directory, web=ROLE)
    rule = 'length = 24\nrule "charset" { charset = "ab :<\\\\,=+#\\"\'" min-chars = 24 }'
    await rig.ask("update", "sys/policies/password/odd", {"policy": rule})
    await rig.ask("update", "ldap/config", config(directory, password_policy="odd"))
    given = await rig.respond("read", "ldap/creds/web")
    assert logs_in(directory, given.data["distinguished_names"][0], given.data["password"])
    await rig.ask("update", "sys/leases/revoke-prefix/ldap")
    await rig.jobs.expire_leases()


async def test_static_role_returns_current_password(directory: Slapd) -> None:
    rig, dn = await started(directory), f"uid=ada,{PEOPLE}"
    await rig.ask("update", "ldap/static-role/team/ada", {"username": "ada", "rotation_period": "1h"})
    first = await rig.ask("read", "ldap/static-cred/team/ada")
    assert logs_in(directory, dn, first["password"])
    rig.jobs.advance(3610)
    await rig.jobs.run_periodic()
    second = await rig.ask("read", "ldap/static-cred/team/ada")
    assert second["last_password"] == first["password"] != second["password"]
    assert logs_in(directory, dn, second["password"])
    assert not logs_in(directory, dn, first["password"])
    with pytest.raises(FailedPrecondition, match="exactly one account"):
        await rig.ask("update", "ldap/static-role/none", {"username": "*", "rotation_period": "1h"})
    await rig.ask("delete", "ldap/static-role/team/ada")


async def test_library_checkout_is_exclusive(directory: Slapd) -> None:
    rig, dn = await started(directory), f"uid=bob,{PEOPLE}"
    await rig.ask("update", "ldap/library/team", {"service_account_names": "bob", "ttl": "1h", "max_ttl": "2h"})
    mine = await rig.respond("update", "ldap/library/team/check-out")
    assert logs_in(directory, dn, mine.data["password"])
    with pytest.raises(InvalidArgument, match="No service accounts available"):
        await rig.ask("update", "ldap/library/team/check-out")
    await rig.ask("update", "sys/policies/acl/all", {"policy": 'path "ldap/*" { capabilities = ["update"] }'})
    other = await rig.respond("update", "auth/token/create", {"policies": ["all"]})
    token = other.auth["client_token"]
    with pytest.raises(PermissionDenied):
        await rig.ask("update", "ldap/library/team/check-in", {"service_account_names": "bob"}, token=token)
    assert await rig.ask("update", "ldap/library/team/check-in") == {"check_ins": ["bob"]}
    assert not logs_in(directory, dn, mine.data["password"])
    theirs = await rig.respond("update", "ldap/library/team/check-out", token=token)
    await rig.ask("update", "sys/leases/revoke", {"lease_id": mine.lease_id})
    await rig.jobs.expire_leases()
    assert logs_in(directory, dn, theirs.data["password"]), "the lease of a loan that ended takes nobody's account"
    await rig.ask("update", "sys/leases/revoke", {"lease_id": theirs.lease_id})
    await rig.jobs.expire_leases()
    assert not logs_in(directory, dn, theirs.data["password"])
    assert await rig.ask("read", "ldap/library/team/status") == {"bob": {"available": True}}


async def test_engine_works_after_root_rotation(directory: Slapd) -> None:
    dn = f"uid=engine,{PEOPLE}"
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        manager.add(dn, "inetOrgPerson", {"cn": "engine", "sn": "engine", "userPassword": "first"})
    rig = await started(directory)
    await rig.ask("update", "ldap/config", config(directory, binddn=dn, bindpass="first"))
    await rig.ask("update", "ldap/rotate-root")
    assert not logs_in(directory, dn, "first")
    await rig.ask("update", "ldap/rotate-root")  # requires a successful bind
    with pytest.raises(FailedPrecondition, match="insufficientAccessRights"):
        await rig.ask(
            "update", "ldap/static-role/ada", {"username": "ada", "dn": f"uid=ada,{PEOPLE}", "rotation_period": 60}
        )


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"bindpass": "wrong-s3cr3t"}, "rejected binddn"),
        ({"url": "ldaps://127.0.0.1:1"}, "cannot be reached"),
        ({"certificate": ""}, "cannot be reached"),
    ],
)
async def test_invalid_config_is_reported_and_leaves_no_lease(
    directory: Slapd, change: dict[str, str], message: str
) -> None:
    rig = await started(directory, web=ROLE)
    await rig.ask("update", "ldap/config", config(directory, **change))
    with pytest.raises((FailedPrecondition, Unavailable), match=message) as refused:
        await rig.ask("read", "ldap/creds/web")
    assert "s3cr3t" not in repr(refused.value)
    assert await count_lease_records(rig) == 0


async def test_interrupted_creation_leaves_no_account(directory: Slapd, monkeypatch: pytest.MonkeyPatch) -> None:
    written = {"config": config(directory), "role/web": ROLE}
    ask = ("read", "creds/web", {})
    assert await check_no_orphaned_credentials(monkeypatch, LdapEngine, written, ask, lambda: people(directory)) >= 3


def add_account(directory: Slapd, name: str, password: str = "earlier") -> str:
    dn = f"uid={name},{PEOPLE}"
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.add(dn, "inetOrgPerson", {"cn": name, "sn": name, "userPassword": password})
    return dn


async def revoke(rig: CoreNode, lease_id: str) -> None:
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})


async def renew(rig: CoreNode, lease_id: str) -> int:
    return (await rig.respond("update", "sys/leases/renew", {"lease_id": lease_id, "increment": "2h"})).lease_duration_s


@pytest.mark.parametrize("namespace", ["", "team/"])
async def test_the_end_of_a_check_out_uses_the_password_policy_while_it_exists(
    directory: Slapd, namespace: str
) -> None:
    rig, name = await started(directory), f"policy{len(namespace)}"
    dn = add_account(directory, name)
    if namespace:
        await rig.ask("update", "sys/namespaces/team")
        await rig.ask("update", "team/sys/mounts/ldap", {"type": "ldap"})
    policy = f"{namespace}sys/policies/password/p"
    await rig.ask("update", policy, {"policy": 'length = 8\nrule "charset" { charset = "a" }'})
    await rig.ask("update", f"{namespace}ldap/config", config(directory, password_policy="p"))
    await rig.ask("update", f"{namespace}ldap/library/team", {"service_account_names": name})

    async def check_out_and_revoke(change: tuple[Any, ...]) -> str:
        loan = await rig.respond("update", f"{namespace}ldap/library/team/check-out")
        await rig.ask(*change)
        await rig.ask("update", f"{namespace}sys/leases/revoke", {"lease_id": loan.lease_id, "sync": True})
        return str(loan.data["password"])

    await check_out_and_revoke(("update", policy, {"policy": 'length = 8\nrule "charset" { charset = "!" }'}))
    assert logs_in(directory, dn, "!" * 8)
    assert not logs_in(directory, dn, await check_out_and_revoke(("delete", policy)))


async def test_a_rejected_deletion_step_is_reported_and_does_not_stop_the_others(directory: Slapd) -> None:
    rejected = f"dn: {PEOPLE}\nchangetype: delete\n\n"  # the entry has children
    rig = await started(directory, web={"creation_ldif": CREATION, "deletion_ldif": rejected + DELETION})
    lease = await rig.respond("read", "ldap/creds/web")
    with pytest.raises(FailedPrecondition):
        await revoke(rig, lease.lease_id)
    assert not logs_in(directory, lease.data["distinguished_names"][0], lease.data["password"])


async def test_a_missing_value_does_not_skip_the_rest_of_a_modification(directory: Slapd) -> None:
    lock = DELETION.replace("delete", "modify") + "delete: description\n-\ndelete: userPassword\n-\n"
    rig = await started(directory, web={"creation_ldif": CREATION, "deletion_ldif": lock})
    lease = await rig.respond("read", "ldap/creds/web")
    await revoke(rig, lease.lease_id)
    assert not logs_in(directory, lease.data["distinguished_names"][0], lease.data["password"])


async def test_a_library_changes_the_passwords_of_added_accounts_only(directory: Slapd) -> None:
    rig, first, second = await started(directory), add_account(directory, "first"), add_account(directory, "second")
    with pytest.raises(FailedPrecondition, match="exactly one account"):
        await rig.ask("update", "ldap/library/team", {"service_account_names": "first,mistyped"})
    assert logs_in(directory, first, "earlier")
    await rig.ask("update", "ldap/library/team", {"service_account_names": "first"})
    assert not logs_in(directory, first, "earlier")
    loan = await rig.ask("update", "ldap/library/team/check-out")
    with pytest.raises(InvalidArgument, match="another role or library"):
        await rig.ask("update", "ldap/library/other", {"service_account_names": "first"})
    with pytest.raises(FailedPrecondition, match="checked out"):
        await rig.ask("update", "ldap/library/team", {"service_account_names": "second"})
    assert logs_in(directory, second, "earlier")
    await rig.ask("update", "ldap/library/team", {"service_account_names": "first,second"})
    assert logs_in(directory, first, loan["password"])
    assert not logs_in(directory, second, "earlier")


async def test_a_renewal_checks_the_role_again(directory: Slapd) -> None:
    rig = await started(directory, **{"team/web": ROLE})
    lease_id = (await rig.respond("read", "ldap/creds/team/web")).lease_id
    await rig.ask("update", "ldap/role/team/web", {"max_ttl": "10m"})
    assert 590 < await renew(rig, lease_id) <= 600
    rig.jobs.advance(120)
    await rig.ask("update", "ldap/role/team/web", {"max_ttl": "1m"})
    with pytest.raises(FailedPrecondition, match="older than the maximum TTL"):
        await renew(rig, lease_id)
    await rig.ask("delete", "ldap/role/team/web")
    with pytest.raises(FailedPrecondition, match="role has been deleted"):
        await renew(rig, lease_id)
    await revoke(rig, lease_id)


async def test_a_renewal_checks_the_library_and_the_check_out_again(directory: Slapd) -> None:
    rig, _ = await started(directory), add_account(directory, "renewed")
    await rig.ask("update", "ldap/library/team", {"service_account_names": "renewed"})
    lease_id = (await rig.respond("update", "ldap/library/team/check-out")).lease_id
    await rig.ask("update", "ldap/library/team", {"ttl": "5m", "max_ttl": "10m"})
    assert 590 < await renew(rig, lease_id) <= 600
    await rig.ask("update", "ldap/library/team/check-in")
    await rig.ask("update", "ldap/library/team/check-out")
    with pytest.raises(FailedPrecondition, match="checked in"):
        await renew(rig, lease_id)


async def test_bindpass_is_sent_as_typed(directory: Slapd) -> None:
    dn, rig = add_account(directory, "squared", "m\u00b2"), await started(directory)
    await rig.ask("update", "ldap/config", config(directory, binddn=dn, bindpass="m\u00b2"))
    await rig.ask("update", "ldap/rotate-root")


async def test_the_configured_ttls_apply_to_accounts_and_check_outs(directory: Slapd) -> None:
    rig, _ = await started(directory, web={**ROLE, "default_ttl": 0}), add_account(directory, "limited")
    await rig.ask("update", "ldap/config", {"ttl": "5m", "max_ttl": "10m"})
    await rig.ask("update", "ldap/library/team", {"service_account_names": "limited"})
    leases = await rig.respond("read", "ldap/creds/web"), await rig.respond("update", "ldap/library/team/check-out")
    assert [lease.lease_duration_s for lease in leases] == [300, 600]
    await rig.ask("update", "ldap/config", {"max_ttl": "4m"})
    assert all([230 < await renew(rig, lease.lease_id) <= 240 for lease in leases])


@pytest.mark.parametrize(("credential_type", "attribute"), [("password", "racfPassword"), ("phrase", "racfPassPhrase")])
def test_credential_type_selects_the_racf_attribute(credential_type: str, attribute: str) -> None:
    connection, settings = mock.Mock(), Config(url="", binddn="", schema="racf", credential_type=credential_type)
    client._replace_password(connection, settings, "racfid=a", "short")
    assert attribute in connection.modify.call_args.args[1]


async def revoke_all(rig: CoreNode) -> None:
    await rig.ask("update", "sys/leases/revoke-prefix/ldap", {"sync": True})


def delete_entry(directory: Slapd, dn: str) -> None:
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.delete(dn)


@pytest.mark.parametrize("knows_entries", [True, False])
async def test_revocation_fails_while_deletion_ldif_misses_the_account(
    directory: Slapd, monkeypatch: pytest.MonkeyPatch, knows_entries: bool
) -> None:
    if not knows_entries:
        lease_data = revocation.lease_data
        monkeypatch.setattr(revocation, "lease_data", lambda *arguments: {"steps": lease_data(*arguments)["steps"]})
    rig = await started(directory, web={"creation_ldif": CREATION, "deletion_ldif": DELETION.replace("people", "x")})
    [dn] = (await rig.ask("read", "ldap/creds/web"))["distinguished_names"]
    with pytest.raises(FailedPrecondition, match="still exists"):
        await revoke_all(rig)
    delete_entry(directory, dn)
    await revoke_all(rig)


async def test_account_that_deletion_ldif_only_disables_stays_and_is_listed(directory: Slapd) -> None:
    disabling = f"dn: uid={{{{.Username}}}},{PEOPLE}\nchangetype: modify\ndelete: userPassword\n-\n"
    rig = await started(directory, web={"creation_ldif": CREATION, "deletion_ldif": disabling})
    [dn] = (await rig.ask("read", "ldap/creds/web"))["distinguished_names"]
    await revoke_all(rig)
    assert "creds/web" in str(await listed_objects(rig, "left_in_place"))
    delete_entry(directory, dn)


async def test_missing_account_is_looked_for_at_its_own_servers_until_it_has_replicated(directory: Slapd) -> None:
    rig = await started(directory, web={"creation_ldif": CREATION, "deletion_ldif": DELETION})
    with mock.patch.object(client, "_ID_ATTRIBUTES", ("objectGUID",)):  # unlike a replica, this test cannot copy an ID
        [dn] = (await rig.ask("read", "ldap/creds/web"))["distinguished_names"]
    delete_entry(directory, dn)
    await rig.ask("update", "ldap/config", config(directory, url=directory.plain))
    with pytest.raises(FailedPrecondition, match="another server"):
        await revoke_all(rig)
    await rig.ask("update", "ldap/config", config(directory, url=f"{directory.plain},{directory.secure}"))
    await revoke_all(rig)
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.add(dn, "inetOrgPerson", {"cn": "late", "sn": "late"})
    await work_for(rig, 1)
    assert dn not in people(directory)


async def test_a_check_out_skips_an_account_that_has_left_the_directory(directory: Slapd) -> None:
    rig = await started(directory)
    dns = {name: add_account(directory, name) for name in ("left-1", "left-2", "remaining")}
    await rig.ask("update", "ldap/library/team", {"service_account_names": list(dns)})
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.delete(dns["left-1"])
        assert manager.delete(dns["left-2"])
    checkout = await rig.ask("update", "ldap/library/team/check-out")
    assert logs_in(directory, dns["remaining"], checkout["password"])
    with pytest.raises(FailedPrecondition, match="exactly one account"):
        await rig.ask("update", "ldap/library/team/check-out")


async def test_a_check_in_works_after_the_password_policy_is_deleted(directory: Slapd) -> None:
    rig = await started(directory)
    dn = add_account(directory, "returned")
    await rig.ask("update", "sys/policies/password/p", {"policy": 'length = 8\nrule "charset" { charset = "a" }'})
    await rig.ask("update", "ldap/config", {"password_policy": "p"})
    await rig.ask("update", "ldap/library/team", {"service_account_names": "returned"})
    checkout = await rig.ask("update", "ldap/library/team/check-out")
    await rig.ask("delete", "sys/policies/password/p")
    await rig.ask("update", "ldap/library/manage/team/check-in")
    assert not logs_in(directory, dn, checkout["password"])


async def test_an_account_that_rejects_passwords_does_not_block_its_library(directory: Slapd) -> None:
    rig = await started(directory)
    dns = {name: add_account(directory, name) for name in ("rejecting", "accepting")}
    await rig.ask("update", "ldap/library/team", {"service_account_names": list(dns)})
    delete_entry(directory, dns["rejecting"])
    add_entry_without_password(directory, "rejecting")
    with pytest.raises(FailedPrecondition):
        await rig.ask("update", "ldap/library/team/check-out")
    checkout = await rig.ask("update", "ldap/library/team/check-out")
    assert logs_in(directory, dns["accepting"], checkout["password"])


def add_entry_without_password(directory: Slapd, name: str) -> None:
    """Add an entry whose object class does not allow a password."""
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.add(f"uid={name},{PEOPLE}", "account")


async def with_static_role(directory: Slapd, name: str, **more: Any) -> CoreNode:
    rig = await started(directory)
    role = {"username": name, "dn": add_account(directory, name), "rotation_period": "1h"}
    await rig.ask("update", "ldap/static-role/app", role | more)
    return rig


async def test_a_static_role_serves_the_password_of_its_new_dn(directory: Slapd) -> None:
    rig = await with_static_role(directory, "old-app")
    before = await rig.ask("read", "ldap/static-cred/app")
    dn = add_account(directory, "new-app")
    await rig.ask("update", "ldap/static-role/app", {"dn": dn})
    after = await rig.ask("read", "ldap/static-cred/app")
    assert logs_in(directory, dn, after["password"])
    assert before["password"] not in after.values()
    await rig.ask("update", "ldap/static-role/app", {"dn": ""})
    assert logs_in(directory, before["dn"], (await rig.ask("read", "ldap/static-cred/app"))["password"])


async def test_a_moved_account_keeps_its_password(directory: Slapd) -> None:
    rig = await with_static_role(directory, "moving")
    before = await rig.ask("read", "ldap/static-cred/app")
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.modify_dn(before["dn"], "uid=moved")
    await rig.ask("update", "ldap/static-role/app", {"dn": f"uid=moved,{PEOPLE}"})
    after = await rig.ask("read", "ldap/static-cred/app")
    assert after["password"] == before["password"]
    assert logs_in(directory, after["dn"], after["password"])


async def test_a_mistyped_dn_leaves_the_static_role_unchanged(directory: Slapd) -> None:
    rig = await with_static_role(directory, "typed")
    before = await rig.ask("read", "ldap/static-cred/app")
    with pytest.raises(FailedPrecondition):
        await rig.ask("update", "ldap/static-role/app", {"dn": f"uid=mistyped,{PEOPLE}", "rotation_period": "9h"})
    assert await rig.ask("read", "ldap/static-cred/app") == {**before, "ttl": mock.ANY}
    rig.jobs.advance(3610)
    await rig.jobs.run_periodic()
    assert not logs_in(directory, before["dn"], before["password"])


async def test_a_new_dn_does_not_cause_the_skipped_first_rotation(directory: Slapd) -> None:
    rig = await with_static_role(directory, "skipped", skip_import_rotation=True)
    dn = add_account(directory, "also-skipped")
    await rig.ask("update", "ldap/static-role/app", {"dn": dn})
    assert logs_in(directory, dn, "earlier")


@pytest.mark.parametrize("setting", ["readonly on", f"updatedn cn=replicator,{BASE}"])
async def test_a_membership_that_a_stale_replica_lacks_is_not_revoked_there(tmp_path: Path, setting: str) -> None:
    ports, joining = free_ports(2), JOINING.replace("{{.Username}}", "visitor")
    role = {"creation_ldif": joining, "deletion_ldif": joining.replace("add:", "delete:")}
    writable, replica = tmp_path / "writable", tmp_path / "replica"
    writable.mkdir()
    replica.mkdir()
    with slapd(replica, ports=ports):  # creates the entries
        pass
    with (replica / "slapd.conf").open("a") as settings:
        settings.write(f"{setting}\n")
    with slapd(writable, ports=ports) as directory:
        rig = await started(directory, web=role)
        await rig.ask("update", "ldap/config", {"insecure_tls": True})  # each server has its own certificate
        revoke = {"lease_id": (await rig.respond("read", "ldap/creds/web")).lease_id, "sync": True}
    with slapd(replica, ports=ports), pytest.raises(FailedPrecondition):
        await rig.ask("update", "sys/leases/revoke", revoke)
    with slapd(writable, ports=ports) as directory:
        assert f"member uid=visitor,{PEOPLE}" in people(directory)
        await rig.ask("update", "sys/leases/revoke", revoke)
        assert f"member uid=visitor,{PEOPLE}" not in people(directory)


async def test_a_referral_from_a_read_only_replica_fails_every_change(tmp_path: Path) -> None:
    ports = free_ports(2)
    with slapd(tmp_path, ports=ports) as directory:
        rig = await started(directory, web=ROLE)
        await rig.ask("update", "ldap/static-role/ada", {"username": "ada", "rotation_period": "1h"})
        await rig.ask("update", "ldap/library/team", {"service_account_names": "bob"})
        leases = [
            await rig.respond("read", "ldap/creds/web"),
            await rig.respond("update", "ldap/library/team/check-out"),
        ]
    with (tmp_path / "slapd.conf").open("a") as settings:
        settings.write(f"updatedn cn=replicator,{BASE}\nupdateref ldap://127.0.0.1:1\n")
    with slapd(tmp_path, ports=ports) as replica:
        for path in ("rotate-role/ada", "library/team/check-in", "rotate-root"):
            with pytest.raises(FailedPrecondition, match="referral"):
                await rig.ask("update", f"ldap/{path}")
        with pytest.raises(FailedPrecondition, match="referral"):
            await rig.ask("read", "ldap/creds/web")
        for lease in leases:
            with pytest.raises(FailedPrecondition):
                await rig.ask("update", "sys/leases/revoke", {"lease_id": lease.lease_id, "sync": True})
            assert await rig.ask("update", "sys/leases/lookup", {"lease_id": lease.lease_id})
        assert logs_in(replica, f"uid=ada,{PEOPLE}", (await rig.ask("read", "ldap/static-cred/ada"))["password"])


async def create_and_move(directory: Slapd, moved: str) -> tuple[Any, str, str]:
    """Return the rig, and the new DN and the password of its account."""
    unit = f"ou=unit-{secrets.token_hex(4)},{BASE}"
    ldif = {"creation_ldif": CREATION.replace(PEOPLE, unit), "deletion_ldif": DELETION.replace(PEOPLE, unit)}
    rig = await started(directory, web=ldif)
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.add(unit, "organizationalUnit")
        account = await rig.ask("read", "ldap/creds/web")
        name = f"uid={account['username']}"
        if moved == "unit":
            assert manager.modify_dn(unit, unit.partition(",")[0] + "-renamed")
            dn = f"{name},{unit.replace(',', '-renamed,', 1)}"
        elif moved == "name":
            assert manager.modify_dn(f"{name},{unit}", "uid=renamed")
            dn = f"uid=renamed,{unit}"
        else:
            assert manager.modify_dn(f"{name},{unit}", name, new_superior=PEOPLE)
            dn = f"{name},{PEOPLE}"
    assert logs_in(directory, dn, account["password"])
    return rig, dn, account["password"]


@pytest.mark.parametrize("moved", ["unit", "account", "name"])
async def test_revocation_deletes_a_moved_or_renamed_account(directory: Slapd, moved: str) -> None:
    rig, dn, password = await create_and_move(directory, moved)
    await revoke_all(rig)
    assert not logs_in(directory, dn, password)


async def test_revocation_follows_a_moved_account_although_another_has_its_dn(directory: Slapd) -> None:
    rig = await started(directory, web={"creation_ldif": CREATION, "deletion_ldif": DELETION})
    account = await rig.ask("read", "ldap/creds/web")
    [dn] = account["distinguished_names"]
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.modify_dn(dn, "uid=displaced")
        assert manager.add(dn, "inetOrgPerson", {"cn": "a", "sn": "a", "userPassword": "unrelated"})
    await revoke_all(rig)
    assert not logs_in(directory, f"uid=displaced,{PEOPLE}", account["password"])
    assert logs_in(directory, dn, "unrelated")
    delete_entry(directory, dn)


async def test_revocation_of_an_alias_keeps_its_target(directory: Slapd) -> None:
    target = f"uid=aliased,{PEOPLE}"
    creation = (
        f"dn: uid={{{{.Username}}}},{PEOPLE}\nobjectClass: alias\nobjectClass: extensibleObject\n"
        f"aliasedObjectName: {target}\n"
    )
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.add(target, "inetOrgPerson", {"cn": "a", "sn": "a", "userPassword": "unrelated"})
    rig = await started(directory, web={"creation_ldif": creation, "deletion_ldif": DELETION})
    [dn] = (await rig.ask("read", "ldap/creds/web"))["distinguished_names"]
    delete_entry(directory, dn)
    await revoke_all(rig)
    assert logs_in(directory, target, "unrelated")
    delete_entry(directory, target)


@pytest.mark.parametrize("moved", ["unit", "account"])
async def test_revocation_fails_while_a_moved_account_without_an_id_exists(directory: Slapd, moved: str) -> None:
    with mock.patch("holdfast.engines.ldap.client._ID_ATTRIBUTES", ("objectGUID",)):
        rig, dn, _ = await create_and_move(directory, moved)
    try:
        with pytest.raises(FailedPrecondition, match="was moved"):
            await revoke_all(rig)
    finally:
        delete_entry(directory, dn)
    await revoke_all(rig)


@pytest.mark.parametrize("known", [("steps",), ("steps", "created"), ("steps", "created", revocation.ID_FILTERS)])
async def test_renamed_account_without_an_id_stays_and_is_listed(directory: Slapd, known: tuple[str, ...]) -> None:
    """The leases are those of an import, of release 0.7.0, and of a binddn that cannot read the ID."""
    revoke = revocation.AccountRevoker.revoke

    async def revoke_without_id(revoker: Any, context: Any, view: Any) -> None:
        private = {**context.private, revocation.ID_FILTERS: {}}
        await revoke(revoker, dataclasses.replace(context, private={key: private[key] for key in known}), view)

    rig, dn, _ = await create_and_move(directory, "name")
    with mock.patch.object(revocation.AccountRevoker, "revoke", revoke_without_id):
        await revoke_all(rig)
    assert "creds/web that their revocation did not find" in str(await listed_objects(rig, "left_in_place"))
    delete_entry(directory, dn)


async def test_account_that_was_never_created_is_not_listed(directory: Slapd) -> None:
    creation = CREATION + "\n" + JOINING.replace("cn=dev", "cn=missing")
    rig = await started(
        directory, web={"creation_ldif": creation, "deletion_ldif": DELETION, "rollback_ldif": DELETION}
    )
    with pytest.raises(FailedPrecondition):
        await rig.ask("read", "ldap/creds/web")
    await revoke_all(rig)
    assert not await listed_objects(rig, "left_in_place")


async def test_entry_that_has_replaced_a_deleted_account_stays(directory: Slapd) -> None:
    rig = await started(directory, web={"creation_ldif": CREATION, "deletion_ldif": DELETION})
    [dn] = (await rig.ask("read", "ldap/creds/web"))["distinguished_names"]
    delete_entry(directory, dn)
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.add(dn, "inetOrgPerson", {"cn": "a", "sn": "a", "userPassword": "unrelated"})
    with pytest.raises(FailedPrecondition, match="may belong to someone else"):
        await revoke_all(rig)
    assert logs_in(directory, dn, "unrelated")
    delete_entry(directory, dn)
    await revoke_all(rig)
    assert not await listed_objects(rig, "left_in_place")


@pytest.mark.parametrize("known", [("steps",), ("steps", "created")])
@pytest.mark.parametrize("is_replaced", [True, False])
async def test_lease_without_an_id_keeps_an_entry_that_is_newer(
    directory: Slapd, known: tuple[str, ...], is_replaced: bool
) -> None:
    revoke = revocation.AccountRevoker.revoke
    issued = datetime.fromtimestamp(time.time() - (7200 if is_replaced else 0), UTC)

    async def revoke_without_id(revoker: Any, context: Any, view: Any) -> None:
        private = {key: context.private[key] for key in known}
        await revoke(revoker, dataclasses.replace(context, private=private, issued=issued), view)

    rig = await started(directory, web={"creation_ldif": CREATION, "deletion_ldif": DELETION})
    [dn] = (await rig.ask("read", "ldap/creds/web"))["distinguished_names"]
    with mock.patch.object(revocation.AccountRevoker, "revoke", revoke_without_id):
        if is_replaced:
            with pytest.raises(FailedPrecondition, match="newer than the lease"):
                await revoke_all(rig)
            delete_entry(directory, dn)
        await revoke_all(rig)
    assert dn not in people(directory)


async def test_unrelated_entry_with_the_name_of_a_deleted_account_stays(directory: Slapd) -> None:
    rig = await started(directory, web={"creation_ldif": CREATION, "deletion_ldif": DELETION})
    [dn] = (await rig.ask("read", "ldap/creds/web"))["distinguished_names"]
    delete_entry(directory, dn)
    unrelated = dn.replace("ou=people", "ou=groups")
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.add(unrelated, "inetOrgPerson", {"cn": "a", "sn": "a", "userPassword": "unrelated"})
    await revoke_all(rig)
    assert logs_in(directory, unrelated, "unrelated")
    delete_entry(directory, unrelated)


async def test_entry_of_the_same_lease_is_not_a_moved_account(directory: Slapd) -> None:
    both = CREATION + "\n" + CREATION.replace("ou=people", "ou=groups")
    rig = await started(directory, web={"creation_ldif": both, "deletion_ldif": DELETION})
    account, kept = (await rig.ask("read", "ldap/creds/web"))["distinguished_names"]
    delete_entry(directory, account)
    await revoke_all(rig)
    delete_entry(directory, kept)
