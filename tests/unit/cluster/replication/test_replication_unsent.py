"""Unsent changes are listed by their API paths and re-applied, with the real core and engines."""

import secrets
from typing import Any

import pytest
from msgspec.structs import replace
from support.node.attention import build_indexes, index_builder, indexed_names
from support.node.core_node import CoreNode, run_due_work
from support.node.failover import Failover

from holdfast.cluster.replication.unsent import UnsentPart
from holdfast.core.leases import store as leases
from holdfast.core.leases.empty_folders import EmptyFolders
from holdfast.core.leases.ended_tokens import EndedTokens
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.tokens.store import Cleanup
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.kv.restore.erasures import may_be_erased
from holdfast.proto.errors import FailedPrecondition, NotFound, Unauthenticated
from holdfast.storage.batch import Batch, Put
from holdfast.storage.transaction import Transaction

KV2 = {"type": "kv", "options": {"version": "2"}}
POLICY = {"policy": 'path "secret/*" { capabilities = ["read"] }'}


async def put(node: CoreNode, path: str, value: str) -> None:
    node.time += 0.001
    mount, _, name = path.rpartition("/")
    await node.ask("update", f"{mount}/data/{name}", {"data": {"a": value}})


async def get(node: CoreNode, path: str, **parameters: Any) -> Any:
    mount, _, name = path.rpartition("/")
    return (await node.ask("read", f"{mount}/data/{name}", parameters))["data"]["a"]


async def test_writes_deletions_and_revocations_are_listed_and_reapplied() -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    await london.ask("update", "sys/mounts/v1", {"type": "kv", "options": {"version": "1"}})
    await london.ask("update", "sys/mounts/transit", {"type": "transit"})
    await put(london, "secret/gone", "1")
    await put(london, "secret/updated", "1")
    stolen = await london.auth("auth/token/create", {"policies": ["default"]})
    await sites.promote()
    await london.ask("update", "auth/token/revoke", {"token": stolen["client_token"]})
    issued = await london.auth("auth/token/create", {"policies": ["default"]})
    await london.ask("delete", "secret/metadata/gone")
    await put(london, "secret/updated", "2")
    await london.ask("update", "v1/x", {"a": "1"})
    await london.ask("update", "transit/keys/orders")
    ciphertext = (await london.ask("update", "transit/encrypt/orders", {"plaintext": "aGk="}))["ciphertext"]
    await london.ask("update", "sys/policies/acl/reader", POLICY)
    await london.ask("update", "sys/namespaces/team")
    await london.ask("update", "team/sys/mounts/kv", KV2)
    await put(london, "team/kv/x", "1")
    await paris.ask("update", "sys/mounts/newer", KV2)

    listed = await sites.listed()
    assert listed.items() >= {
        (f"auth/token/accessors/{stolen['accessor']}", "revoke pending"),
        (f"auth/token/accessors/{issued['accessor']}", "write conflict"),
        ("secret/gone", "delete conflict"),
        ("secret/updated", "write conflict"),
        ("v1/x", "write conflict"),
        ("transit/keys/orders", "write pending"),
        ("sys/policies/acl/reader", "write conflict"),
        ("sys/namespaces/team", "write conflict"),
        ("team/kv/x", "write blocked"),
    }
    assert "sys/mounts/newer" not in listed
    assert "orders" in str(await sites.unsent.list_changes("transit"))
    assert (await sites.unsent.read_secret("v1/x"))["data"] == {"a": "1"}
    assert (await sites.unsent.read_secret("secret/updated"))["data"] == {"a": "2"}

    await sites.unsent.apply(force=True)
    assert await sites.listed() == {}
    with pytest.raises(Unauthenticated):
        await paris.ask("read", "auth/token/lookup-self", token=stolen["client_token"])
    await paris.ask("read", "auth/token/lookup-self", token=issued["client_token"])
    with pytest.raises(NotFound):
        await get(paris, "secret/gone")
    assert [await get(paris, "secret/updated", version=number) for number in (1, 2)] == ["1", "2"]
    assert await paris.ask("read", "v1/x") == {"a": "1"}
    assert (await paris.ask("update", "transit/decrypt/orders", {"ciphertext": ciphertext}))["plaintext"] == "aGk="
    assert await get(paris, "team/kv/x") == "1"
    await put(paris, "newer/x", "1")


async def test_a_change_that_may_undo_one_at_the_primary_needs_force_and_a_secret_is_then_merged() -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    for name in ("both", "deleted-here", "deleted-there"):
        await put(london, f"secret/{name}", "base")
    await london.ask("update", "sys/policies/acl/reader", POLICY)
    await london.ask("update", "sys/mounts/old", KV2)
    token = await london.token_by("auth/token/create", {"policies": ["default"], "ttl": "1h"})
    await sites.promote()
    await put(london, "secret/both", "london")
    await london.ask("update", "secret/destroy/both", {"versions": [1]})
    await put(london, "secret/deleted-there", "london")
    await london.ask("delete", "secret/metadata/deleted-here")
    await london.ask("delete", "sys/policies/acl/reader")
    await london.ask("delete", "sys/mounts/old")
    await london.ask("update", "auth/token/renew", {"token": token})
    await put(paris, "secret/both", "paris")
    await put(paris, "secret/deleted-here", "paris")
    await paris.ask("delete", "secret/metadata/deleted-there")
    await paris.ask("update", "auth/token/revoke", {"token": token})

    assert await sites.listed() == {
        "secret/both": "delete conflict",
        "secret/deleted-here": "delete conflict",
        "secret/deleted-there": "write conflict",
        "sys/policies/acl/reader": "delete conflict",
        "sys/mounts/old": "delete conflict",
    }
    before = dict(paris.consensus.records)
    assert len((await sites.unsent.apply()).skipped) == 5
    assert paris.consensus.records == before

    for path in ("secret/both", "secret/deleted-there", "sys"):
        await sites.unsent.apply(path, force=True)
    assert await sites.listed() == {"secret/deleted-here": "delete conflict"}
    assert [await get(paris, "secret/both", version=number) for number in (2, 3)] == ["paris", "london"]
    assert (await paris.ask("read", "secret/metadata/both"))["versions"]["1"]["destroyed"]
    assert await get(paris, "secret/deleted-there") == "london"
    assert "old/" not in await paris.ask("read", "sys/mounts")
    with pytest.raises(NotFound):
        await paris.ask("read", "sys/policies/acl/reader")


@pytest.mark.parametrize("existed", [True, False])
async def test_a_version_from_another_fork_is_not_replaced_although_it_predates_the_promotion(*, existed: bool) -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    await put(london, "secret/x" if existed else "secret/other", "common")
    await sites.promote()
    paris.time = london.time
    await put(paris, "secret/x", "another fork")
    london.time += 5
    sites.fork = replace(sites.fork, at_ms=int(london.time) * 1000)
    await put(london, "secret/x", "unsent")

    assert (await sites.listed())["secret/x"] == "write conflict"
    await sites.unsent.apply("secret/x", force=True)
    newest = 3 if existed else 2
    assert [await get(paris, "secret/x", version=n) for n in (newest - 1, newest)] == ["another fork", "unsent"]


@pytest.mark.parametrize("is_sharded", [False, True])
async def test_certificates_that_either_cluster_revoked_stay_on_the_crl(
    monkeypatch: pytest.MonkeyPatch, is_sharded: bool
) -> None:
    if is_sharded:
        monkeypatch.setattr("holdfast.engines.pki.revocation.ledger.SHARDING_CHANGES_MIN", 1)
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    await london.ask("update", "sys/mounts/pki", {"type": "pki"})
    await london.ask("update", "pki/root/generate/internal", {"common_name": "ca", "key_type": "ec", "ttl": "24h"})
    await london.ask("update", "pki/roles/web", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
    serials = [(await london.ask("update", "pki/issue/web", {"common_name": name}))["serial_number"] for name in "abcd"]
    before, at_london, at_paris, at_both = serials
    await london.ask("update", "pki/revoke", {"serial_number": before})
    await sites.promote()
    for node, serial in ((london, at_london), (london, at_both), (paris, at_paris), (paris, at_both)):
        await node.ask("update", "pki/revoke", {"serial_number": serial})

    await sites.unsent.apply("pki", force=True)
    assert (await paris.ask("list", "pki/certs/revoked"))["keys"] == sorted(serials)
    for serial in serials:
        assert (await paris.ask("read", f"pki/cert/{serial}"))["revocation_time"]
    assert await sites.listed() == {}


async def test_keys_that_either_cluster_withheld_stay_non_exportable() -> None:
    sites = await Failover.start()
    web = "pki/managed/certificates/web"
    await sites.london.ask("update", "sys/mounts/pki", {"type": "pki"})
    for _ in range(3):
        await sites.london.ask("update", web, {"subject": "CN=web", "key_type": "ec", "issuer": "self"})
    await sites.promote()
    await sites.london.ask("update", f"{web}/1", {"exportable": False})
    await sites.london.ask("update", f"{web}/3", {"tags": {"team": "a"}})
    await sites.paris.ask("update", f"{web}/3", {"exportable": False})

    await sites.unsent.apply("pki", force=True)
    versions = (await sites.paris.ask("list", web))["key_info"]
    assert [version["exportable"] for version in versions.values()] == [False, True, False]
    assert await sites.listed() == {}


async def test_the_token_salt_of_a_deleted_namespace_is_not_a_change_of_its_own() -> None:
    sites = await Failover.start()
    london = sites.london
    await london.ask("update", "sys/namespaces/team")
    await sites.promote()
    await london.ask("delete", "sys/namespaces/team")
    await run_due_work(london.housekeeper())

    listed = await sites.listed()
    assert listed["sys/namespaces/team"] == "delete conflict"
    assert "team/sys/token/" not in listed


async def test_filtered_mounts_and_namespaces_are_found_and_restored() -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    await put(london, "secret/x", "1")
    shared = set(london.consensus.records)
    await london.ask("update", "sys/mounts/payments", KV2)
    await london.ask("update", "sys/namespaces/team")
    await london.ask("update", "team/sys/mounts/kv", KV2)
    large = [secrets.token_hex(400_000) for _ in range(3)]  # more than one batch holds
    for value in large:
        await put(london, "payments/card", value)
    await put(london, "team/kv/x", "1")
    core = london.barrier.physical("shared/core")
    hidden = [key for key in london.consensus.records.keys() - shared if key[:1] == b"s" and not key.startswith(core)]
    await sites.promote(without=tuple(hidden))
    assert sites.gaps.paths == ("payments/", "team/")
    assert "payments/, team/" in sites.gaps.warning()
    with pytest.raises(FailedPrecondition, match="filter excluded it"):  # not Corruption, which stops the node
        await get(paris, "team/kv/x")
    with pytest.raises(NotFound, match="filter excluded it"):
        await paris.ask("read", "sys/internal/ui/mounts/team/kv/x")

    assert not (await sites.unsent.apply(force=True)).skipped
    assert [await get(paris, "payments/card", version=number) for number in (1, 2, 3)] == large
    assert await get(paris, "team/kv/x") == "1"
    assert await sites.listed() == {}


async def test_a_filtered_mount_that_was_disabled_at_the_new_primary_can_be_restored() -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    await put(london, "secret/card", "1")
    await sites.promote(without=(london.barrier.physical("shared/mount"),))
    await paris.ask("delete", "sys/mounts/secret")
    await run_due_work(paris.housekeeper())
    assert await sites.listed() == {"sys/mounts/secret": "write conflict", "secret/card": "write blocked"}
    await sites.unsent.apply("sys/mounts/secret", force=True)
    await sites.unsent.apply()
    assert await get(paris, "secret/card") == "1"


def lease_at(node: CoreNode, name: str) -> LeaseEntry:
    now = node.runtime.now()
    return LeaseEntry(
        id=f"db/creds/app/{name}",
        issued=now,
        ttl_s=60,
        first_ttl_s=60,
        max_ttl_s=60,
        due=now,
        mount="uuid",
        mount_type="database",
        mount_path="db/",
        mount_view="shared/mount/uuid",
        tokens="local/token",
    )


async def change_lease(node: CoreNode, operation: Any, lease: LeaseEntry) -> None:
    txn = Transaction(node.consensus, node.barrier)
    operation(txn.view(leases.LEASES_PREFIX), lease)
    await node.consensus.propose(txn.batch(), timeout_s=1)


async def test_leases_are_reapplied_with_their_indexes() -> None:
    sites = await Failover.start()
    london = sites.london
    revoked, issued = lease_at(london, "revoked"), lease_at(london, "issued")
    await change_lease(london, leases.add, revoked)
    await sites.promote()
    await change_lease(london, leases.remove, revoked)
    await change_lease(london, leases.add, issued)
    assert await sites.listed() == {
        "sys/leases/db/creds/app/issued": "write conflict",
        "sys/leases/db/creds/app/revoked": "revoke pending",
    }
    await sites.unsent.apply(force=True)
    decision = sites.paris.barrier.physical("local/applied")
    assert {
        key for key in sites.paris.consensus.records if not key.startswith(decision)
    } == london.consensus.records.keys()


async def test_revoked_lease_is_reapplied_to_the_queue_of_explicit_revocations() -> None:
    sites = await Failover.start()
    await sites.promote()
    lease = replace(lease_at(sites.london, "revoked"), state=LeaseState.REVOKING, explicit=True)
    await change_lease(sites.london, leases.add, lease)
    await sites.unsent.apply()
    txn = Transaction(sites.paris.consensus, sites.paris.barrier)
    assert await txn.list(f"{leases.LEASES_PREFIX}/revoke") == ["uuid-explicit/"]


async def test_the_list_is_paginated_and_the_skipped_changes_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = await Failover.start()
    await sites.promote()
    for name in "edcba":
        await put(sites.london, f"secret/{name}", "1")
    await sites.unsent.apply("secret/b")
    first = await sites.unsent.list_changes("secret", limit=2)
    await sites.unsent.apply("secret/a")  # does not shift the following page
    second = await sites.unsent.list_changes("secret", after=first.next, limit=2)
    assert [change["path"] for change in first.changes + second.changes] == [f"secret/{name}" for name in "acde"]
    assert (first.next, second.next) == ("secret/c", "")

    for name in "cde":
        await put(sites.paris, f"secret/{name}", "2")
    monkeypatch.setattr("holdfast.core.recovery.unsent.service.LISTED_MAX", 2)
    result = await sites.unsent.apply("secret")
    assert (len(result.skipped), result.skipped_count) == (2, 3)


async def test_two_retentions_at_the_same_fork_are_both_listed() -> None:
    sites = await Failover.start()
    await sites.promote()
    parts: list[UnsentPart] = []
    for value in ("first", "second"):
        await sites.london.ask("update", "sys/policies/acl/app", {"policy": f"# {value}\n{POLICY['policy']}"})
        parts += [replace(part, digest=value.encode()) for part in sites.parts()]
    sites.parts = lambda: parts  # type: ignore[method-assign]
    changes = (await sites.unsent.list_changes("sys/policies/acl/app")).changes
    assert [change["action"] for change in changes] == ["write", "write"]


async def test_reapplied_purges_and_destroys_are_logged_for_point_in_time_restores() -> None:
    sites = await Failover.start()
    london, paris, names = sites.london, sites.paris, ("purged", "destroyed", "written")
    written = london.runtime.now()
    for name in names:
        await put(london, f"secret/{name}", "1")
    await sites.promote()
    await london.ask("delete", "secret/metadata/purged")
    await london.ask("update", "secret/destroy/destroyed", {"versions": [1]})
    await put(london, "secret/written", "2")
    assert (await sites.listed()).keys() == {f"secret/{name}" for name in names}
    await sites.unsent.apply(force=True)
    uuid = (await paris.ask("read", "sys/mounts/secret"))["uuid"]
    view = Transaction(paris.consensus, paris.barrier).view(f"shared/mount/{uuid}")
    assert [await may_be_erased([view], name, existed=written, written=written) for name in names] == [
        True,
        True,
        False,
    ]


async def test_the_children_of_a_token_that_was_revoked_alone_are_orphaned_before_its_cleanup(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    tokens = [await london.auth("auth/token/create") for _ in range(8)]
    parent = min(tokens, key=lambda token: token["accessor"])["client_token"]  # changes are sorted by accessor
    children = [await london.token_by("auth/token/create", token=parent) for _ in range(20)]
    await sites.promote()
    await london.ask("update", "auth/token/revoke-orphan", {"token": parent})
    commit = sites.commit

    async def commit_and_clean_up(batch: Batch) -> bool:
        committed, cleanup = await commit(batch), Transaction(paris.consensus, paris.barrier)
        await EndedTokens(Cleanup.REVOKED, EmptyFolders()).run_step(cleanup, paris.runtime.now())
        if cleanup.writes:
            assert await commit(cleanup.batch())
        return committed

    monkeypatch.setattr("holdfast.core.recovery.unsent.service.BATCH_CHANGES", 1)
    monkeypatch.setattr(sites, "commit", commit_and_clean_up)
    assert not (await sites.unsent.apply()).skipped

    for child in children:
        assert (await paris.ask("read", "auth/token/lookup-self", token=child))["orphan"]
    with pytest.raises(Unauthenticated):
        await paris.ask("read", "auth/token/lookup-self", token=parent)


@pytest.mark.parametrize(
    ("at_london", "at_paris"), [(["finish"], ["finish", "activate"]), (["finish", "activate"], ["finish"])]
)
async def test_an_unsent_import_state_can_activate_and_never_undoes_an_activation(
    at_london: list[str], at_paris: list[str]
) -> None:
    sites, digest = await Failover.start(), {"digest": "a" * 64}
    await sites.london.ask("delete", "sys/mounts/secret")
    await sites.london.ask("update", "sys/import/begin", digest)
    await sites.promote()
    for node, steps in ((sites.london, at_london), (sites.paris, at_paris)):
        for step in steps:
            await node.ask("update", f"sys/import/{step}", digest if step == "finish" else {})

    await sites.unsent.apply("sys", force=True)

    assert (await sites.paris.ask("read", "sys/import"))["state"] == "active"
    assert await sites.listed() == {}


@pytest.mark.parametrize("withdrawn_at", ["london", "paris", None])
@pytest.mark.parametrize(
    "withdrawal", [("delete", {"versions": [2]}), ("attributes", {"version": 2, "enabled": False})]
)
async def test_a_merge_logs_the_withdrawn_versions_that_it_prunes(
    withdrawn_at: str | None, withdrawal: tuple[str, dict[str, Any]]
) -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    await london.ask("update", "secret/config", {"max_versions": 3})
    await put(london, "secret/x", "1")
    await put(london, "secret/x", "2")
    written = london.runtime.now()
    await sites.promote()
    await london.ask("update", "secret/destroy/x", {"versions": [1]})  # its erasure is copied to the same record
    if withdrawn_at is not None:
        await getattr(sites, withdrawn_at).ask("update", f"secret/{withdrawal[0]}/x", withdrawal[1])
    for node in (london, paris, paris):
        await put(node, "secret/x", "newer")

    await sites.unsent.apply(force=True)

    assert (await paris.ask("read", "secret/metadata/x"))["oldest_version"] == 3
    uuid = (await paris.ask("read", "sys/mounts/secret"))["uuid"]
    view = Transaction(paris.consensus, paris.barrier).view(f"shared/mount/{uuid}")
    assert await may_be_erased([view], "x", existed=written, written=written) is (withdrawn_at is not None)
    assert not await sites.listed()


async def issue(node: CoreNode, role: str = "app") -> str:
    await node.ask("update", f"auth/token/roles/{role}", {"orphan": True})
    return await node.token_by(f"auth/token/create/{role}", {"policies": ["default"], "ttl": "1h"})


async def is_valid(node: CoreNode, token: str) -> bool:
    try:
        await node.ask("read", "auth/token/lookup-self", token=token)
    except Unauthenticated:
        return False
    return True


async def test_a_revocation_by_prefix_is_reapplied_before_its_cleanup(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.core.tokens.tidy.PAGE", 2)
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    revoked, kept = [await issue(london) for _ in range(5)], [await issue(london, "other")]
    await sites.promote()
    revoked.append(await issue(london))
    await london.ask("update", "sys/leases/revoke-prefix/auth/token/create/app")
    kept += [await issue(london), await issue(paris)]

    await sites.unsent.apply("auth/token")
    assert not any([await is_valid(paris, token) for token in revoked])
    await sites.unsent.apply("auth/token", force=True)

    assert [await is_valid(paris, token) for token in revoked + kept] == [False] * 6 + [True] * 3
    assert not (await sites.unsent.list_changes("auth/token")).changes


async def test_a_reapplied_token_does_not_survive_a_revocation_by_prefix_at_the_primary() -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    await sites.promote()
    await london.ask("update", "sys/leases/revoke-prefix/auth/token/create/other")
    token = await issue(london)
    await sites.unsent.apply("auth/token", force=True)
    assert await is_valid(paris, token)

    await paris.ask("update", "sys/leases/revoke-prefix/auth/token/create/app")

    assert not await is_valid(paris, token)
    await sites.unsent.apply("auth/token")
    assert not await is_valid(paris, token)


async def test_reapplied_changes_retain_their_authors() -> None:
    sites = await Failover.start()
    await put(sites.london, "secret/x", "1")
    await sites.promote()
    ann = await sites.london.token_by("auth/token/create", {"display_name": "ann"})
    await sites.london.ask("delete", "secret/data/x", token=ann)
    await sites.london.ask("update", "secret/data/x", {"data": {"key": "2"}}, token=ann)
    await put(sites.paris, "secret/x", "newer")

    await sites.unsent.apply(force=True)

    versions = (await sites.paris.ask("read", "secret/metadata/x"))["versions"]
    assert versions["1"]["deleted_by"]["actor"] == "token-ann"
    assert [version["created_by"]["actor"] == "token-ann" for version in versions.values()] == [False, False, True]


async def test_reapplied_recoverable_deletion_retains_its_author() -> None:
    sites = await Failover.start()
    await put(sites.london, "secret/x", "1")
    await sites.promote()
    ann = await sites.london.token_by("auth/token/create", {"display_name": "ann"})
    await sites.london.ask("delete", "secret/metadata/x", {"recovery_window": 3600}, token=ann)
    await put(sites.paris, "secret/x", "newer")

    await sites.unsent.apply(force=True)

    versions = (await sites.paris.ask("read", "secret/metadata/x"))["versions"]
    assert [version["deleted_by"]["actor"] for version in versions.values()] == ["token-ann"] * 2


async def test_unsent_metadata_does_not_replace_that_of_a_reencrypted_version() -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    await london.ask("update", "sys/mounts/transit", {"type": "transit"})
    await london.ask("update", "transit/keys/a")
    await put(london, "secret/app", "1")
    london.time += 3600
    await sites.promote()
    await put(london, "secret/app", "2")
    paris.time -= 1800  # as a third cluster's change, which is older than this fork
    await paris.ask("update", "secret/metadata/app", {"key": "transit/a"})
    assert list((await sites.listed()).values()) == ["write conflict"]


async def test_the_tombstone_of_a_disabled_mount_is_not_a_change_of_its_own() -> None:
    sites = Failover(await CoreNode(engines=[DatabaseEngine()]).bootstrap())
    await sites.london.ask("update", "sys/mounts/db", {"type": "database"})
    await sites.promote()
    await sites.london.ask("delete", "sys/mounts/db")
    assert list(await sites.listed()) == ["sys/mounts/db"]


async def test_reapplied_secrets_update_the_primarys_own_deadline_index(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.core.attention.index_builder.RECORDS_MIN", 1)
    sites = await Failover.start()
    expired = {"data": {"a": "1"}, "expires": "2020-01-01T00:00:00Z"}
    await sites.london.ask("update", "secret/data/renewed", expired)
    await sites.promote()
    for node in (sites.london, sites.paris):
        await build_indexes(index_builder(node))
    await sites.london.ask("update", "secret/data/new", expired)
    await put(sites.london, "secret/renewed", "2")
    assert (await sites.listed()).keys() == {"secret/new", "secret/renewed"}
    await sites.unsent.apply()
    assert await indexed_names(sites.paris) == ["new"]


@pytest.mark.parametrize(
    ("operation", "path", "data"),
    [
        ("delete", "shop/kv/metadata/x", {}),
        ("delete", "shop/kv/metadata/x", {"recovery_window": "1s"}),
        ("update", "shop/kv/destroy/x", {"versions": [1]}),
        ("update", "shop/kv/config", {"max_versions": 1}),
        ("delete", "shop/sys/mounts/kv", {}),
        ("delete", "sys/namespaces/shop", {}),
    ],
)
async def test_forced_change_respects_an_azure_vault(operation: str, path: str, data: dict[str, Any]) -> None:
    sites = await Failover.start()
    await sites.london.ask("update", "sys/namespaces/shop")
    await sites.london.ask("update", "shop/sys/mounts/kv", KV2)
    await put(sites.london, "shop/kv/x", "1")
    await sites.promote()
    await sites.london.ask(operation, path, data)
    settings = {"azure_vault": True, "purge_protection": True, "recovery_window": "7d"}
    await sites.paris.ask("update", "shop/kv/config", settings)
    await sites.unsent.apply(force=True)
    assert await get(sites.paris, "shop/kv/x") == "1"
    assert (await sites.paris.ask("read", "shop/kv/config"))["azure_vault"]


VAULT = {"azure_vault": True, "purge_protection": True}
VAULT_OBJECTS = {
    "transit": ("transit/versions", "transit/deleted", {"type": "ecdsa-p256"}),
    "pki": ("pki/managed/certificates", "pki/managed/deleted", {"subject": "CN=x", "key_type": "ec"}),
}
"""Each engine's paths of live and deleted objects, and the parameters of a new version."""


async def failover_with_object(engine: str) -> Failover:
    live, _, parameters = VAULT_OBJECTS[engine]
    sites = await Failover.start()
    await sites.london.ask("update", f"sys/mounts/{engine}", {"type": engine})
    await sites.london.ask("update", f"{live}/x", parameters)
    await sites.promote()
    return sites


@pytest.mark.parametrize("engine", VAULT_OBJECTS)
@pytest.mark.parametrize("change", ["rotated in both", "created in both", "outdated", "purged", "expired"])
async def test_forced_change_keeps_a_protected_key_and_applies_the_rest(engine: str, change: str) -> None:
    live, deleted, parameters = VAULT_OBJECTS[engine]
    sites = await failover_with_object(engine)
    london, paris = sites.london, sites.paris
    name = "new" if change == "created in both" else "x"
    await paris.ask("update", f"{engine}/config/recovery", VAULT)
    if change == "purged":
        await london.ask("delete", f"{live}/x")
        await london.ask("delete", f"{deleted}/x")
    elif change == "expired":
        await london.ask("delete", f"{live}/x")
        paris.time += 91 * 86_400
    elif change == "outdated":
        await london.ask("update", f"{live}/x/1", {"enabled": False})
        await paris.ask("update", f"{live}/x", parameters)
    else:
        await london.ask("update", f"{live}/{name}", parameters)
        await paris.ask("update", f"{live}/{name}", parameters)
    await london.ask("update", f"{live}/other", parameters)
    before = dict(paris.consensus.records)
    version = await paris.ask("read", f"{live}/{name}/latest")
    await sites.unsent.apply(f"{engine}/", force=True)
    assert await paris.ask("read", f"{live}/{name}/latest") == version
    await paris.ask("read", f"{live}/other/1")
    if change == "outdated":
        assert not (await paris.ask("read", f"{live}/x/1"))["enabled"]
        return
    assert sum(paris.consensus.records[key] != record for key, record in before.items()) <= 1  # the mount table
    assert list((await sites.listed()).values()) == ["write blocked"]


@pytest.mark.parametrize("engine", VAULT_OBJECTS)
async def test_new_version_and_deletion_of_a_protected_key_are_reapplied(engine: str) -> None:
    live, deleted, parameters = VAULT_OBJECTS[engine]
    sites = await failover_with_object(engine)
    await sites.paris.ask("update", f"{engine}/config/recovery", VAULT)
    await sites.london.ask("update", f"{live}/x", parameters)
    await sites.london.ask("delete", f"{live}/x")
    await sites.unsent.apply(force=True)
    assert (await sites.paris.ask("read", f"{deleted}/x"))["version"] == 2
    assert await sites.listed() == {}


async def test_forced_change_makes_no_key_of_a_vault_exportable() -> None:
    sites = await failover_with_object("transit")
    await sites.london.ask("update", "transit/keys/x/config", {"exportable": True})
    await sites.paris.ask("update", "transit/config/recovery", {"azure_vault": True})
    await sites.unsent.apply(force=True)
    assert not (await sites.paris.ask("read", "transit/keys/x"))["exportable"]


@pytest.mark.parametrize(
    "repair",
    [
        ("update", "transit/recover-both/x", {"rename_deleted": "y"}),
        ("update", "transit/recover-both/x", {"rename_live": "y"}),
        ("update", "transit/recover/x"),
        ("delete", "transit/deleted/x"),
    ],
)
async def test_key_that_is_both_live_and_deleted_keeps_its_material(repair: tuple[Any, ...]) -> None:
    sites = await failover_with_object("transit")
    await sites.london.ask("update", "transit/keys/x/rotate")
    await sites.paris.ask("delete", "transit/versions/x")
    copied = [Put(key, record[8:]) for part in sites.parts() for key, record in part.records]
    await sites.commit(Batch(puts=tuple(copied)))  # as earlier releases re-applied it
    await sites.paris.ask(*repair)
    for version in (1, 2):
        request = "update", "transit/hmac/x", {"input": "aGk=", "key_version": version}
        assert await sites.paris.ask(*request) == await sites.london.ask(*request)
    with pytest.raises(NotFound):
        await sites.paris.ask("read", "transit/deleted/x")
