"""Import phases: which requests are served, and which work waits for activation."""

from collections.abc import Sequence
from typing import Any

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice, run_due_work
from support.node.engines import engine_node, restart_node
from support.node.leases import issue_lease, live_credentials
from support.node.stored_state import count_tokens, findings

from holdfast.cluster.drill import DRILL_KEY
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditBroker
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.request import Consistency, SideEffect
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    NamespaceLocked,
    Overloaded,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.batch import Batch, Put

DIGEST = {"digest": "a" * 64}
EVERYTHING = 'path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }'


class Probe:
    """An engine with an import path, a side effect and a periodic task. `calls` lists what reached the outside."""

    type = "probe"
    help = "A test engine."
    period_s = 10.0

    def __init__(self) -> None:
        self.calls: list[str] = []

    def paths(self) -> Sequence[PathSpec]:
        load = OperationSpec(self._load, "Import a hash.", {"hash": Text("The hash.")}, imports=True)
        return (
            PathSpec("import/hash", {Operation.UPDATE: load}),
            PathSpec("rotate", {Operation.UPDATE: OperationSpec(self._rotate, "Change an external password.")}),
        )

    async def _load(self, ctx: HandlerContext, view: StorageView) -> Response:
        view.put("hash", ctx.data["hash"].encode())
        return Response()

    async def _rotate(self, ctx: HandlerContext, view: StorageView) -> Response:
        async def rotate(context: Any) -> None:
            self.calls.append("rotate")

        return Response(act=SideEffect(do=rotate))

    async def periodic(self, context: PeriodicContext, view: StorageView, /) -> bool:
        self.calls.append("periodic")
        return False


async def empty(node: CoreNode) -> CoreNode:
    await node.bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    return node


async def importing(*engines: Any, **more: Any) -> CoreNode:
    node = await empty(CoreNode(engines=engines, **more))
    await node.ask("update", "sys/import/begin", DIGEST)
    await node.ask("update", "sys/mounts/kv", {"type": "kv", "options": {"version": "1"}})
    for engine in engines:
        await node.ask("update", f"sys/mounts/{engine.type}", {"type": engine.type})
    await node.ask("update", "sys/policies/acl/all", {"policy": EVERYTHING})
    return node


async def phase(node: CoreNode) -> str:
    return str((await node.ask("read", "sys/import"))["state"])


async def test_import_phases_advance_only_forward() -> None:
    node = await empty(CoreNode())
    assert await phase(node) == "none"
    for step, data in (("finish", DIGEST), ("activate", {})):
        with pytest.raises(FailedPrecondition, match="has not imported"):
            await node.ask("update", f"sys/import/{step}", data)
    for _ in range(2):
        assert (await node.ask("update", "sys/import/begin", DIGEST))["state"] == "importing"
    for step in ("begin", "finish"):
        with pytest.raises(FailedPrecondition, match="another snapshot"):
            await node.ask("update", f"sys/import/{step}", {"digest": "b" * 64})
    with pytest.raises(FailedPrecondition, match="incomplete"):
        await node.ask("update", "sys/import/activate")
    for step, data, expected in (("finish", DIGEST, "inactive"), ("activate", {}, "active")):
        await node.ask("update", f"sys/import/{step}", data)
        await node.ask("update", "sys/import/finish", DIGEST)
        with pytest.raises(FailedPrecondition, match="already imported"):
            await node.ask("update", "sys/import/begin", DIGEST)
        assert await phase(node) == expected


@pytest.mark.parametrize(
    ("path", "data", "content"),
    [
        ("sys/mounts/kv", {"type": "kv"}, "secrets engines"),
        ("sys/auth/userpass", {"type": "userpass"}, "auth methods"),
        ("sys/namespaces/team", {}, "namespaces"),
        ("sys/policies/acl/app", {"policy": EVERYTHING}, "policies"),
        ("identity/entity", {"name": "ann"}, "entities"),
        ("identity/group", {"name": "ops"}, "groups"),
        ("auth/token/create", {"policies": ["admin"]}, "tokens"),
    ],
)
async def test_only_an_empty_cluster_can_import(path: str, data: dict[str, Any], content: str) -> None:
    node = await empty(CoreNode())
    await node.ask("update", path, data)
    with pytest.raises(FailedPrecondition, match=content):
        await node.ask("update", "sys/import/begin", DIGEST)
    assert await phase(node) == "none"


async def test_an_incomplete_import_serves_only_the_importing_token() -> None:
    node = await importing()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", "kv/a", {"password": "x"})
    app = await node.token_by("auth/token/create", {"policies": ["all"]})
    other_root = await node.token_by("auth/token/create", {"policies": ["root"]})
    for _ in range(3):  # would fill the caches that all root tokens share
        await node.ask("read", "kv/a", as_stored=True)
    for token in (app, other_root, "hvs.not-imported-yet", ""):
        for consistency in Consistency:
            reads = [node.request("read", "kv/a", token=token, consistency=consistency, as_stored=True)] * 2
            assert [type(result) for result in await node.core.read_all(reads)] == [Unavailable] * 2
        for operation, path in (("read", "kv/a"), ("update", "kv/a"), ("update", "auth/approle/login")):
            with pytest.raises(Unavailable, match="import"):
                await node.ask(operation, path, token=token)
        with pytest.raises(Unavailable, match="import"):
            await node.core.access(node.request("read", "kv/a", token=token))
    await node.ask("update", "sys/import/finish", DIGEST)
    assert await node.ask("read", "kv/a", token=app) == {"password": "x"}
    with pytest.raises(Unauthenticated):
        await node.ask("read", "kv/a", token="hvs.not-imported-yet")


async def test_another_root_token_can_take_over_an_interrupted_import() -> None:
    node = await importing()
    other_root = await node.token_by("auth/token/create", {"policies": ["root"]})
    await node.ask("update", "sys/import/begin", DIGEST, token=other_root)
    await node.ask("update", "kv/a", {"password": "x"}, token=other_root)
    with pytest.raises(Unavailable):
        await node.ask("read", "kv/a")


async def test_import_paths_need_a_root_token_and_close_at_activation() -> None:
    never_imported = await CoreNode(engines=[Probe()]).bootstrap()
    await never_imported.ask("update", "sys/mounts/probe", {"type": "probe"})
    with pytest.raises(FailedPrecondition, match="only during an import"):
        await never_imported.ask("update", "probe/import/hash", {"hash": "h"})
    node = await importing(Probe())
    admin = await node.token_by("auth/token/create", {"policies": ["all"]})
    await node.ask("update", "probe/import/hash", {"hash": "h"})
    await node.ask("update", "sys/import/finish", DIGEST)
    await node.ask("update", "probe/import/hash", {"hash": "h"})
    for path, data in (("probe/import/hash", {"hash": "h"}), ("sys/import/activate", {})):
        with pytest.raises(PermissionDenied, match="root token"):
            await node.ask("update", path, data, token=admin)
    await node.ask("update", "sys/import/activate")
    with pytest.raises(FailedPrecondition, match="closed permanently"):
        await node.ask("update", "probe/import/hash", {"hash": "h"})


async def test_import_paths_are_audited_but_not_documented() -> None:
    device = RecordingAuditDevice()
    node = await importing(Probe(), audit=AuditBroker((device,)))
    await node.ask("update", "probe/import/hash", {"hash": "sensitive-hash"})
    assert [entry.path for entry in device.entries[-2:]] == ["probe/import/hash"] * 2
    document = await node.ask("read", "sys/internal/specs/openapi", {"mount": "probe"})
    assert list(document["paths"]) == ["/probe/rotate"]


async def test_side_effects_and_periodic_tasks_wait_for_activation() -> None:
    probe = Probe()
    node = await importing(probe)
    periodic = node.periodic_work(probe)
    for step, data in (("finish", DIGEST), ("activate", {})):
        with pytest.raises(FailedPrecondition, match="migrate activate"):
            await node.ask("update", "probe/rotate")
        await periodic.step()
        assert not probe.calls
        await node.ask("update", f"sys/import/{step}", data)
    await node.ask("update", "probe/rotate")
    await periodic.step()
    assert probe.calls == ["rotate", "periodic"]


async def test_expired_tokens_are_not_swept_during_an_import() -> None:
    node = await importing()
    await node.token_by("auth/token/create", {"policies": ["all"], "ttl": "1m"})
    node.time += 120
    housekeeper = node.housekeeper()
    await run_due_work(housekeeper)
    assert await count_tokens(node) == 2
    await node.ask("update", "sys/import/finish", DIGEST)
    await run_due_work(housekeeper)
    assert await count_tokens(node) == 1


class ExternalLeaseEngine(LeaseEngine):
    revokes_in_view = False


async def test_external_leases_are_revoked_only_after_activation() -> None:
    rig = engine_node(ExternalLeaseEngine())
    await empty(rig)
    await rig.ask("update", "sys/import/begin", DIGEST)
    await rig.ask("update", "sys/mounts/lease", {"type": "leasing"})
    await rig.ask("update", "lease/config/r", {"ttl": "60s", "max_ttl": "1h"})
    _, revoked = await issue_lease(rig), {"lease_id": (await issue_lease(rig)).lease_id}
    await rig.ask("update", "sys/import/finish", DIGEST)
    for path, data in (("renew", revoked), ("revoke", {**revoked, "sync": True})):
        with pytest.raises(FailedPrecondition, match="migrate activate"):
            await rig.ask("update", f"sys/leases/{path}", data)
    await rig.ask("update", "sys/leases/revoke", revoked)
    rig = restart_node(rig)
    await rig.jobs.expire_leases()
    rig.jobs.advance(3600)
    await rig.jobs.expire_leases()
    assert (len(await live_credentials(rig)), dict(rig.jobs.observer.revocations)) == (2, {})
    await rig.ask("update", "sys/import/activate")
    await rig.jobs.expire_leases()
    assert (await live_credentials(rig), dict(rig.jobs.observer.revocations)) == (set(), {"revoked": 2})


MOUNT = {"type": "userpass", "uuid": "0a1b2c3d-0000-0000-0000-000000000001", "accessor": "auth_userpass_99887766"}


async def test_a_mount_keeps_its_uuid_and_accessor_in_a_namespace_that_keeps_its_id() -> None:
    node = await importing()
    for _ in range(2):
        await node.ask("update", "sys/import/namespace/team", {"id": "Ab12Cd"})
        await node.ask("update", "team/sys/import/mount/auth/people", {**MOUNT, "config": {"max_lease_ttl": 600}})
    await node.ask("update", "team/sys/auth/people/tune", {"description": "tuned later"})
    assert (await node.ask("read", "team/sys/auth"))["people/"].items() >= MOUNT.items()
    assert (await node.token_by("team/auth/token/create", {"policies": ["default"]})).endswith(".Ab12Cd")
    with pytest.raises(AlreadyExists):
        await node.ask("update", "sys/import/namespace/other", {"id": "Ab12Cd"})
    with pytest.raises(AlreadyExists):
        await node.ask("update", "team/sys/import/mount/auth/other", {**MOUNT, "uuid": MOUNT["uuid"][:-1] + "2"})


async def test_imported_locked_namespace_unlocks_with_original_key() -> None:
    node = await importing()
    await node.ask("update", "sys/import/namespace/team", {"id": "Ab12Cd", "unlock_key": "old key"})
    with pytest.raises(NamespaceLocked):
        await node.ask("read", "team/sys/mounts")
    with pytest.raises(PermissionDenied):
        await node.ask("update", "sys/namespaces/api-lock/unlock/team", {"unlock_key": "another key"})
    await node.ask("update", "sys/namespaces/api-lock/unlock/team", {"unlock_key": "old key"})


async def test_a_mount_is_not_imported_into_storage_that_awaits_deletion() -> None:
    node = await importing()
    await node.ask("update", "sys/import/mount/auth/people", MOUNT)
    await node.ask("delete", "sys/auth/people")
    with pytest.raises(FailedPrecondition, match="disabled during this import"):
        await node.ask("update", "sys/import/mount/auth/people", MOUNT)


async def capabilities(node: CoreNode, policies: list[str], *paths: str) -> list[list[str]]:
    token = await node.token_by("auth/token/create", {"policies": policies, "no_default_policy": True})
    result = await node.ask("update", "sys/capabilities", {"token": token, "paths": list(paths)})
    return [result[path] for path in paths]


@pytest.mark.parametrize(
    ("policy", "readable"),
    [
        ('path "kv/a" { capabilities = ["read"] }\npath "kv/b" { capabilities = ["read"] limit = 5 }', ["a", "c"]),
        ('path "kv/b" { limit = 5 }\n# a comment\npath "kv/a" { policy = "future" }', ["c"]),
        ('{"path": {"kv/b": {"capabilities": ["read", "future"]}}}', ["a", "c"]),
        ('path "kv/{{identity.entity.id" { capabilities = ["deny"] }', []),
        ('path "kv/b" { capabilities = ["deny"]', []),
        ('future = true\npath "kv/a" { capabilities = ["read"] }', []),
        ('path "kv/b" { capabilities = ["deny"] }\n' + "#" * 300_000, []),
    ],
    ids=["unknown key", "two rules", "JSON", "unclosed template", "syntax", "unknown block", "too long"],
)
async def test_unenforceable_policy_fails_closed(policy: str, readable: list[str]) -> None:
    node = await importing()
    reader = 'path "kv/*" { capabilities = ["read"] }\npath "kv/c" { capabilities = ["read"] }'
    await node.ask("update", "sys/import/policy", {"name": "reader", "policy": reader})
    with pytest.raises(FailedPrecondition, match="until you rewrite the policy"):
        await node.ask("update", "sys/import/policy", {"name": "odd", "policy": policy})
    await node.ask("update", "sys/import/policy", {"name": "odd", "block": True})  # the importer's fallback
    expected = [["read"] if name in readable else ["deny"] for name in "abc"]
    assert await capabilities(node, ["odd", "reader"], "kv/a", "kv/b", "kv/c") == expected
    assert await findings(node) == ([] if readable else [("sys/policies/acl/odd", "fail")])
    await node.ask("update", "sys/policies/acl/odd", {"policy": "# rewritten"})
    assert await capabilities(node, ["odd", "reader"], "kv/c") == [["read"]]


async def test_an_imported_denial_with_a_misspelled_template_matches_any_value() -> None:
    node = await importing()
    policy = 'path "kv/*" { policy = "read" capabilities = ["patch"] }\npath "kv/{{identity.x}}" { policy = "deny" }'
    await node.ask("update", "sys/import/policy", {"name": "typo", "policy": policy})
    assert await capabilities(node, ["typo"], "kv/x", "kv/x/y") == [["deny"], ["list", "patch", "read"]]
    assert await findings(node) == [("sys/policies/acl/typo", "fail")]


async def test_an_import_keeps_a_policys_permission_for_slashes() -> None:
    node = await importing()
    name = "allow_slashes_in_identity_templates"
    await node.ask("update", "sys/import/policy", {"name": "ci", "policy": 'path "a" { policy = "read" }', name: True})
    assert (await node.ask("read", "sys/policies/acl/ci"))[name]


async def test_an_asterisk_inside_an_imported_denial_matches_a_segment() -> None:
    node = await importing()
    await node.ask("update", "sys/import/policy", {"name": "old", "policy": 'path "kv/*/a" { policy = "deny" }'})
    assert [found == ["deny"] for found in await capabilities(node, ["all", "old"], "kv/x/a", "kv/x/b")] == [
        True,
        False,
    ]


async def test_imported_rate_limits_apply_only_after_the_import() -> None:
    node = await importing(rate_limiter=RateLimiter(runtime=Runtime(monotonic=lambda: 0.0)))
    await node.ask("update", "sys/quotas/rate-limit/all", {"rate": 1, "interval": "1h"})
    for _ in range(3):
        await node.ask("update", "kv/a", {"password": "x"})
    await node.ask("update", "sys/import/finish", DIGEST)
    with pytest.raises(Overloaded):
        await node.ask("read", "kv/a")


async def set_drill(node: CoreNode, *, drill: bool) -> None:
    batch = Batch(puts=(Put(DRILL_KEY, b"\x01"),)) if drill else Batch(deletes=(DRILL_KEY,))
    await node.consensus.propose(batch, timeout_s=10)


async def test_drill_suspends_side_effects_and_periodic_tasks() -> None:
    probe = Probe()
    node = await CoreNode(engines=[probe]).bootstrap()
    await node.ask("update", "sys/mounts/probe", {"type": "probe"})
    await node.ask("update", "probe/rotate")
    periodic = node.periodic_work(probe)
    await set_drill(node, drill=True)
    with pytest.raises(FailedPrecondition, match="drill-state end"):
        await node.ask("update", "probe/rotate")
    await periodic.step()
    assert probe.calls == ["rotate"]
    await set_drill(node, drill=False)
    await node.ask("update", "probe/rotate")
    await periodic.step()
    assert probe.calls == ["rotate", "rotate", "periodic"]


async def test_drill_suspends_external_lease_revocation() -> None:
    rig = engine_node(ExternalLeaseEngine())
    await rig.bootstrap()
    await rig.ask("update", "sys/mounts/lease", {"type": "leasing"})
    await rig.ask("update", "lease/config/r", {"ttl": "60s", "max_ttl": "1h"})
    await issue_lease(rig)
    await set_drill(rig, drill=True)
    await rig.jobs.expire_leases()
    rig.jobs.advance(3600)
    await rig.jobs.expire_leases()
    assert (len(await live_credentials(rig)), dict(rig.jobs.observer.revocations)) == (1, {})
    await set_drill(rig, drill=False)
    await rig.jobs.expire_leases()
    assert (await live_credentials(rig), dict(rig.jobs.observer.revocations)) == (set(), {"revoked": 1})


async def test_a_drill_closes_the_import_paths() -> None:
    node = await importing(Probe())
    await node.ask("update", "sys/import/finish", DIGEST)
    await set_drill(node, drill=True)
    for path, data in (("probe/import/hash", {"hash": "h"}), ("sys/import/begin", DIGEST), ("sys/import/activate", {})):
        with pytest.raises(FailedPrecondition, match="import paths closed"):
            await node.ask("update", path, data)


async def test_a_deactivated_cluster_revokes_no_external_lease_until_it_is_activated() -> None:
    rig = engine_node(ExternalLeaseEngine())
    await empty(rig)
    await rig.ask("update", "sys/mounts/lease", {"type": "leasing"})
    await rig.ask("update", "lease/config/r", {"ttl": "60s", "max_ttl": "1h"})
    lease = {"lease_id": (await issue_lease(rig)).lease_id}
    await rig.ask("update", "sys/import/deactivate")
    with pytest.raises(FailedPrecondition, match="deactivated"):
        await rig.ask("update", "sys/leases/renew", lease)
    rig = restart_node(rig)
    await rig.jobs.expire_leases()
    rig.jobs.advance(3600)
    await rig.jobs.expire_leases()
    assert len(await live_credentials(rig)) == 1
    await rig.ask("update", "sys/import/activate")
    await rig.jobs.expire_leases()
    assert (await live_credentials(rig), await phase(rig)) == (set(), "none")
