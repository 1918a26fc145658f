"""`sys/kv/copy` and `sys/kv/move`."""

import asyncio
import json
from contextlib import nullcontext
from typing import Any

import pytest
from support.node.core_node import request_id
from support.node.engines import ROTATOR_URL
from support.node.feature_levels import set_level
from support.node.kv import ALL, KvNode, rule

from holdfast.cluster.runtime import Runtime
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    Overloaded,
    PermissionDenied,
    Unauthenticated,
)
from holdfast.storage.feature_level import FeatureLevel

CLIENT = "10.0.0.1:4000"
EVERYTHING = rule("secret/*") + rule("other/*")
APPROVAL = 'control_group = { factor "ops" { identity { group_names = ["ops"]\n approvals = 1 } } }'


async def move(rig: KvNode, source: str, destination: str, verb: str = "move", **more: Any) -> dict[str, Any]:
    page = await rig.write(f"sys/kv/{verb}", {"source": source, "destination": destination}, **more)
    return dict(page["results"][0])


def denial(action: str) -> dict[str, str]:
    statement = {"Effect": "Deny", "Principal": "*", "Action": f"secretsmanager:{action}"}
    return {"policy": json.dumps({"Statement": statement})}


@pytest.mark.parametrize("mount", ["secret", "other"])
async def test_a_move_keeps_history_attributes_and_restrictions(mount: str) -> None:
    rig = await KvNode().bootstrap()
    await rig.write("transit/keys/k")
    await rig.put("secret/a", "destroyed", "deleted")
    await rig.write("secret/data/a", {"text": "off", "enabled": False, "content_type": "text/plain", "tags": {"t": ""}})
    await rig.write(
        "secret/data/a", {"data": {"v": "now"}, "settings": {"key": "transit/k"}, "stages": ["AWSCURRENT", "blue"]}
    )
    await rig.write("secret/destroy/a", {"versions": [1]})
    await rig.write("secret/delete/a", {"versions": [2]})
    await rig.write("secret/metadata/a", {"max_versions": 7, "cas_required": True, "description": "d"})
    await rig.write("secret/resource-policy/a", denial("TagResource"))
    before = await rig.ask("read", "secret/metadata/a", {"details": True})
    await move(rig, "secret/a", f"{mount}/b")
    after = await rig.ask("read", f"{mount}/metadata/b", {"details": True})
    own_id = {"id", "arn_suffix", "suffix"}
    assert {k: v for k, v in after.items() if k not in own_id} == {k: v for k, v in before.items() if k not in own_id}
    assert await rig.value(f"{mount}/b") == "now"
    assert await rig.ask("read", f"{mount}/resource-policy/b") == denial("TagResource")
    await rig.write(f"{mount}/undelete/b", {"versions": [2]})
    assert await rig.value(f"{mount}/b", 2) == "deleted"
    assert "a" not in await rig.names("secret")


@pytest.mark.parametrize("mount", ["secret", "other"])
async def test_a_moved_secret_keeps_rotating_and_a_copy_does_not(mount: str) -> None:
    rig = await KvNode().bootstrap()
    await rig.write("secret/data/a", {"data": {"password": "old"}})
    await rig.write("secret/rotators/default", {"type": "password"})
    await rig.write("secret/rotation/a", {"after_days": 1, "immediately": False})
    assert "not rotated" in (await move(rig, "secret/a", f"{mount}/copy", "copy"))["notes"][0]
    if mount == "other":
        with pytest.raises(InvalidArgument, match="no rotator"):
            await move(rig, "secret/a", "other/b")
        await rig.write("other/rotators/default", {"type": "password"})
    await move(rig, "secret/a", f"{mount}/b")
    work = rig.periodic_work(KvEngine())
    for seconds in (2 * 86_400, *[20] * 6):
        rig.time += seconds
        for _ in range(20):
            await work.step()
    assert (await rig.ask("read", f"{mount}/data/b"))["data"]["password"] != "old"
    assert (await rig.ask("read", f"{mount}/data/copy"))["data"]["password"] == "old"
    await rig.write(f"{mount}/rotation/b")
    with pytest.raises(FailedPrecondition, match="being rotated"):
        await move(rig, f"{mount}/b", f"{mount}/c")


async def test_transferred_secret_inherits_source_mount_restrictions() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    await rig.write("secret/config", {"cas_required": True, "max_versions": 3, "delete_version_after": "1h"})
    await move(rig, "secret/a", "other/")
    metadata = await rig.ask("read", "other/metadata/a")
    assert (metadata["cas_required"], metadata["max_versions"], metadata["delete_version_after"]) == (True, 3, "1h0m0s")


async def test_transfer_needs_only_read_delete_and_create_capabilities() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1", "2")
    token = await rig.create_token(
        rule("secret/data/a", '"read"'), rule("secret/metadata/a", '"read", "delete"'), rule("other/data/b", '"create"')
    )
    assert (await move(rig, "secret/a", "other/b", token=token))["status"] == "moved"


@pytest.mark.parametrize(
    "restriction",
    [
        rule("secret/data/a", '"deny"'),
        rule("secret/data/a", more='denied_parameters = { "version" = [] }'),
        rule("secret/data/a", more='min_wrapping_ttl = "1m"'),
        rule("secret/data/a", more=APPROVAL),
        rule("secret/data/a", more='mfa_methods = ["totp"]'),
        rule("secret/metadata/a", '"read"'),
        rule("secret/metadata/a", '"delete"'),
        rule("secret/purge/a", '"deny"'),
        rule("secret/undelete/a", '"read"'),
        rule("secret/attributes/a", '"read"'),
        rule("secret/resource-policy/a", '"deny"'),
        rule("other/data/b", '"update"'),
        rule("other/data/b", more=APPROVAL),
        rule("other/data/b", more='denied_parameters = { "data" = [{ "v" = "1" }] }'),
        rule("other/metadata/b", more='denied_parameters = { "max_versions" = [] }'),
        rule("other/resource-policy/b", '"read"'),
        rule("sys/kv/move", '"deny"'),
    ],
)
async def test_move_cannot_bypass_policy_rule(restriction: str) -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1", "2", "3")
    await rig.write("secret/delete/a", {"versions": [1]})
    await rig.write("secret/attributes/a", {"version": 2, "enabled": False})
    await rig.write("secret/metadata/a", {"max_versions": 5})
    await rig.write("secret/resource-policy/a", denial("TagResource"))
    with pytest.raises(PermissionDenied):
        await move(rig, "secret/a", "other/b", token=await rig.create_token(EVERYTHING, restriction))
    assert (await rig.names("secret"), await rig.names("other")) == (["a"], [])
    await move(rig, "secret/a", "other/b", token=await rig.create_token(EVERYTHING))


@pytest.mark.parametrize("path", ["secret/a", "secret/data/a", "other/b", "other/data/"])
async def test_move_cannot_bypass_network_rule(path: str) -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    await rig.write(
        "sys/network-rules/rule/r", {"path": path, "cidrs": ["192.0.2.0/24"], "mode": "enforced"}, remote_address=CLIENT
    )
    with pytest.raises(PermissionDenied, match="network rules"):
        await move(rig, "secret/a", "other/b", remote_address=CLIENT)
    await move(rig, "secret/a", "other/b", remote_address="192.0.2.1:4000")


@pytest.mark.parametrize("action", ["GetSecretValue", "DescribeSecret", "DeleteSecret"])
async def test_move_cannot_bypass_resource_policy(action: str) -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    await rig.write("secret/resource-policy/a", denial(action))
    with pytest.raises(PermissionDenied, match="resource policy"):
        await move(rig, "secret/a", "secret/b", token=await rig.create_token(EVERYTHING))


async def test_move_cannot_bypass_recovery_window_or_purge_protection() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    await rig.write("secret/config", {"recovery_window": "1h"})
    token = await rig.create_token(rule("secret/data/*"), rule("secret/metadata/*"))
    with pytest.raises(PermissionDenied, match="purge/<path>"):
        await move(rig, "secret/a", "secret/b", token=token)
    await rig.write("secret/config", {"purge_protection": True})
    assert "purge protection" in (await move(rig, "secret/a", "secret/b", token=token))["notes"][0]
    assert await rig.value("secret/a") is None
    assert (await move(rig, "secret/a", "secret/b", token=token))["status"] == "unchanged"
    await rig.write("secret/metadata/b", {"max_versions": 1}, token=token)
    await rig.put("secret/b", "2", token=token)
    await rig.write("secret/recover/a")
    assert await rig.value("secret/a") == "1"


@pytest.mark.parametrize("quota_path", ["", "secret/", "other/"])
@pytest.mark.parametrize("verb", ["copy", "move"])
async def test_a_rate_limit_counts_each_secret_once(verb: str, quota_path: str) -> None:
    now = [0.0]
    rig = await KvNode(rate_limiter=RateLimiter(runtime=Runtime(monotonic=lambda: now[0]))).bootstrap()
    for name in "abcde":
        await rig.put(f"secret/app/{name}", "1", "2", "3")
    await rig.write("sys/quotas/rate-limit/q", {"path": quota_path, "rate": 2, "interval": "1h"})
    request, pages = {"source": "secret/app/", "destination": "other/app/", "after": ""}, []
    for _ in range(3):
        page = await rig.write(f"sys/kv/{verb}", request)
        pages.append(len(page["results"]))
        if page["next"]:
            request["after"] = page["next"]
            with pytest.raises(Overloaded, match="rate limit"):
                await rig.write(f"sys/kv/{verb}", request)
        now[0] += 3600
    assert (pages, page["next"]) == ([2, 2, 1], "")


async def test_secrets_do_not_leave_a_local_or_filtered_mount() -> None:
    def reject(_source: str, _destination: str) -> None:
        raise FailedPrecondition("a replication filter")

    rig = await KvNode(reject).bootstrap()
    await rig.write("sys/mounts/here", {"type": "kv", "options": {"version": "2"}, "local": True})
    for mount, reason in (("here", "local mount"), ("secret", "replication filter")):
        await rig.put(f"{mount}/a", "1")
        with pytest.raises(FailedPrecondition, match=reason):
            await move(rig, f"{mount}/a", "other/a", "copy")
        await move(rig, f"{mount}/a", f"{mount}/b")


async def test_mounts_that_the_token_cannot_use_look_like_missing_ones() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    await rig.write("sys/namespaces/team")
    await rig.write("sys/mounts/kv", {"type": "kv", "options": {"version": "2"}}, namespace="team")
    token, messages = await rig.create_token(rule("secret/*"), rule("team/*"), rule("transit/*")), set()
    for destination in ("other/a", "missing/a", "team/kv/a", "transit/keys/a"):
        with pytest.raises(NotFound) as raised:
            await move(rig, "secret/a", destination, token=token)
        messages.add(raised.value.message)
    assert len(messages) == 1
    await rig.put("kv/a", "1", namespace="team")
    await move(rig, "kv/a", "kv/b", token=token, namespace="team")
    assert await rig.value("kv/b", namespace="team") == "1"


@pytest.mark.parametrize("verb", ["move", "copy"])
async def test_folder_transfer_reports_failures_and_resumes(verb: str) -> None:
    rig = await KvNode().bootstrap()
    for name in ("a", "a/b", "c/d/e", "taken", "denied", "closed/x"):
        await rig.put(f"secret/app/{name}", name)
    await rig.put("other/new/taken", "first")
    token = await rig.create_token(
        EVERYTHING, rule("secret/data/app/denied", '"deny"'), rule("secret/metadata/app/closed*", '"read"')
    )
    request = {"source": "secret/app/", "destination": "other/new/", "limit": 2}
    records = dict(rig.consensus.records)
    preview = await rig.pages(verb, {**request, "preview": True}, token=token)
    assert rig.consensus.records == records
    results = await rig.pages(verb, request, token=token)
    assert results == preview
    assert {result["source"]: result["reason"] for result in results if result["status"] == "failed"} == {
        "secret/app/taken": "ALREADY_EXISTS",
        "secret/app/denied": "PERMISSION_DENIED",
        "secret/app/closed/": "PERMISSION_DENIED",
    }
    assert await rig.value("other/new/taken") == "first"
    await rig.ask("delete", "other/metadata/new/taken")
    again = [result["status"] for result in await rig.pages(verb, request)]
    assert sorted(again) == (["moved"] * 3 if verb == "move" else ["copied"] * 3 + ["unchanged"] * 3)
    assert len(await rig.names("other")) == 6
    assert len(await rig.names("secret")) == (0 if verb == "move" else 6)


async def test_a_copy_does_not_reveal_an_identical_secret_at_a_denied_path() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    await move(rig, "secret/a", "other/closed/a", "copy")
    outsider = await rig.create_token(rule("secret/*"), rule("other/data/open/*"))
    with pytest.raises(PermissionDenied):
        await move(rig, "secret/a", "other/closed/a", "copy", token=outsider)
    creator = await rig.create_token(rule("secret/*"), rule("other/data/*", '"create"'))
    assert (await move(rig, "secret/a", "other/closed/a", "copy", token=creator))["status"] == "unchanged"


async def test_a_write_during_a_move_is_not_lost() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    rig.before_write(lambda: rig.put("secret/a", "2"))
    await move(rig, "secret/a", "other/a")
    assert await rig.value("other/a") == "2"
    rig.before_write(lambda: rig.put("secret/b", "theirs"))
    with pytest.raises(AlreadyExists):
        await move(rig, "other/a", "secret/b")


async def test_a_retry_that_overlaps_its_first_attempt_gets_the_same_response() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1", "2", "3")
    imported = {"secrets": [{"path": str(n), "versions": [{"version": 1, "data": {}}]} for n in range(100, 0, -1)]}
    requests = ("sys/kv/move", {"source": "secret/a", "destination": "other/a"}), ("other/import", imported)
    for sequence, (path, data) in enumerate(requests):
        first = asyncio.ensure_future(rig.write(path, data, request_id=request_id(sequence)))
        for _ in range(6):
            await asyncio.sleep(0)
        assert not first.done()
        assert await rig.write(path, data, request_id=request_id(sequence)) == await first


async def test_large_secrets_get_separate_pages_and_oversized_secret_is_not_moved() -> None:
    rig = await KvNode().bootstrap()
    for name, versions in (("a", 2), ("b", 2), ("c", 3)):
        await rig.put(f"secret/old/{name}", *["x" * 800_000] * versions)
    results = await rig.pages("move", {"source": "secret/old/", "destination": "other/"})
    (failed,) = (result for result in results if result["status"] == "failed")
    assert "too large" in failed["error"]
    assert await rig.names("other") == ["a", "b"]
    assert await rig.names("secret") == ["old/c"]


async def test_oversized_secret_moves_after_following_error_hint() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", *["x" * 698_000] * 3)  # its records alone fit
    with pytest.raises(InvalidArgument, match=r"1\.9 MiB.*kv destroy"):
        await move(rig, "secret/a", "other/a")
    await rig.write("secret/destroy/a", {"versions": [1]})
    await move(rig, "secret/a", "other/a")
    assert await rig.names("other") == ["a"]


async def test_a_folder_cannot_be_moved_into_itself() -> None:
    rig = await KvNode().bootstrap()
    for name in ("a/b/x", "a/b/b/y"):
        await rig.put(f"secret/{name}", "1")
    with pytest.raises(InvalidArgument, match="inside the source"):
        await move(rig, "secret/a/", "secret/a/c/")
    await rig.pages("move", {"source": "secret/a/b/", "destination": "secret/a/"})
    assert await rig.names("secret") == ["a/b/b/y", "a/x"]


async def test_kv_version_1_secrets_move_to_either_version_but_history_is_never_dropped() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("plain/a", {"v": "1"})
    await move(rig, "plain/a", "plain/b")
    await move(rig, "plain/b", "secret/c")
    assert await rig.value("secret/c", 1) == "1"
    with pytest.raises(NotFound):
        await rig.ask("list", "plain")
    with pytest.raises(FailedPrecondition, match="version 1"):
        await move(rig, "secret/c", "plain/a")


async def test_a_backup_from_before_a_move_shares_no_data_with_the_moved_secret() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    backup = await rig.ask("read", "secret/backup/a")
    await move(rig, "secret/a", "secret/b")
    await rig.write("secret/restore", backup)
    await rig.ask("delete", "secret/metadata/a")
    assert await rig.value("secret/b") == "1"


@pytest.mark.vault_mode(False)
async def test_the_audit_log_has_both_paths_and_the_denials_but_no_previewed_writes() -> None:
    rig = await KvNode().bootstrap()
    for name in ("a", "denied"):
        await rig.put(f"secret/app/{name}", "hunter2")
    token = await rig.create_token(EVERYTHING, rule("other/data/denied", '"deny"'))

    async def audited(**parameters: bool) -> set[tuple[str, str, str]]:
        rig.audit.entries.clear()
        await rig.pages("move", {"source": "secret/app/", "destination": "other/", **parameters}, token=token)
        assert len({entry.request_id for entry in rig.audit.entries}) == 1
        assert not any(b"hunter2" in entry.encode() for entry in rig.audit.entries)
        return {(entry.operation, entry.path, entry.error) for entry in rig.audit.entries if entry.type == "response"}

    always = {("update", "sys/kv/move", ""), ("create", "other/data/denied", "PERMISSION_DENIED")}
    assert await audited(preview=True) == always
    assert await audited() == always | {
        ("list", "secret/metadata/app/", ""),
        ("read", "secret/metadata/app/a", ""),
        ("read", "secret/data/app/a", ""),
        ("create", "other/data/a", ""),
        ("delete", "secret/metadata/app/a", ""),
    }


async def test_a_control_group_on_the_move_itself_runs_it_with_the_requesters_rights() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    await rig.write("sys/auth/userpass")
    await rig.write("sys/policies/acl/mover", {"policy": EVERYTHING + rule("sys/kv/move", ALL, APPROVAL)})
    await rig.write("sys/policies/acl/approver", {"policy": rule("sys/control-group/*")})
    logins = {}
    for name in ("mover", "approver"):
        await rig.write(f"auth/userpass/users/{name}", {"password": "correct horse", "policies": [name]})
        logins[name] = await rig.auth(f"auth/userpass/login/{name}", {"password": "correct horse"})
    await rig.write("identity/group", {"name": "ops", "member_entity_ids": [logins["approver"]["entity_id"]]})
    data = {"source": "secret/a", "destination": "other/a"}
    held = await rig.core.handle(rig.request("update", "sys/kv/move", data, token=logins["mover"]["client_token"]))
    assert held.wrap_info is not None
    assert await rig.names("other") == []
    approval = {"accessor": held.wrap_info["accessor"]}
    await rig.write("sys/control-group/authorize", approval, token=logins["approver"]["client_token"])
    await rig.write("sys/wrapping/unwrap", token=held.wrap_info["token"])
    assert await rig.names("other") == ["a"]
    assert {entry.path for entry in rig.audit.entries} >= {"other/data/a", "secret/metadata/a"}
    with pytest.raises(Unauthenticated):
        await rig.write("other/data/a", {"data": {}}, token="")


@pytest.mark.parametrize(
    ("rules", "reason"),
    [
        ("", "allowed"),
        (rule("sys/*", '"read"'), "allowed"),
        (rule("sys/kv/*", '"deny"'), "deny"),
        (rule("sys/kv/copy", '"update"', 'required_parameters = ["preview"]'), "parameter"),
    ],
)
async def test_why_denied_agrees_with_admission_about_paths_that_need_no_grant(rules: str, reason: str) -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    token, data = await rig.create_token(rule("secret/*"), rules), {"source": "secret/a", "destination": "secret/b"}
    question = {"path": "sys/kv/copy", "operation": "update", "policies": ["policy-1"], "parameters": data}
    explanation = await rig.write("sys/why-denied", question)
    assert (explanation["reason"], "needs no grant" in explanation["detail"]) == (reason, reason == "allowed")
    with nullcontext() if explanation["allowed"] else pytest.raises(PermissionDenied):
        await rig.write("sys/kv/copy", data, token=token)
    open_path = {"path": "sys/internal/ui/mounts/secret", "policies": ["policy-1"]}
    assert "policies do not apply" in (await rig.write("sys/why-denied", open_path))["detail"]


async def test_move_rejects_a_rotator_that_would_not_change_the_database() -> None:
    rig = await KvNode().bootstrap()
    await rig.put("secret/a", "1")
    await rig.write("secret/rotators/default", {"type": "postgresql", "connection_url": ROTATOR_URL, "hosts": ["db"]})
    await rig.write("other/rotators/default", {"type": "password"})
    await rig.write("secret/rotation/a", {"after_days": 1, "immediately": False})
    with pytest.raises(FailedPrecondition, match="only the stored password"):
        await move(rig, "secret/a", "other/a")
    await rig.ask("delete", "secret/rotation/a")
    await move(rig, "secret/a", "other/a")


@pytest.mark.parametrize("config", [{"max_versions": 20}, {"azure_vault": True, "recovery_window": "168h"}])
async def test_move_keeps_mount_settings_that_override_those_of_the_secret(config: dict[str, Any]) -> None:
    rig = await KvNode().bootstrap()
    await rig.write("sys/config/vault-mode", {"enabled": True})
    await rig.write("secret/config", {**config, "delete_version_after": "1h"})
    await set_level(rig, FeatureLevel.V0_9)  # a limit from this level does not override the mount's
    await rig.write("secret/metadata/a", {"max_versions": 2, "delete_version_after": "9h"})
    await set_level(rig, FeatureLevel.V0_10)
    await rig.put("secret/a", "1", "2", "3")
    await move(rig, "secret/a", "other/a")
    await rig.put("other/a", "4")
    assert await rig.value("other/a", 1) == "1"
    assert (await rig.ask("read", "other/metadata/a"))["delete_version_after"] == "1h0m0s"


@pytest.mark.vault_mode(False)
async def test_kv_version_1_secret_follows_the_max_versions_of_its_new_mount() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
    await rig.write("old/a", {"v": "1"})
    await rig.write("other/config", {"max_versions": 20})
    await move(rig, "old/a", "other/a")
    await rig.put("other/a", *map(str, range(2, 12)))
    assert await rig.value("other/a", 1) == "1"


async def test_move_after_upgrade_to_v2_keeps_the_version_id_and_can_be_repeated() -> None:
    rig = await KvNode().bootstrap()
    await rig.write("sys/mounts/old", {"type": "kv", "options": {"version": "1"}})
    await rig.write("old/folder/a", {"v": "1"})
    await rig.write("sys/mounts/old/tune", {"options": {"version": "2"}})
    await rig.write("old/config", {"purge_protection": True, "recovery_window": "1h"})
    before = await rig.ask("read", "old/metadata/folder/a", {"details": True})
    for status in ("moved", "unchanged"):
        response = await rig.write("sys/kv/move", {"source": "old/folder/", "destination": "other/"})
        assert [result["status"] for result in response["results"]] == [status]
    assert (await rig.ask("read", "other/metadata/a", {"details": True}))["stages"] == before["stages"]
