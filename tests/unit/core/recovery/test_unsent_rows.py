"""The list of unsent changes: one row is one object, which can be read, previewed and forced alone."""

from dataclasses import dataclass
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.failover import Failover

from holdfast.auth.azure import AzureMethod
from holdfast.common import json_codec
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.pipeline.caller_reads import CallerReads
from holdfast.core.plugin.internal.accounts import Account
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied
from holdfast.server.plugins import ENGINES
from holdfast.storage.transaction import Transaction

Row = dict[str, Any]


@dataclass(frozen=True)
class Kind:
    """Objects at `folder` + name. `changed` is a later write, which a read shows."""

    mount: str
    folder: str
    created: dict[str, Any]
    changed: dict[str, Any]


POLICIES = {"token_policies": ["later"]}
SSH_ROLE = {"key_type": "ca", "allow_user_certificates": True}
KINDS = (
    Kind("sys/auth/userpass", "auth/userpass/users/", {"password": "long enough password"}, POLICIES),
    Kind("sys/auth/approle", "auth/approle/role/", {}, POLICIES),
    Kind("sys/auth/ldap", "auth/ldap/groups/", {"policies": ["first"]}, {"policies": ["later"]}),
    Kind("sys/auth/azure", "auth/azure/role/", {"bound_group_ids": ["g"]}, POLICIES),
    Kind("sys/mounts/pki", "pki/roles/", {}, {"allowed_domains": ["later.example"]}),
    Kind("sys/mounts/ssh", "ssh/roles/", SSH_ROLE, SSH_ROLE | {"allowed_users": "later"}),
    Kind("", "secret/rotators/", {"type": "password"}, {"type": "password", "exclude_characters": "$"}),
    Kind("", "identity/oidc/client/", {}, {"redirect_uris": ["https://later.example/"]}),
    Kind("", "auth/token/roles/", {}, {"allowed_policies": ["later"]}),
    Kind("sys/auth/ldap", "auth/ldap/users/", {"policies": ["first"]}, {"policies": ["later"]}),
)


async def write(node: CoreNode, path: str, /, **data: Any) -> Any:
    node.time += 0.01
    return await node.ask("update", path, data)


async def find(node: CoreNode, path: str) -> Any:
    try:
        return await node.ask("read", path)
    except NotFound:
        return None


async def list_rows(sites: Failover, path: str = "") -> list[Row]:
    return (await sites.unsent.list_changes(path)).changes


async def row_at(sites: Failover, path: str) -> Row:
    (row,) = [row for row in await list_rows(sites) if row["path"] == path]
    return row


async def force(sites: Failover, row: Row) -> None:
    result = await sites.unsent.apply(force=True, ids=[row["id"]])
    assert [applied["id"] for applied in result.applied] == [row["id"]]


def read_as(sites: Failover, token: str) -> CallerReads:
    """Both gateways set `as_stored` in every read."""
    paris = sites.paris
    request = paris.request("read", "sys/replication/dr/unsent", token=token or paris.token)
    return CallerReads(paris.core._intake, paris.core._admission, msgspec.structs.replace(request, as_stored=True))


async def read_sides(sites: Failover, row: Row, token: str = "") -> Row:
    sides = await sites.unsent.read_change(row["path"], row["id"], read_as(sites, token))
    json_codec.dumps(sides)  # raises TypeError if a gateway could not send them
    return sides


async def diverge(kind: Kind) -> Failover:
    """London deletes `left`, edits `revoked` and `edited`, and creates `new`. Paris deletes `revoked`."""
    sites = await Failover.start()
    london = sites.london
    if kind.mount:
        await write(london, kind.mount, type=kind.mount.rpartition("/")[2])
    for name in ("left", "revoked", "edited"):
        await write(london, kind.folder + name, **kind.created)
    await sites.promote()
    await london.ask("delete", f"{kind.folder}left")
    for name in ("revoked", "edited"):
        await write(london, kind.folder + name, **kind.changed)
    await write(london, f"{kind.folder}new", **kind.created)
    await sites.paris.ask("delete", f"{kind.folder}revoked")
    return sites


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.folder)
async def test_each_object_is_listed_read_and_forced_alone(kind: Kind) -> None:
    sites = await diverge(kind)
    actions = {row["path"].removeprefix(kind.folder): row["action"] for row in await list_rows(sites)}
    assert actions == {"left": "delete", "revoked": "write", "edited": "write", "new": "write"}

    for name in actions:
        path = kind.folder + name
        sides = await read_sides(sites, await row_at(sites, path))
        assert sides["primary"]["data"] == await find(sites.paris, path)
        assert sides["unsent"]["data"] == await find(sites.london, path)

    edited = await find(sites.paris, f"{kind.folder}edited")
    await force(sites, await row_at(sites, f"{kind.folder}left"))
    assert [await find(sites.paris, kind.folder + name) for name in actions if name != "edited"] == [None] * 3
    assert await find(sites.paris, f"{kind.folder}edited") == edited


def test_every_built_in_plugin_with_roles_or_users_declares_its_layout() -> None:
    lacking = {engine.type for engine in (create() for create in ENGINES) if not hasattr(engine, "layout")}
    assert lacking == {"transit", "totp"}, "a merge rule lists each of their keys"


async def test_prefix_still_forces_all_rows_below_it() -> None:
    sites = await diverge(KINDS[0])
    assert len((await sites.unsent.apply("auth/userpass", force=True)).applied) == 4
    assert await list_rows(sites) == []


async def test_applying_one_new_object_leaves_the_others() -> None:
    sites = await Failover.start()
    await write(sites.london, "sys/auth/approle", type="approle")
    await sites.promote()
    for name in ("a", "b"):
        await write(
            sites.london, f"auth/approle/role/{name}", role_id=name, bind_secret_id=False, token_bound_cidrs="0.0.0.0/0"
        )
    await sites.unsent.apply("auth/approle/role/b", force=True)
    assert await sites.paris.token_by("auth/approle/login", {"role_id": "b"}, token="", remote_address="127.0.0.1:1")
    assert [(row["path"], row["status"]) for row in await list_rows(sites)] == [("auth/approle/role/a", "conflict")]


async def test_secret_ids_are_rows_unless_their_role_was_deleted() -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    await write(london, "sys/auth/approle", type="approle")
    await write(london, "auth/approle/role/shop", role_id="shop", secret_id_num_uses=9)
    await write(london, "auth/approle/role/old")
    await write(london, "auth/approle/role/old/secret-id")
    destroyed, used = [await write(london, "auth/approle/role/shop/secret-id") for _ in range(2)]
    await sites.promote()
    await london.auth("auth/approle/login", {"role_id": "shop", "secret_id": used["secret_id"]})
    await write(london, "auth/approle/role/shop/secret-id/destroy", secret_id=destroyed["secret_id"])
    await london.ask("delete", "auth/approle/role/old")

    accessors = "auth/approle/role/shop/secret-id-accessor/"
    assert {row["path"]: row["action"] for row in await list_rows(sites, "auth/approle")} == {
        "auth/approle/role/old": "delete",
        accessors + destroyed["secret_id_accessor"]: "delete",
        accessors + used["secret_id_accessor"]: "write",
    }
    sides = await read_sides(sites, await row_at(sites, accessors + used["secret_id_accessor"]))
    assert [sides[side]["data"]["secret_id_num_uses"] for side in ("primary", "unsent")] == [9, 8]
    assert sides["time"]
    await write(paris, "auth/approle/role/shop/secret-id/destroy", secret_id=used["secret_id"])
    await force(sites, await row_at(sites, accessors + destroyed["secret_id_accessor"]))
    for secret in (destroyed, used):
        with pytest.raises(HoldfastError):
            await paris.auth("auth/approle/login", {"role_id": "shop", "secret_id": secret["secret_id"]})


async def test_id_tells_apart_rows_with_one_path() -> None:
    sites = await Failover.start()
    await write(sites.london, "secret/rotators/r", type="password")
    await write(sites.london, "secret/data/rotators/r", data={"v": "first"})
    await sites.promote()
    await write(sites.london, "secret/rotators/r", type="password", exclude_characters="$")
    await sites.london.ask("delete", "secret/metadata/rotators/r")
    await write(sites.paris, "secret/data/rotators/r", data={"v": "paris"})
    rows = {row["kind"]: row for row in await list_rows(sites)}
    assert {row["path"] for row in rows.values()} == {"secret/rotators/r"}
    await force(sites, rows["rotator"])
    assert (await sites.paris.ask("read", "secret/data/rotators/r"))["data"] == {"v": "paris"}
    with pytest.raises(NotFound):
        await sites.unsent.apply(force=True, ids=["0" * 12])


async def test_read_shows_only_what_the_present_policies_allow() -> None:
    sites = await Failover.start()
    london = sites.london
    await write(london, "sys/policies/acl/operator", policy='path "secret/data/open" { capabilities = ["read"] }')
    token = await london.token_by("auth/token/create", {"policies": ["operator"]})
    await sites.promote()
    for name in ("open", "closed"):
        await write(london, f"secret/data/{name}", data={"v": name})
    await write(london, "sys/mounts/later", type="kv", options={"version": "1"})
    await write(london, "later/x", v="later")
    await write(london, "sys/policies/acl/operator", policy='path "*" { capabilities = ["read"] }')

    assert (await read_sides(sites, await row_at(sites, "secret/open"), token))["unsent"]["data"]["data"] == {
        "v": "open"
    }
    assert (await read_sides(sites, await row_at(sites, "later/x")))["unsent"]["data"] == {"v": "later"}
    for path in ("secret/closed", "later/x", "sys/policies/acl/operator"):
        sides = await read_sides(sites, await row_at(sites, path), token)
        assert sides["unsent"]["data"] is sides["primary"]["data"] is None
        assert "permission denied" in sides["unsent"]["error"]


@pytest.mark.parametrize("version", ["1", "2"])
@pytest.mark.parametrize("size", [1, 20_000])
async def test_read_shows_both_values_of_a_secret(version: str, size: int) -> None:
    sites = await Failover.start()
    await write(sites.london, "sys/mounts/kv", type="kv", options={"version": version})
    await sites.promote()
    path = "kv/db" if version == "1" else "kv/data/db"
    nodes = {"unsent": sites.london, "primary": sites.paris}
    for side, node in nodes.items():
        values = {str(number): side for number in range(size)}
        await write(node, path, **(values if version == "1" else {"data": values}))
    sides = await read_sides(sites, await row_at(sites, "kv/db"))
    for side, node in nodes.items():
        assert sides[side]["data"] == await node.ask("read", path)


async def test_denied_read_of_an_encrypted_secret_names_what_it_needs() -> None:
    sites = await Failover.start()
    london = sites.london
    await write(london, "sys/mounts/transit", type="transit")
    await write(london, "transit/keys/k")
    await write(london, "secret/metadata/db", key="transit/k")
    token = await london.token_by("auth/token/create", {"policies": ["default"]})
    await sites.promote()
    await write(london, "secret/data/db", data={"v": "london"})
    with pytest.raises(PermissionDenied, match="permission to read secret/data/db"):
        await sites.unsent.read_secret("secret/db", read_as(sites, token))


async def test_every_row_is_readable_and_previewed_as_it_is_applied() -> None:
    sites = await diverge(KINDS[0])
    london = sites.london
    await write(london, "sys/namespaces/team")
    await write(london, "team/sys/namespaces/inner")
    await write(london, "team/sys/mounts/transit", type="transit")
    await write(london, "team/transit/keys/orders")
    await write(london, "team/sys/policies/acl/reader", policy="# none")
    await write(london, "team/identity/group", name="dev")
    await write(london, "sys/mounts/pki", type="pki")
    await write(london, "pki/root/generate/internal", common_name="root", key_type="ec", issuer_name="root-2027")
    await london.auth("auth/token/create", {"policies": ["default"], "display_name": "deploy"})
    rows = await list_rows(sites)
    assert {"dev", "root-2027", "token-deploy"} <= {row["name"] for row in rows}
    for row in rows:
        if row["action"] == "write" and row["kind"] not in ("engine", "system"):
            assert (await read_sides(sites, row))["unsent"]["error"] == "", row["path"]

    for options in ({"path": "auth/userpass", "force": True}, {"force": True}):
        before = dict(sites.paris.consensus.records)
        preview = await sites.unsent.for_preview().apply(**options)
        assert sites.paris.consensus.records == before
        assert preview.applied
        assert preview == await sites.unsent.apply(**options)


async def diverge_tables() -> Failover:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    for name in ("tuned", "disabled", "used", "both"):
        await write(london, f"sys/mounts/{name}", type="kv", options={"version": "1"})
    await write(london, "sys/namespaces/locked")
    await write(london, "sys/namespaces/open")
    await sites.promote()
    await write(london, "sys/mounts/both/tune", description="london")
    await write(london, "sys/mounts/new", type="totp")
    await write(london, "used/x", v="1")
    await write(london, "sys/namespaces/api-lock/lock/open")
    for name in ("tuned", "both"):
        await write(paris, f"sys/mounts/{name}/tune", description="paris")
    for name in ("disabled", "used"):
        await paris.ask("delete", f"sys/mounts/{name}")
    await write(paris, "sys/namespaces/api-lock/lock/locked")
    return sites


OWN_TABLE_ROWS = {"sys/mounts/both", "sys/mounts/new", "sys/mounts/used", "sys/namespaces/open"}


async def test_table_entries_that_only_the_primary_changed_are_not_listed() -> None:
    sites = await diverge_tables()
    assert (await sites.listed()).keys() == OWN_TABLE_ROWS | {"used/x"}


async def test_all_differing_entries_are_listed_if_the_notes_do_not_reach_the_fork() -> None:
    sites = await diverge_tables()
    for number in range(40):
        await write(sites.london, "sys/mounts/new/tune", description=str(number))
    assert (await sites.listed()).keys() >= OWN_TABLE_ROWS | {"sys/mounts/tuned", "sys/mounts/disabled"}


@pytest.mark.parametrize("selected", ["group", "identity"])
async def test_removal_from_a_group_restores_no_policy(selected: str) -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    ann, bob = [(await write(london, "identity/entity", name=name, policies="admin"))["id"] for name in ("ann", "bob")]
    created = await write(london, "identity/group", name="dev", policies="admin", member_entity_ids=[ann, bob])
    group, entity = f"identity/group/id/{created['id']}", f"identity/entity/id/{bob}"
    await sites.promote()
    await write(london, group, member_entity_ids=[ann])
    for path in (group, entity):
        await write(paris, path, policies="reader")

    (row,) = await list_rows(sites)
    assert (row["path"], row["name"], row["action"], row["status"]) == (group, "bob in dev", "delete", "conflict")
    assert (await read_sides(sites, row))["unsent"]["data"]["member_entity_ids"] == [ann]
    path = group if selected == "group" else selected
    await sites.unsent.apply(path, force=True)
    assert (await paris.ask("read", group))["member_entity_ids"] == [ann]
    assert [(await paris.ask("read", path))["policies"] for path in (group, entity)] == [["reader"]] * 2


@pytest.mark.parametrize("order", ["members first", "policies first", "one request", "with a member group"])
async def test_settings_that_changed_besides_the_members_stay_listed(order: str) -> None:
    sites = await Failover.start()
    london = sites.london
    ann = (await write(london, "identity/entity", name="ann"))["id"]
    inner = (await write(london, "identity/group", name="inner"))["id"]
    group = "identity/group/id/" + (await write(london, "identity/group", name="dev", policies="admin"))["id"]
    await write(london, group, member_entity_ids=[ann])
    await sites.promote()
    members, policies = {"member_entity_ids": []}, {"policies": "reader"}
    writes = {
        "members first": [members, policies],
        "policies first": [policies, members],
        "one request": [members | policies],
        "with a member group": [policies | {"member_group_ids": [inner]}, members],
    }
    for data in writes[order]:
        await write(london, group, **data)
    await sites.unsent.apply(group, force=True)
    assert (await sites.paris.ask("read", group))["policies"] == ["reader"]


async def test_role_that_both_clusters_created_alike_is_no_change() -> None:
    sites = await Failover.start()
    role = KINDS[3]
    await write(sites.london, role.mount, type="azure")
    await sites.promote()
    for node in (sites.london, sites.paris):
        for name in ("same", "other"):
            await write(node, role.folder + name, **role.created)
    await write(sites.london, f"{role.folder}other", **role.changed)
    (row,) = await list_rows(sites)
    assert (row["path"], row["status"]) == (f"{role.folder}other", "conflict")
    await force(sites, row)
    assert await list_rows(sites) == []
    await write(sites.paris, f"{role.folder}other", token_policies=["first"])
    await write(sites.paris, f"{role.folder}other", **role.changed)
    assert await list_rows(sites) == []


async def test_forced_update_keeps_the_identity_of_a_role_that_the_primary_recreated() -> None:
    """The earlier ID would revive the tokens and subscriptions of the deleted role."""
    role = KINDS[3]
    sites = await diverge(role)
    await write(sites.paris, f"{role.folder}revoked", **role.created)
    (row,) = [row for row in await list_rows(sites) if row["path"] == f"{role.folder}revoked"]
    before = await load_account(sites.paris, "revoked")
    await force(sites, row)
    assert (await find(sites.paris, row["path"]))["token_policies"] == ["later"]
    assert await load_account(sites.paris, "revoked") == before


async def test_mapping_that_both_clusters_deleted_is_no_change() -> None:
    sites = await diverge(KINDS[-1])
    path = f"{KINDS[-1].folder}left"
    sites.paris.time += 1
    await sites.paris.ask("delete", path)
    assert path not in [row["path"] for row in await list_rows(sites)]


async def load_account(node: CoreNode, name: str) -> Account:
    txn = Transaction(node.consensus, node.barrier)
    view = txn.view((await mount_table(txn, ROOT)).mounts["auth/azure/"].records(ROOT))
    return await AzureMethod().account_of_login({"role": name}, view)
