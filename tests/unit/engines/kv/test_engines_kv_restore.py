"""`sys/kv/restore`, from version history and from snapshots."""

import json
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest import mock

import pytest
from support.node.core_node import run_due_work
from support.node.kv import KvNode, rule

from holdfast.engines.kv.restore import erasures
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied, Unauthenticated
from holdfast.storage.batch import Batch, Put
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

SUDO = rule("sys/kv/restore", '"update", "sudo"') + rule("sys/mounts/*") + rule("secret/*") + rule("plain/*")


async def restore(rig: KvNode, path: str, at: str, token: str = "", **parameters: Any) -> dict[str, dict[str, Any]]:
    """Return the results by path."""
    more = {"namespace": parameters.pop("namespace", ""), "token": token or rig.token}
    results = await rig.pages("restore", {"path": path, "at": at, **parameters}, **more)
    assert len({result["path"] for result in results}) == len(results)
    return {result["path"]: result for result in results}


async def outcomes(rig: KvNode, path: str, at: str, token: str = "", **parameters: Any) -> dict[str, str]:
    """Return the action, or the reason of the failure, by the secret's path in its mount."""
    results = await restore(rig, path, at, token, **parameters)
    return {path.partition("/")[2]: result["reason"] or result["action"] for path, result in results.items()}


async def test_a_folder_is_previewed_restored_with_new_versions_and_the_restore_is_undone() -> None:
    rig = await KvNode().bootstrap()
    for name in ("changed", "same", "deleted", "recoverable", "revived", "reverted"):
        await rig.put(f"secret/app/{name}", "old")
    await rig.ask("delete", "secret/data/app/revived")
    at = rig.now()
    for name in ("app/changed", "app/sub/added", "app/revived", "app/reverted", "outside"):
        await rig.put(f"secret/{name}", "new")
    await rig.put("secret/app/reverted", "old")
    await rig.ask("delete", "secret/data/app/deleted")
    await rig.ask("delete", "secret/metadata/app/recoverable", {"recovery_window": "1h"})
    before_restore, records = rig.now(), dict(rig.consensus.records)
    preview = await restore(rig, "secret/app/", at, preview=True, limit=2)
    assert rig.consensus.records == records
    assert await restore(rig, "secret/app/", at, limit=2) == preview
    assert preview["secret/app/changed"] | {"from_version": 1, "new_version": 3} == preview["secret/app/changed"]
    values = {name: await rig.value(f"secret/{name}") for name in await rig.names("secret")}
    old = dict.fromkeys(("app/changed", "app/same", "app/deleted", "app/recoverable", "app/reverted"), "old")
    assert values == {**old, "app/revived": None, "app/sub/added": None, "outside": "new"}
    assert set((await outcomes(rig, "secret/app/", at)).values()) == {"unchanged"}
    await restore(rig, "secret/app/", before_restore)
    assert [await rig.value(f"secret/app/{name}") for name in ("changed", "sub/added", "deleted")] == [
        "new",
        "new",
        None,
    ]


async def test_keep_newer_leaves_secrets_that_were_created_later() -> None:
    rig = await KvNode().bootstrap()
    at = rig.now()
    await rig.put("secret/a", "new")
    assert await outcomes(rig, "secret/", at, keep_newer=True) == {"a": "unchanged"}


async def test_restore_preserves_value_format_and_attributes_under_current_key() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("transit/keys/k")
    await rig.write("secret/data/text", {"text": '{ "a": 1.10 }', "content_type": "application/json"})
    await rig.write("secret/data/bytes", {"binary": "/wA="})
    at = rig.now()
    for name in ("text", "bytes"):
        await rig.write(f"secret/data/{name}", {"data": {}, "settings": {"key": "transit/k"}})
    await restore(rig, "secret/", at)
    text = await rig.ask("read", "secret/data/text", {"details": True})
    assert (text["text"], text["metadata"]["content_type"]) == ('{ "a": 1.10 }', "application/json")
    assert (await rig.ask("read", "secret/data/bytes"))["data"] == {"value_base64": "/wA="}
    with pytest.raises(PermissionDenied):
        await rig.ask("read", "secret/data/text", token=await rig.create_token(rule("secret/*")))


async def test_pruning_needs_confirmation() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("secret/config", {"max_versions": 2})
    await rig.put("secret/a", "1")
    at = rig.now()
    await rig.put("secret/a", "2")
    assert (await restore(rig, "secret/a", at, preview=True))["secret/a"]["prunes"] == [1]
    assert await outcomes(rig, "secret/a", at) == {"a": "NEEDS_PRUNE"}
    assert await rig.value("secret/a") == "2"
    assert await outcomes(rig, "secret/a", at, prune=True) == {"a": "write"}


async def test_restore_obeys_current_check_and_set_requirement() -> None:
    rig = await KvNode().bootstrap()
    for name in "ab":
        await rig.put(f"secret/{name}", "1")
    at = rig.now()
    for name in "ab":
        await rig.put(f"secret/{name}", "2")
    await rig.write("secret/config", {"cas_required": True})
    assert await outcomes(rig, "secret/", at) == {"a": "NEEDS_CAS", "b": "NEEDS_CAS"}
    assert await outcomes(rig, "secret/", at, cas={"secret/a": 1}) == {"a": "CONFLICT"}
    assert await outcomes(rig, "secret/", at, cas={"secret/a": 2}) == {"a": "write"}
    assert await rig.value("secret/b") == "2"
    with pytest.raises(InvalidArgument, match="within path"):
        await restore(rig, "secret/a", at, cas={"secret/b": 2})


@pytest.mark.parametrize(
    "restriction",
    [
        rule("secret/metadata/a", '"list"'),
        rule("secret/data/a", '"read"'),
        rule("secret/data/a", '"update"'),
        rule("secret/data/a", more='denied_parameters = { "version" = [] }'),
        rule("secret/data/a", more='denied_parameters = { "data" = [{ "v" = "1" }] }'),
        rule("secret/data/a", more='mfa_methods = ["totp"]'),
        rule("secret/undelete/a", '"deny"'),
    ],
)
async def test_restore_obeys_current_policies(restriction: str) -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    at = rig.now()
    await rig.ask("delete", "secret/data/a")
    assert await outcomes(rig, "secret/", at, await rig.create_token(rule("secret/*"), restriction)) == {
        "a": "PERMISSION_DENIED"
    }
    assert await outcomes(rig, "secret/", at, await rig.create_token(rule("secret/*"))) == {"a": "write"}


async def test_secrets_unrecoverable_from_history_are_reported() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("secret/metadata/pruned", {"max_versions": 1})
    names = ("pruned", "destroyed", "disabled", "recreated", "tagged", "pending")
    for name in names:
        await rig.put(f"secret/{name}", "old")
    await rig.write("secret/data/pending", {"data": {"v": "untested"}, "stages": ["AWSPENDING"]})
    at = rig.now()
    await rig.ask("delete", "secret/metadata/recreated")
    for name in names[:-1]:
        await rig.put(f"secret/{name}", "new")
    await rig.write("secret/destroy/destroyed", {"versions": [1]})
    await rig.write("secret/attributes/disabled", {"version": 1, "enabled": False})
    for name in ("tagged", "pending"):
        await rig.write(f"secret/metadata/{name}", {"custom_metadata": {"a": "b"}})
    results = await restore(rig, "secret/", at, preview=True)
    assert "custom metadata" in results["secret/tagged"]["notes"][0]
    assert results["secret/pending"]["from_version"] == 1
    assert await outcomes(rig, "secret/", at) == {
        "pruned": "HISTORY_GONE",
        "destroyed": "DESTROYED",
        "disabled": "FAILED_PRECONDITION",
        "recreated": "HISTORY_GONE",
        "tagged": "write",
        "pending": "unchanged",
    }


async def test_restore_page_does_not_depend_on_unchanged_secrets() -> None:
    rig = await KvNode().bootstrap()
    for name in ("a", "busy"):
        await rig.put(f"secret/{name}", "1")
    at = rig.now()
    await rig.put("secret/a", "2")
    assert await outcomes(rig, "secret/", at) == {"a": "write", "busy": "unchanged"}
    depends_on = {precondition.key for precondition in rig.consensus.proposed[-1].preconditions}
    folder = f"shared/mount/{(await rig.ask('read', 'sys/mounts/secret'))['uuid']}/meta"
    assert [rig.barrier.physical(f"{folder}/{name}") in depends_on for name in ("a", "busy")] == [True, False]


async def test_a_future_time_is_rejected() -> None:
    rig = await KvNode().bootstrap()
    with pytest.raises(InvalidArgument, match="future"):
        await restore(rig, "secret/", (datetime.fromtimestamp(rig.time, UTC) + timedelta(hours=1)).isoformat())


# Snapshots


@pytest.mark.parametrize(("destroyed", "expected"), [(1, ["DESTROYED", "write"]), (9, ["write", "write"])])
async def test_destroying_a_pruned_version_counts_for_no_later_one(destroyed: int, expected: list[str]) -> None:
    rig = await KvNode().bootstrap()
    await rig.write("secret/config", {"max_versions": 1})
    moments = []
    for value in ("leaked", "replacement"):
        await rig.put("secret/a", value)
        moments.append((rig.now(), rig.snapshot()))
    await rig.write("secret/destroy/a", {"versions": [destroyed]})
    await rig.put("secret/a", "mistake")
    results = [await outcomes(rig, "secret/a", at, snapshot=snapshot, prune=True) for at, snapshot in moments]
    assert [result["a"] for result in results] == expected


async def test_a_pruned_version_comes_from_a_snapshot_with_sudo() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("secret/config", {"max_versions": 2})
    await rig.put("secret/a", "0")
    earlier = rig.snapshot()
    await rig.put("secret/a", "1")
    at = rig.now()
    await rig.put("secret/a", "2")
    later = rig.snapshot()
    await rig.put("secret/a", "3", "4")
    plain, sudo = await rig.create_token(rule("secret/*"), rule("sys/kv/restore")), await rig.create_token(SUDO)
    assert await outcomes(rig, "secret/a", at, plain) == {"a": "HISTORY_GONE"}
    assert await outcomes(rig, "secret/a", at, sudo, snapshot="none") == {"a": "HISTORY_GONE"}
    with pytest.raises(PermissionDenied, match="sudo"):
        await restore(rig, "secret/a", at, plain, snapshot=later)
    inexact = (await restore(rig, "secret/a", at, sudo, snapshot=earlier, preview=True))["secret/a"]
    assert (inexact["from_version"], "when the snapshot was taken" in inexact["notes"][0]) == (1, True)
    rig.snapshots.loading = 2
    exact = (await restore(rig, "secret/a", at, sudo, prune=True))["secret/a"]
    assert (exact["source"], exact["notes"], await rig.value("secret/a")) == (later, [], "1")


@pytest.mark.parametrize("collected", [False, True])
async def test_a_disabled_mount_is_restored_with_its_restrictions_but_no_token(collected: bool) -> None:
    rig = await KvNode().bootstrap()
    for name in ("a", "sub/b", "destroyed", "purged"):
        await rig.put(f"secret/{name}", "obsolete", name)
    await rig.write("secret/metadata/a", {"max_versions": 4, "custom_metadata": {"owner": "ops"}})
    statement = {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::1:role/guest"}, "Action": "*"}
    policy = {"policy": json.dumps({"Statement": statement})}
    await rig.write("secret/resource-policy/a", policy)
    await rig.write("secret/config", {"cas_required": True})
    await rig.write("sys/mounts/secret/tune", {"max_lease_ttl": "2h"})
    sudo, revoked, at = await rig.create_token(SUDO), await rig.create_token(rule("secret/*")), rig.now()
    rig.snapshot()
    await rig.write("secret/destroy/a", {"versions": [1]})
    await rig.write("secret/destroy/destroyed", {"versions": [2]})
    await rig.ask("delete", "secret/metadata/purged")
    await rig.ask("delete", "sys/mounts/secret")
    if collected:
        await run_due_work(rig.housekeeper())
    with pytest.raises(NotFound, match="needs sudo"):
        await restore(rig, "secret/", at, revoked)
    await rig.write("auth/token/revoke", {"token": revoked})
    expected = {"a": "write", "sub/b": "write", "destroyed": "DESTROYED", "purged": "DESTROYED"}
    assert await outcomes(rig, "secret/", at, sudo, preview=True, limit=1) == expected
    assert "secret/" not in await rig.ask("read", "sys/mounts")
    assert await outcomes(rig, "secret/", at, sudo, limit=1) == expected
    assert [await rig.value(f"secret/{name}") for name in await rig.names("secret")] == ["a", "sub/b"]
    metadata = await rig.ask("read", "secret/metadata/a")
    assert (metadata["max_versions"], metadata["custom_metadata"]) == (4, {"owner": "ops"})
    assert await rig.ask("read", "secret/resource-policy/a") == policy
    assert (await rig.ask("read", "secret/config"))["cas_required"]
    assert (await rig.ask("read", "sys/mounts/secret/tune"))["max_lease_ttl"] == 7200
    with pytest.raises(Unauthenticated):
        await rig.value("secret/a", token=revoked)


async def test_destroyed_and_purged_values_need_a_root_token_and_the_flag() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("secret/config", {"max_versions": 2})
    names = ("destroyed", "destroyed-then-pruned", "purged", "recreated", "moved")
    for name in names:
        await rig.put(f"secret/{name}", "old")
    at = rig.now()
    rig.snapshot()
    for name in names[:2]:
        await rig.write(f"secret/destroy/{name}", {"versions": [1]})
    await rig.put("secret/destroyed-then-pruned", "2", "3")
    for name in ("purged", "recreated"):
        await rig.write(f"secret/purge/{name}")
    await rig.write("sys/kv/move", {"source": "secret/moved", "destination": "other/"})
    for name in ("recreated", "moved"):
        await rig.put(f"secret/{name}", "new")
    sudo = await rig.create_token(SUDO)
    for token in (sudo, rig.token):
        assert await outcomes(rig, "secret/", at, token, prune=True) == dict.fromkeys(names, "DESTROYED")
    with pytest.raises(PermissionDenied, match="root token"):
        await restore(rig, "secret/", at, sudo, recover_destroyed=True)
    await restore(rig, "secret/", at, recover_destroyed=True, prune=True)
    assert {await rig.value(f"secret/{name}") for name in names} == {"old"}


async def test_a_value_that_was_restored_and_then_destroyed_stays_destroyed() -> None:
    rig = await KvNode().bootstrap()
    for name in ("leaked", "other"):
        await rig.put(f"secret/{name}", "1")
    at, first = rig.now(), rig.snapshot()
    await rig.ask("delete", "sys/mounts/secret")
    await restore(rig, "secret/", at, snapshot=first)
    later, second = rig.now(), rig.snapshot()
    await rig.ask("delete", "sys/mounts/secret")
    await restore(rig, "secret/", later, snapshot=second)
    await rig.write("secret/destroy/leaked", {"versions": [1]})
    await rig.ask("delete", "sys/mounts/secret")
    await run_due_work(rig.housekeeper())
    assert await outcomes(rig, "secret/", at, snapshot=first) == {"leaked": "DESTROYED", "other": "write"}


async def test_restore_distinguishes_moved_history_from_destination_history() -> None:
    rig = await KvNode().bootstrap()
    for name in ("production", "staging"):
        await rig.put(f"secret/{name}", name)
    at = rig.now()
    rig.snapshot()
    await rig.put("secret/staging", "promoted")
    await rig.ask("delete", "secret/metadata/production")
    await rig.write("sys/kv/copy", {"source": "secret/staging", "destination": "secret/copy"})
    await rig.write("sys/kv/move", {"source": "secret/staging", "destination": "secret/production"})
    after_move = rig.now()
    rig.snapshot()
    assert "at its old path" in (await restore(rig, "secret/copy", at))["secret/copy"]["notes"][0]
    assert await outcomes(rig, "secret/production", at, snapshot="none") == {"production": "HISTORY_GONE"}
    assert await outcomes(rig, "secret/production", at) == {"production": "DESTROYED"}
    await restore(rig, "secret/production", at, recover_destroyed=True)
    assert await rig.value("secret/production") == "production"
    await restore(rig, "secret/production", after_move)
    assert await rig.value("secret/production") == "promoted"


async def test_secret_replaced_by_older_release_is_not_treated_as_new() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "old")
    at = rig.now()
    rig.snapshot(min(FeatureLevel))
    with mock.patch("holdfast.engines.kv.records.record_erasure"):  # older releases keep no log
        await rig.ask("delete", "secret/metadata/a")
    for name in ("a", "added"):
        await rig.put(f"secret/{name}", "new")
    assert await outcomes(rig, "secret/", at) == {"a": "DESTROYED", "added": "delete"}
    await restore(rig, "secret/", at, recover_destroyed=True)
    assert await rig.value("secret/a") == "old"


async def test_a_secret_that_was_overwritten_before_versioning_was_enabled_comes_from_a_snapshot() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("plain/a", {"v": "old"})
    at = rig.now()
    rig.snapshot()
    await rig.write("plain/a", {"v": "newer"})
    await rig.write("sys/mounts/plain/tune", {"options": {"version": "2"}})
    await rig.put("plain/a", "newest")
    await restore(rig, "plain/a", at)
    assert await rig.value("plain/a") == "old"


@pytest.mark.parametrize("cause", ["older release", "full log", "another cluster"])
async def test_value_is_treated_as_destroyed_if_log_is_inconclusive(
    cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    rig = await KvNode().bootstrap()
    await rig.write("secret/config", {"max_versions": 1})
    await rig.put("secret/a", "1")
    at = rig.now()
    rig.snapshot(
        min(FeatureLevel) if cause == "older release" else FeatureLevel.V0_3, is_foreign=cause == "another cluster"
    )
    if cause == "full log":
        monkeypatch.setattr(erasures, "ENTRIES_MAX", 0)
        await rig.write("secret/destroy/a", {"versions": [1]})
    await rig.put("secret/a", "2")
    assert await outcomes(rig, "secret/a", at, prune=True) == {"a": "DESTROYED"}


async def test_a_snapshot_gives_no_access_to_a_moved_mount_or_an_earlier_namespace() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("sys/namespaces/team")
    await rig.write("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}}, namespace="team")
    for namespace in ("", "team"):
        await rig.put("secret/a", namespace, namespace=namespace)
    at = rig.now()
    rig.snapshot()
    await rig.ask("delete", "sys/mounts/secret", namespace="team")
    tenant = await rig.create_token(SUDO, namespace="team")
    await restore(rig, "secret/", at, tenant, namespace="team")
    assert await rig.value("secret/a", namespace="team") == "team"
    await rig.ask("delete", "sys/namespaces/team")
    await rig.write("sys/namespaces/team")
    await rig.write("sys/remount", {"from": "secret", "to": "restricted"})
    for namespace in ("", "team"):
        await rig.write("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}}, namespace=namespace)
        assert await outcomes(rig, "secret/", at, namespace=namespace, recover_destroyed=True) == {}
    await rig.ask("delete", "restricted/metadata/a")
    assert await outcomes(rig, "restricted/", at, recover_destroyed=True) == {"a": "write"}


@pytest.mark.both_modes
async def test_snapshot_reveals_nothing_that_current_policies_deny(vault_mode: bool) -> None:
    rig = await KvNode().bootstrap()
    for name in ("closed/hidden", "denied", "guarded"):
        await rig.put(f"secret/{name}", "1")
    statement = {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:GetSecretValue"}
    await rig.write("secret/resource-policy/guarded", {"policy": json.dumps({"Statement": statement})})
    at = rig.now()
    rig.snapshot()
    await rig.ask("delete", "sys/mounts/secret")
    closed = "secret/metadata/closed" + ("/" if vault_mode else "/*")  # the modes match lists differently
    token = await rig.create_token(SUDO, rule(closed, '"deny"'), rule("secret/data/denied", '"create"'))
    assert await outcomes(rig, "secret/", at, token) == dict.fromkeys(
        ("closed/", "denied", "guarded"), "PERMISSION_DENIED"
    )


async def test_kv_version_1_is_restored_from_a_snapshot_and_overwriting_needs_confirmation() -> None:
    rig = await KvNode().bootstrap()
    for name in ("changed", "same", "deleted"):
        await rig.write(f"plain/{name}", {"v": "old"})
    at = rig.now()
    rig.snapshot()
    for name in ("changed", "added"):
        await rig.write(f"plain/{name}", {"v": "new"})
    await rig.ask("delete", "plain/deleted")
    expected = {"changed": "NEEDS_PRUNE", "same": "unchanged", "deleted": "DESTROYED", "added": "HISTORY_GONE"}
    assert await outcomes(rig, "plain/", at) == expected
    await restore(rig, "plain/", at, prune=True, recover_destroyed=True)
    assert [(await rig.ask("read", f"plain/{name}"))["v"] for name in expected] == ["old", "old", "old", "new"]


async def test_a_folder_restore_warns_about_secrets_that_it_cannot_find() -> None:
    rig = await KvNode().bootstrap()
    rig.snapshot()
    request = {"path": "secret/", "at": rig.now()}

    async def warnings(token: str) -> str:
        response = await rig.core.handle(rig.request("update", "sys/kv/restore", request, token=token))
        return " ".join(response.warnings)

    assert "need sudo" in await warnings(await rig.create_token(rule("secret/*")))
    assert "created later" in await warnings(rig.token)
    rig.snapshot()
    assert not await warnings(rig.token)


async def test_a_damaged_snapshot_fails_the_secret_and_not_the_node() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    mount = (await rig.ask("read", "sys/mounts/secret"))["uuid"]
    txn = Transaction(rig.consensus, rig.barrier)
    (secret_id,) = await txn.list(f"shared/mount/{mount}/versions")
    at = rig.now()
    rig.snapshot(without=txn.physical(f"shared/mount/{mount}/versions/{secret_id}1"))
    await rig.ask("delete", "sys/mounts/secret")
    assert "cannot be read" in (await restore(rig, "secret/", at))["secret/a"]["error"]


@pytest.mark.parametrize("at", ["90m", "90 minutes ago"])
async def test_a_relative_time_is_the_same_on_every_page(at: str) -> None:
    rig = await KvNode().bootstrap()
    for name in "abc":
        await rig.put(f"secret/{name}", "old")
    rig.time += 90 * 60
    pages = [await rig.write("sys/kv/restore", {"path": "secret/", "at": at, "limit": 1})]
    rig.time += 600
    pages.append(await rig.write("sys/kv/restore", {"path": "secret/", "at": at, "after": pages[0]["next"]}))
    assert [len(page["results"]) for page in pages] == [1, 2]
    assert {datetime.fromisoformat(page["at"]).timestamp() for page in pages} == {rig.time - 601 - 90 * 60}
    with pytest.raises(InvalidArgument, match="at has no time zone"):
        await rig.write("sys/kv/restore", {"path": "secret/", "at": "2026-03-22 14:05"})


@pytest.mark.parametrize("writer", ["data", "import"])
@pytest.mark.parametrize(
    ("withdrawal", "expected"),
    [
        (("attributes", {"version": 1, "enabled": False}), "DESTROYED"),
        (("delete", {"versions": [1]}), "DESTROYED"),
        (("metadata", {}), "write"),
    ],
)
async def test_pruning_does_not_make_a_withdrawn_version_restorable(
    writer: str, withdrawal: tuple[str, dict[str, Any]], expected: str
) -> None:
    rig = await KvNode().bootstrap()
    await rig.write("secret/config", {"max_versions": 2})
    await rig.put("secret/a", "old")
    at = rig.now()
    rig.snapshot()
    await rig.write(f"secret/{withdrawal[0]}/a", withdrawal[1])
    for number in (2, 3):
        version = {"version": number, "data": {"v": "new"}}
        await rig.write(f"secret/{writer}/a", {"versions": [version]} if writer == "import" else {"data": {"v": "new"}})
    assert await outcomes(rig, "secret/a", at, await rig.create_token(SUDO), prune=True) == {"a": expected}


async def test_a_pruned_version_that_expired_on_schedule_is_restorable_with_undelete() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("secret/config", {"max_versions": 1, "delete_version_after": "1h"})
    await rig.put("secret/a", "old")
    at = rig.now()
    rig.snapshot()
    rig.time += 7200
    await rig.put("secret/a", "new")
    token = await rig.create_token(SUDO, rule("secret/undelete/*", '"deny"'))
    assert await outcomes(rig, "secret/a", at, token, prune=True) == {"a": "PERMISSION_DENIED"}
    assert await outcomes(rig, "secret/a", at, await rig.create_token(SUDO), prune=True) == {"a": "write"}


async def test_unversioned_secret_that_an_older_one_replaced_is_not_reported_as_unchanged() -> None:
    rig = await KvNode().bootstrap()
    for name in ("staging", "production"):
        await rig.write(f"plain/{name}", {"v": name})
    at = rig.now()
    rig.snapshot()
    await rig.ask("delete", "plain/production")
    await rig.write("sys/kv/copy", {"source": "plain/staging", "destination": "plain/production"})
    assert await outcomes(rig, "plain/", at) == {"staging": "unchanged", "production": "DESTROYED"}
    await restore(rig, "plain/", at, recover_destroyed=True, prune=True)
    assert await rig.ask("read", "plain/production") == {"v": "production"}


async def rewind(rig: KvNode, records: dict[bytes, Any]) -> None:
    """Give the earlier records their values again, as a cluster restore does."""
    puts = tuple(Put(key, record.value) for key, record in records.items() if record != rig.consensus.records.get(key))
    await rig.consensus.propose(Batch(puts=puts), timeout_s=1)


@pytest.mark.parametrize("since", ["nothing", "same number", "destroyed number", "same value"])
async def test_named_snapshot_has_the_value_that_a_cluster_restore_removed(since: str) -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "old")
    records = dict(rig.consensus.records)
    await rig.put("secret/a", "lost")
    at = rig.now()
    safety_copy = rig.snapshot()
    await rewind(rig, records)
    assert await rig.value("secret/a") == "old"
    if since != "nothing":
        await rig.put("secret/a", "lost" if since == "same value" else "other")
        assert await outcomes(rig, "secret/a", rig.now(), snapshot=safety_copy) == {"a": "unchanged"}
    if since == "destroyed number":
        later = rig.now()
        await rig.write("secret/destroy/a", {"versions": [2]})
        options = {"snapshot": safety_copy, "recover_destroyed": True}
        assert await outcomes(rig, "secret/a", later, **options) == {"a": "HISTORY_GONE"}
        return
    expected = "unchanged" if since == "same value" else "write"
    assert await outcomes(rig, "secret/a", at, snapshot=safety_copy) == {"a": expected}
    assert await rig.value("secret/a") == "lost"
