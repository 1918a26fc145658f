"""A real binary plugin behind one core, with conflicts, lost proposals and leader changes at chosen moments."""

import asyncio
import functools
import os
import signal
from unittest.mock import patch

import msgspec
import pytest
from support.node.cloud_identity import cloud_identity_for
from support.node.core_node import CoreNode, RecordingAuditDevice, request_id
from support.node.jobs import Counts
from support.node.local_consensus import Fault, LocalConsensus
from support.sample_plugins import binary as plugins

from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.core.audit import AuditBroker
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.binary import backends
from holdfast.core.binary.backends import Backends
from holdfast.core.binary.engine import ROLLBACK_S, BinaryEngine
from holdfast.core.http_settings import SETTINGS_PATH
from holdfast.core.imports.state import STATE_PATH
from holdfast.core.leases import unmounting
from holdfast.core.leases.expiration_manager import ExpirationManager
from holdfast.core.mounts.plugin_help import DESCRIPTION_NAME
from holdfast.core.plugin_host import catalog, connection
from holdfast.core.plugin_host import plugin_host as host
from holdfast.core.plugin_host.plugin_host import PluginHost, Settings
from holdfast.proto.errors import (
    AuditFailed,
    FailedPrecondition,
    InvalidArgument,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    Unauthenticated,
    Unavailable,
)
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.transaction import Transaction


class Rig:
    """A core with both test plugins in its catalog, and the secrets engine at `s/`."""

    def __init__(self, directory, entries):
        self.entries, self.is_secondary, self.audit, consensus = (
            entries,
            False,
            RecordingAuditDevice(),
            LocalConsensus(),
        )
        self.records = {catalog.record_path(entry.kind, entry.name): catalog.encode(entry) for entry in entries}
        # This host never notices a leader change, so only the storage can stop an old process.
        self.host = PluginHost(Settings(directory=directory, user=None), read=self.records.get, check=lambda: 1)
        self.backends = Backends(
            host=self.host,
            consensus=consensus,
            barrier=self.barrier,
            index=MountIndex(consensus, self.barrier),
            runtime=Runtime(monotonic=lambda: self.node.time, wall_clock=lambda: self.node.time),
            is_secondary=lambda: self.is_secondary,
            check_side_effects=lambda: None,
            cluster_id=lambda: "cluster",
        )
        self.engine = BinaryEngine(self.backends)
        self.node = CoreNode(
            consensus,
            engines=[self.engine],
            methods=[self.engine],
            binary=self.backends,
            audit=AuditBroker([self.audit]),
        )
        self.ask = self.node.ask

    def barrier(self):
        return self.node.open_barrier()

    async def start(self):
        await self.node.bootstrap()
        txn = Transaction(self.node.consensus, self.barrier())
        for entry in self.entries:
            await catalog.register(txn, entry)
        await self.node.consensus.propose(txn.batch(), timeout_s=1)
        await self.ask("update", "sys/mounts/s", {"type": plugins.SECRETS})

    async def backend(self):
        (location,) = (await self.backends.locations()).values()
        return await self.backends.get(location)

    def before_proposal(self, number, action):
        """Run `action` before the proposal with this number, counted from 1."""
        consensus, inner, count = self.node.consensus, self.node.consensus.propose, iter(range(1, 1000))

        async def propose(batch, **more):
            if next(count) == number:
                consensus.propose = inner
                await action()
            return await inner(batch, **more)

        consensus.propose = propose

    def fail_proposal(self, number, fault):
        async def fail():
            self.node.consensus.fail_next(fault)

        self.before_proposal(number, fail)


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    directory = tmp_path_factory.mktemp("plugins")
    names = (("secret", plugins.SECRETS), ("auth", plugins.AUTH))
    return directory, [catalog.Entry(kind, name, name, plugins.install(directory, name)) for kind, name in names]


@pytest.fixture
def rig(installed):
    return Rig(*installed)


def started(test):
    @functools.wraps(test)
    async def run(rig, **arguments):
        try:
            await rig.start()
            await test(rig, **arguments)
        finally:
            await rig.host.stop()

    return run


async def until(condition):
    async with asyncio.timeout(60):
        while not await condition():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@started
async def test_plugin_of_an_unlisted_namespace_only_revokes(rig):
    await rig.ask("update", "sys/namespaces/team")
    with cloud_identity_for("team"):
        await rig.ask("update", "team/sys/mounts/s", {"type": plugins.SECRETS})
        await rig.ask("update", "team/sys/auth/a", {"type": plugins.AUTH})
        lease = {"lease_id": (await rig.node.respond("read", "team/s/creds/web")).lease_id}
    rig.host.end_all()  # node.yaml changes with a restart
    for operation, path, data in (
        ("read", "team/s/creds/web", {}),
        ("update", "team/s/data/a", {"a": 1}),
        ("update", "team/auth/a/users/ann", {"password": "right"}),
        ("update", "team/sys/leases/renew", lease),
    ):
        with pytest.raises(FailedPrecondition, match="cloud_identity_namespaces"):
            await rig.ask(operation, path, data)
    await rig.ask("update", "team/sys/leases/revoke", {**lease, "sync": True})
    with cloud_identity_for("team"):
        secret = await rig.ask("read", "team/s/creds/web")
        assert await rig.ask("list", "team/s/issued") == {"keys": [secret["id"]]}


@started
async def test_conflict_on_the_lease_does_not_repeat_the_request(rig):
    rig.before_proposal(2, lambda: rig.ask("update", "sys/mounts/other", {"type": "kv"}))
    secret = await rig.ask("read", "s/creds/web")
    assert await rig.ask("list", "s/issued") == {"keys": [secret["id"]]}
    assert len((await rig.ask("list", "sys/leases/lookup/s/creds/web"))["keys"]) == 1


@started
async def test_conflict_does_not_repeat_a_renewal(rig):
    secret = await rig.node.core.handle(rig.node.request("read", "s/creds/web"))
    rig.before_proposal(2, lambda: rig.ask("update", "sys/mounts/other", {"type": "kv"}))
    await rig.ask("update", "sys/leases/renew", {"lease_id": secret.lease_id})
    assert (await rig.ask("read", f"s/issued/{secret.data['id']}"))["renewals"] == 1


PROPOSALS = ("owner", "description", "headers", "request", "wrapping token", "response")


@pytest.mark.parametrize("proposal", PROPOSALS)
@started
async def test_first_request_succeeds_during_a_key_rotation(rig, proposal):
    """A promoted cluster rotates its key while its plugins start."""
    consensus, barrier, rotations = rig.node.consensus, rig.barrier(), []

    async def rotate():
        rotations.append(await consensus.propose(Batch(puts=(Put(KEYRING_KEY, b"rotated"),)), timeout_s=1))
        barrier.adopt(barrier.keyring.rotated(os.urandom, now_ms=0), Precondition(KEYRING_KEY, rotations[-1].revision))

    await rotate()
    await rig.ask("update", "sys/mounts/s/tune", {"passthrough_request_headers": ["x-own"]})
    old, txn = await rig.backend(), rig.backends.transaction()
    published = f"{old.location.prefix}/{DESCRIPTION_NAME}", SETTINGS_PATH
    for path in published:
        txn.delete(path)
    await consensus.propose(txn.batch(), timeout_s=1)
    rig.host.end_all()

    rig.before_proposal(PROPOSALS.index(proposal) + 1, rotate)
    data = await rig.ask("update", "s/system", {"wrap": True}, request_id=request_id(1))
    assert len(rotations) == 2
    assert await rig.ask("update", "sys/wrapping/unwrap", token=data["wrapped"]["token"]) == {"wrapped": "value"}
    for path in published:
        assert await rig.backends.transaction().get(path)


@started
async def test_retry_returns_the_recorded_response(rig):
    for age_ms in (0, 5):
        assert await rig.ask("update", "s/counter", request_id=request_id(1, age_ms=age_ms)) == {
            "stored": 1,
            "process": 1,
        }


@started
async def test_retry_after_a_lost_result_is_not_evaluated(rig):
    rig.fail_proposal(3, Fault.LOST_PROPOSAL)
    for age_ms in (0, 5):
        with pytest.raises(OutcomeUnknown):
            await rig.ask("update", "s/counter", request_id=request_id(1, age_ms=age_ms))
    assert await rig.ask("update", "s/counter") == {"stored": 2, "process": 2}


@pytest.mark.parametrize("fault", [Fault.NOT_LEADER, Fault.LOST_PROPOSAL])
@started
async def test_secret_whose_lease_is_not_stored_is_revoked_and_not_issued_again(rig, fault):
    rig.fail_proposal(2, fault)
    with pytest.raises(OutcomeUnknown):
        await rig.ask("read", "s/creds/web", node_retries=True)
    assert await rig.ask("list", "s/issued") is None


@started
async def test_secret_over_a_lease_quota_is_revoked(rig):
    await rig.ask("update", "sys/quotas/lease-count/one", {"path": "s/", "max_leases": 1})
    secret = await rig.ask("read", "s/creds/web")
    with pytest.raises(Overloaded):
        await rig.ask("read", "s/creds/web")
    assert await rig.ask("list", "s/issued") == {"keys": [secret["id"]]}


@started
async def test_cancelled_request_still_stores_its_lease(rig):
    async def cancel():
        request.cancel()

    async def has_lease():
        return (await rig.ask("read", "sys/leases/count", {"type": "all"}))["lease_count"]

    rig.before_proposal(1, cancel)
    request = asyncio.ensure_future(rig.ask("read", "s/creds/web"))
    await asyncio.wait([request])
    assert request.cancelled()
    await until(has_lease)


@started
async def test_deposed_plugin_cannot_write_after_its_node_is_elected_again(rig):
    old = await rig.backend()
    rig.node.consensus.set_role(Role.FOLLOWER)
    rig.node.consensus.set_role(Role.LEADER)
    reply = await old.handle(old.location.request("update", "counter"))
    assert "no longer serves its mount" in reply.error.message
    assert await rig.ask("update", "s/counter") == {"stored": 1, "process": 1}


@started
async def test_delayed_write_of_a_replaced_plugin_is_not_applied(rig):
    async def elect_again():
        rig.node.consensus.set_role(Role.FOLLOWER)
        rig.node.consensus.set_role(Role.LEADER)
        await rig.ask("read", "s/echo")

    old = await rig.backend()
    rig.before_proposal(1, elect_again)
    with pytest.raises(Unavailable):
        await old.storage.write("counter", b'{"stored": 7}')
    assert await rig.ask("read", "s/counter") is None


@started
async def test_any_key_is_stored_and_listed_unchanged(rig):
    storage = (await rig.backend()).storage
    names = ["", "%", "%25", ".", "..", "...", "\x00", "\x85", "é"]
    for name in names:
        await storage.write(f"k/{name}", name.encode())
        await storage.write(f"k/{name}/owner", b"below")
    assert await storage.keys("k/") == sorted([*names, *(f"{name}/" for name in names)])
    assert [await storage.get(f"k/{name}") for name in names] == [name.encode() for name in names]
    assert await storage.keys("") == ["k/"]


@started
async def test_local_keys_are_not_replicated(rig):
    storage, consensus = (await rig.backend()).storage, rig.node.consensus
    await storage.write("cache/a", b"imported")
    storage.local_prefixes = ("cache/",)
    assert await storage.get("cache/a") == b"imported"
    await storage.write("cache/a", b"new")
    (put,) = consensus.proposed[-1].puts
    assert put.key.startswith(rig.barrier().physical("local"))
    assert (await storage.get("cache/a"), await storage.keys("cache/")) == (b"new", ["a"])


@started
async def test_last_token_use_reaches_the_plugin_once(rig):
    token = await rig.node.token_by("auth/token/create", {"num_uses": 1})
    results = await asyncio.gather(
        *(rig.ask("update", "s/counter", token=token) for _ in range(4)), return_exceptions=True
    )
    assert [result for result in results if not isinstance(result, Unauthenticated)] == [{"stored": 1, "process": 1}]


@started
async def test_request_is_audited_first_and_its_secret_is_hashed(rig):
    secret = await rig.ask("read", "s/creds/web")
    assert secret["password"] not in repr(vars(rig.audit))
    rig.audit.failing_from = len(rig.audit.entries)
    with pytest.raises(AuditFailed):
        await rig.ask("update", "s/counter")
    rig.audit.failing_from = 1_000_000
    assert await rig.ask("update", "s/counter") == {"stored": 1, "process": 1}


@started
async def test_login_mfa_withholds_the_token(rig):
    await rig.ask("update", "sys/auth/a", {"type": plugins.AUTH})
    await rig.ask("update", "auth/a/users/ann", {"password": "right"})
    method = (await rig.ask("update", "identity/mfa/method/totp", {"issuer": "test"}))["method_id"]
    enforcement = {"mfa_method_ids": [method], "auth_method_types": [plugins.AUTH]}
    await rig.ask("update", "identity/mfa/login-enforcement/all", enforcement)
    auth = await rig.node.auth("auth/a/login", {"username": "ann", "password": "right"}, token="")
    assert auth["mfa_requirement"]
    assert not auth["client_token"]


@started
async def test_control_group_holds_the_request_until_it_is_approved(rig):
    approve = '\npath "sys/control-group/authorize" { capabilities = ["update"] }'
    group = 'control_group = { factor "one" { identity { group_names = ["approvers"] \n approvals = 1 } } }'
    await rig.ask(
        "update",
        "sys/policies/acl/p",
        {"policy": f'path "s/counter" {{ capabilities = ["update"] \n {group} }}' + approve},
    )
    await rig.ask("update", "sys/auth/a", {"type": plugins.AUTH})
    tokens = {}
    for name in ("ann", "bob"):
        await rig.ask("update", f"auth/a/users/{name}", {"password": "right", "policies": "p"})
        tokens[name] = await rig.node.auth("auth/a/login", {"username": name, "password": "right"}, token="")
    await rig.ask("update", "identity/group", {"name": "approvers", "member_entity_ids": [tokens["bob"]["entity_id"]]})
    held = (
        await rig.node.core.handle(rig.node.request("update", "s/counter", token=tokens["ann"]["client_token"]))
    ).wrap_info
    assert await rig.ask("read", "s/counter") is None
    await rig.ask(
        "update", "sys/control-group/authorize", {"accessor": held["accessor"]}, token=tokens["bob"]["client_token"]
    )
    assert await rig.ask("update", "sys/wrapping/unwrap", token=held["token"]) == {"stored": 1, "process": 1}


@started
async def test_periodic_work_and_rollback_run_once_a_minute(rig):
    async def turn():
        await rig.engine.turn()
        await asyncio.gather(*rig.engine._rollbacks.values())
        return await rig.ask("read", "s/periodic")

    await rig.ask("update", "s/data/periodic", {"on": True})
    assert [await turn(), await turn()] == [{"runs": 1}] * 2
    await rig.ask("update", "s/wal", {"key": "x"})
    rig.node.time += ROLLBACK_S
    assert await turn() == {"runs": 2}
    assert await rig.ask("read", "s/data/rolled-back-x") == {"kind": "test"}


@started
async def test_disabled_mount_revokes_its_leases_and_then_stops(rig):
    await rig.ask("read", "s/creds/web")
    (location,) = (await rig.backends.locations()).values()
    with patch.object(unmounting, "_has_leases", return_value=False):  # as if another cluster had disabled it
        await rig.ask("delete", "sys/mounts/s")
    rig.host.end_all()
    node, counts = rig.node, Counts()
    manager = ExpirationManager(
        node.consensus,
        barrier=rig.barrier,
        engines={rig.engine.type: rig.engine},
        runtime=node.runtime,
        observer=counts,
        rate_per_s=1e9,
    )
    await node.housekeeper().step()

    async def is_revoked():
        node.time += 1
        await node.housekeeper().step()
        await manager.turn()
        await manager.wait_for_revocations()
        return counts.revocations

    await until(is_revoked)
    assert counts.revocations == {"revoked": 1}
    backend = rig.backends._running[location.mount.uuid]
    assert await backend.storage.keys("issued/") == []
    await rig.engine.turn()
    await rig.engine.turn()
    assert backend.connection.closed


@started
async def test_performance_secondary_runs_only_local_mounts(rig):
    await rig.ask("update", "sys/mounts/own", {"type": plugins.SECRETS, "local": True})
    rig.is_secondary = True
    with pytest.raises(FailedPrecondition, match="primary"):
        await rig.ask("read", "s/echo")
    assert (await rig.ask("read", "own/system"))["replication_state"] == 2


@started
async def test_tuning_selects_a_registered_version(rig):
    with pytest.raises(InvalidArgument, match="not found in the catalog"):
        await rig.ask("update", "sys/mounts/s/tune", {"plugin_version": "v2.0.0"})
    txn, entry = Transaction(rig.node.consensus, rig.barrier()), rig.entries[0]
    await catalog.register(txn, catalog.Entry(entry.kind, entry.name, entry.command, entry.sha256, "v2.0.0"))
    path = catalog.record_path(entry.kind, entry.name)
    rig.records[path] = await txn.get(path)
    await rig.node.consensus.propose(txn.batch(), timeout_s=1)
    await rig.ask("update", "sys/mounts/s/tune", {"plugin_version": "v2.0.0"})
    assert (await rig.ask("read", "s/system"))["options"]["plugin_version"] == "v2.0.0"


@started
async def test_plugin_wraps_data_and_generates_passwords(rig):
    rule = 'length = 12\nrule "charset" { charset = "ab" }'
    await rig.ask("update", "sys/policies/password/p", {"policy": rule})
    system = await rig.ask("update", "s/system", {"policy": "p", "wrap": True})
    assert (len(system["password"]), set(system["password"]) - {"a", "b"}) == (12, set())
    assert await rig.ask("update", "sys/wrapping/unwrap", {"token": system["wrapped"]["token"]}) == {"wrapped": "value"}


@started
async def test_crash_has_an_unknown_outcome_and_the_mount_recovers(rig):
    old = await rig.backend()
    with pytest.raises(OutcomeUnknown):
        await rig.ask("update", "s/crash", node_retries=True)

    async def has_ended():
        return old.connection.closed

    await until(has_ended)
    assert await rig.ask("update", "s/counter") == {"stored": 1, "process": 1}


def reload(rig):
    rig.records[catalog.RELOAD_PATHS[0]] = msgspec.msgpack.encode(catalog.Reloads({f"secret/{plugins.SECRETS}": "1"}))
    rig.host.end_stale()


@started
async def test_reload_lets_a_request_in_progress_finish(rig):
    async def reload_and_read():
        reload(rig)
        later.append(asyncio.ensure_future(rig.ask("update", "s/counter")))
        await asyncio.sleep(0.1)

    later = []
    rig.before_proposal(1, reload_and_read)
    assert await rig.ask("update", "s/counter") == {"stored": 1, "process": 1}
    assert await later[0] == {"stored": 2, "process": 1}


@started
async def test_leadership_transfer_waits_for_a_request_and_holds_later_ones(rig, monkeypatch):
    async def transfer():
        async with rig.host.drained():
            leases = (await rig.ask("read", "sys/leases/count", {"type": "all"}))["lease_count"]
            rig.host.end_all()
            return leases

    async def begin_transfer():
        tasks.extend(map(asyncio.ensure_future, (transfer(), rig.ask("update", "s/counter"))))
        await asyncio.sleep(0)

    monkeypatch.setattr(host, "TRANSFER_DRAIN_S", 60)
    monkeypatch.setattr(host, "_RESULTS_S", 0)
    await rig.ask("update", "s/counter")
    tasks = []
    rig.before_proposal(1, begin_transfer)
    await rig.ask("read", "s/creds/web")
    assert await asyncio.gather(*tasks) == [1, {"stored": 2, "process": 1}]


@started
async def test_renewal_that_a_leader_change_stops_is_retried(rig):
    secret = await rig.node.core.handle(rig.node.request("read", "s/creds/web"))
    with patch.object(rig.host, "_check", side_effect=[NotLeader("this node is not the leader"), 1]):
        await rig.ask("update", "sys/leases/renew", {"lease_id": secret.lease_id})
    assert (await rig.ask("read", f"s/issued/{secret.data['id']}"))["renewals"] == 1


@pytest.mark.parametrize("cause", ["seal", "reload", "unmount"])
@started
async def test_plugin_cleans_up_before_it_ends(rig, tmp_path, monkeypatch, cause):
    monkeypatch.setattr(connection, "SHUTDOWN_S", 60)
    await rig.ask("update", "sys/mounts/s/tune", {"options": {"cleanup_file": str(tmp_path / "cleaned")}})
    exited = (await rig.backend()).connection._child.exited
    if cause == "unmount":
        await rig.ask("delete", "sys/mounts/s")
        await rig.engine.turn()
        await rig.engine.turn()
    elif cause == "reload":
        reload(rig)
    else:
        rig.host.end_all()
    await asyncio.wait_for(asyncio.shield(exited), 60)
    assert (tmp_path / "cleaned").exists()


@started
async def test_plugin_that_hangs_in_its_cleanup_has_no_storage_and_is_killed(rig, tmp_path):
    os.mkfifo(tmp_path / "pipe")
    await rig.ask("update", "sys/mounts/s/tune", {"options": {"cleanup_file": str(tmp_path / "pipe")}})
    old = await rig.backend()
    exited = old.connection._child.exited
    rig.host.end_all()
    with pytest.raises(Unavailable):
        await old.storage.get("counter")
    assert await asyncio.wait_for(asyncio.shield(exited), 60) == -signal.SIGKILL


@started
async def test_hung_request_restarts_the_plugin(rig, monkeypatch):
    before = await rig.ask("read", "s/process")
    with monkeypatch.context() as patch:
        patch.setattr(backends, "CALL_S", 0.1)
        with pytest.raises(OutcomeUnknown):
            await rig.ask("read", "s/hang")
    assert (await rig.ask("read", "s/process"))["pid"] != before["pid"]


@started
async def test_hung_plugin_does_not_delay_another_mount_of_the_same_plugin(rig):
    await rig.ask("update", "sys/mounts/other", {"type": (await rig.ask("read", "sys/mounts/s"))["type"]})
    await rig.ask("read", "s/process")
    hung = [asyncio.create_task(rig.ask("read", "s/hang")) for _ in range(50)]
    try:
        await rig.ask("update", "other/data/a", {"value": "b"})
        assert await rig.ask("read", "other/data/a") == {"value": "b"}
        assert not any(request.done() for request in hung)
    finally:
        for request in hung:
            request.cancel()
        await asyncio.wait(hung)


@started
async def test_concurrent_large_values_pass_flow_control(rig):
    async def write_and_read(size):
        data = {"value": os.urandom(size).hex()}
        await rig.ask("update", f"s/data/{size}", data)
        return await rig.ask("read", f"s/data/{size}") == data

    assert all(await asyncio.gather(*map(write_and_read, range(0, 400_000, 33_333))))


@started
async def test_calls_continue_after_the_last_stream_id(rig):
    (await rig.backend()).connection._client._last_stream_id = 2**31 - 5
    assert [(await rig.ask("update", "s/counter"))["process"] for _ in range(3)] == [1, 2, 3]


@started
async def test_dry_run_calls_no_plugin(rig):
    await rig.ask("update", "sys/auth/a", {"type": plugins.AUTH})
    await rig.ask("update", "auth/a/users/ann", {"password": "right"})
    auth = await rig.node.auth("auth/a/login", {"username": "ann", "password": "right"}, token="")
    imported = await CoreNode().bootstrap()
    await imported.ask("delete", "sys/mounts/secret")
    for step in ("begin", "finish"):
        await imported.ask("update", f"sys/import/{step}", {"digest": "a" * 64})
    txn = Transaction(rig.node.consensus, rig.barrier())
    txn.put(STATE_PATH, await Transaction(imported.consensus, imported.barrier).get(STATE_PATH))
    await rig.node.consensus.propose(txn.batch(), timeout_s=1)
    rig.host.end_all()
    requests = [
        {"operation": "update", "path": "s/data/x", "policies": ["root"]},
        {"operation": "update", "path": "auth/token/renew-self", "accessor": auth["accessor"]},
    ]
    results = (await rig.ask("update", "sys/import/dry-run/requests", {"requests": requests}))["results"]
    assert [result["outcome"] for result in results] == ["allowed", "unknown"]


async def change_catalog(rig, change, *arguments):
    txn = rig.backends.transaction()
    await change(txn, *arguments)
    path = catalog.record_path("secret", plugins.SECRETS)
    rig.records[path] = await txn.get(path)
    await rig.node.consensus.propose(txn.batch(), timeout_s=1)


async def upgrade(rig, version):
    await change_catalog(rig, catalog.register, msgspec.structs.replace(rig.entries[0], version=version))
    await rig.ask("update", "sys/mounts/s/tune", {"plugin_version": version})


@started
async def test_request_admitted_before_an_upgrade_does_not_start_the_old_version(rig):
    admitted_at = (await rig.backend()).location
    await upgrade(rig, "v2.0.0")
    upgraded = await rig.backend()
    assert await rig.backends.get(admitted_at) is upgraded


@started
async def test_reload_waits_for_a_request_that_is_about_to_call(rig):
    async def reload_now():
        reload(rig)

    rig.before_proposal(1, reload_now)
    assert await rig.ask("update", "s/counter", request_id=request_id(1)) == {"stored": 1, "process": 1}


@started
async def test_reload_waits_for_the_revocation_of_a_secret_without_a_lease(rig):
    async def reload_and_fail():
        reload(rig)
        rig.node.consensus.fail_next(Fault.LOST_PROPOSAL)

    rig.before_proposal(2, reload_and_fail)
    with pytest.raises(OutcomeUnknown):
        await rig.ask("read", "s/creds/web")
    assert await rig.ask("list", "s/issued") is None


@started
async def test_disabled_mount_revokes_leases_of_a_deregistered_version(rig):
    await upgrade(rig, "v1.0.0")
    secret = await rig.node.core.handle(rig.node.request("read", "s/creds/web"))
    await upgrade(rig, "v2.0.0")
    for version in ("", "v1.0.0"):
        await change_catalog(rig, catalog.deregister, "secret", plugins.SECRETS, version)
    with patch.object(unmounting, "_has_leases", return_value=False):  # as if another cluster had disabled it
        await rig.ask("delete", "sys/mounts/s")
    rig.host.end_all()
    await rig.ask("update", "sys/leases/revoke", {"lease_id": secret.lease_id, "sync": True})
    (backend,) = rig.backends._running.values()
    assert await backend.storage.keys("issued/") == []


@pytest.mark.parametrize(("path", "data"), [("s/tune", {}), ("other", {"type": plugins.SECRETS})])
@started
async def test_version_that_a_pin_overrides_is_reported(rig, path, data):
    await upgrade(rig, "v1.0.0")
    await upgrade(rig, "v2.0.0")
    await change_catalog(rig, catalog.pin, "secret", plugins.SECRETS, "v2.0.0")
    request = rig.node.request("update", f"sys/mounts/{path}", {**data, "plugin_version": "v1.0.0"})
    (warning,) = (await rig.node.core.handle(request)).warnings
    assert "pinned to v2.0.0" in warning
