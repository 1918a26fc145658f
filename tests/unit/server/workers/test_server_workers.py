"""A worker's request path against a main process's, over a real link in one event loop."""

import asyncio
import itertools
import json
import mmap
import secrets
from pathlib import Path
from unittest.mock import AsyncMock, patch

import pytest
from structlog.testing import capture_logs
from support.node.core_node import request_id
from support.node.local_consensus import Fault
from support.node.workers import NodeWithWorkers, node_with_workers
from support.virtual.virtual_time import virtual

from holdfast.auth.approle import ApproleMethod
from holdfast.client.cli.commands.audit_chain import Chains
from holdfast.cluster.raft.consensus import Applied, Conflicted, Role
from holdfast.cluster.runtime import Runtime
from holdfast.common.clock import elapsed_s
from holdfast.core.fairness.limit import LimitRegistry
from holdfast.core.pipeline.allowlist import RENEWAL_METHODS, ROUTES
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.pipeline.submission import Submission, sign
from holdfast.core.plugin import Operation
from holdfast.core.reads.read_path import ReadPath
from holdfast.core.request import Consistency, Request
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.pki import PkiEngine
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.interceptor import Entry, Interceptor
from holdfast.gateways.common.usage import Usage
from holdfast.proto.errors import (
    AlreadyExists,
    AuditFailed,
    FailedPrecondition,
    NoLeader,
    NoSpace,
    NotFound,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unavailable,
)
from holdfast.server.assembly.client_ports import ClientPorts
from holdfast.server.audit.settings import OwnPaths
from holdfast.server.config import ApiConfig, ClusterConfig, NodeConfig, TlsFiles
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.workers.metrics import WorkerMetrics, snapshot
from holdfast.server.workers.routes import worker_engines, worker_methods
from holdfast.server.workers.supervisor import Supervisor
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.transaction import Transaction

SECRET = "secret/data/db"


def value(content: object) -> dict[str, object]:
    return {"data": {"value": content}}


async def read(asker, path: str = SECRET, **more) -> object:
    return (await asker.ask("read", path, **more))["data"]["value"]


async def turns(count: int = 50) -> None:
    """Let the messages in flight arrive and be handled."""
    for _ in range(count):
        await asyncio.sleep(0)


def paths(rig: NodeWithWorkers) -> list[str]:
    return [request.path for request in rig.handed_over]


async def test_workers_read_and_write_secrets_without_the_request_path_of_the_main_process() -> None:
    async with node_with_workers() as rig:
        first, second = rig.workers
        await first.ask("update", SECRET, value(1))
        assert [await read(second) for _ in range(3)] == [1] * 3
        assert await second.ask("list", "secret/metadata") == {"keys": ["db"]}
        assert (await second.ask("read", "auth/token/lookup-self"))["policies"] == ["root"]
        assert not rig.handed_over


async def test_reads_that_wait_for_their_records_stay_in_one_batch() -> None:
    async with node_with_workers() as rig:
        worker = rig.workers[0]
        for number in range(9):
            await rig.ask("update", f"{SECRET}{number}", value(number))
        await read(worker, f"{SECRET}8")  # caches the decision for the folder
        with patch.object(ReadPath, "_read_alone") as read_alone:
            assert await asyncio.gather(*(read(worker, f"{SECRET}{number}") for number in range(8))) == [*range(8)]
        assert not read_alone.called


async def test_a_batched_read_whose_secret_is_replaced_between_its_records_is_evaluated_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with node_with_workers() as rig:
        worker, node, call = rig.workers[0], rig, rig.workers[0].link.call
        await node.ask("update", "secret/config", {"max_versions": 1})
        for path in (SECRET, f"{SECRET}2"):
            await node.ask("update", path, value(1))
        await read(worker, f"{SECRET}2")
        gets = itertools.count(1)

        async def replace_before_the_second_get(name: str, *arguments: object) -> object:
            if name == "values" and next(gets) == 2:
                await node.ask("update", SECRET, value(2))
            return await call(name, *arguments)

        monkeypatch.setattr(worker.link, "call", replace_before_the_second_get)
        assert await read(worker) == 2


@pytest.mark.parametrize("consistency", list(Consistency))
async def test_worker_read_waits_for_changes_in_flight(consistency: Consistency) -> None:
    async with node_with_workers() as rig:
        worker = rig.workers[0]
        await worker.ask("update", SECRET, value(1))
        for _ in range(3):  # until the response is cached
            await read(worker)
        worker.inbound.pause_reading()
        await rig.ask("update", SECRET, value(2))
        reading = asyncio.create_task(read(worker, consistency=consistency))
        await turns()
        assert not reading.done()
        worker.inbound.resume_reading()
        assert await reading == 2


async def test_a_read_does_not_share_a_barrier_that_was_sent_before_it_arrived() -> None:
    async with node_with_workers() as rig:
        worker, consensus = rig.workers[0], rig.consensus
        await worker.ask("update", SECRET, value(1))
        barriers: list[asyncio.Event] = []

        async def read_barrier(*, timeout_s: float) -> None:
            barriers.append(asyncio.Event())
            await barriers[-1].wait()

        consensus.read_barrier = read_barrier
        early = [asyncio.create_task(read(worker)) for _ in range(3)]
        await turns()
        late = asyncio.create_task(read(worker))
        await turns()
        barriers[0].set()
        assert await asyncio.gather(*early) == [1] * 3
        await turns()
        assert (len(barriers), late.done()) == (2, False)
        barriers[1].set()
        await late


@virtual
async def test_a_worker_serves_no_cached_read_while_its_node_may_not() -> None:
    def refuse() -> None:
        raise Unavailable("this cluster is a DR secondary")

    async def wait_for_a_leader(*, timeout_s: float) -> None:
        await asyncio.sleep(timeout_s)
        raise NoLeader("no leader is known")

    async with node_with_workers() as rig:
        worker, node = rig.workers[0], rig
        await worker.ask("update", SECRET, value(1))
        await read(worker)
        node.consensus.set_role(Role.CANDIDATE)
        with patch.object(node.consensus, "read_barrier", wait_for_a_leader):
            with pytest.raises(NoLeader):
                await read(worker)
            assert await read(worker, consistency=Consistency.STALE) == 1
        node.consensus.set_role(Role.LEADER)
        node.set_role(ClusterRole(check_serving=refuse, check_tokens=None))
        for request in (("read", SECRET), ("update", SECRET, value(2))):
            with pytest.raises(Unavailable, match="DR secondary"):
                await worker.ask(*request)
        node.set_role(ClusterRole(check_serving=None, check_tokens=None))
        assert await read(worker) == 1
        node.sealed = True
        with pytest.raises(Sealed):
            await read(worker, consistency=Consistency.STALE)


async def test_a_restore_empties_the_caches_of_the_workers() -> None:
    async with node_with_workers() as rig:
        worker, node = rig.workers[0], rig
        await worker.ask("update", SECRET, value("saved"))
        saved = dict(node.consensus.records)
        await worker.ask("update", SECRET, value("newer"))
        token = await node.token_by("auth/token/create")
        assert [await read(worker, token=token) for _ in range(3)] == ["newer"] * 3
        node.consensus.restore(saved)
        node.core.clear_caches()
        assert await read(worker) == "saved"
        with pytest.raises(Unauthenticated):
            await read(worker, token=token)


async def test_a_sealed_worker_has_no_keys() -> None:
    async with node_with_workers() as rig:
        worker = rig.workers[0]
        await worker.ask("update", SECRET, value(1))
        barrier = worker.core.main.barrier()
        worker.core.seal("test")
        with pytest.raises(Sealed):
            barrier.physical("shared/a")
        with pytest.raises(Sealed):
            await read(worker)


async def test_write_conflicts_with_revocation_not_yet_seen_by_worker() -> None:
    async with node_with_workers() as rig:
        worker, node = rig.workers[0], rig
        token = await node.token_by("auth/token/create")
        for _ in range(2):  # the token and the decision are cached
            await worker.ask("update", SECRET, value(1), token=token)
        node.before_write(lambda: node.ask("update", "auth/token/revoke", {"token": token}))
        with pytest.raises(Unauthenticated):
            await worker.ask("update", SECRET, value(2), token=token)
        assert await read(node) == 1


async def test_contended_writes_queue_in_the_main_process_and_none_fails() -> None:
    async with node_with_workers() as rig:
        writes = [asker.ask("update", SECRET, value(1)) for asker in [*rig.workers, rig] * 30]
        assert sorted(written["version"] for written in await asyncio.gather(*writes)) == list(range(1, 91))


async def test_a_worker_does_not_overtake_a_write_that_holds_the_lock_of_the_object() -> None:
    async with node_with_workers() as rig:
        overtaking: list[asyncio.Task] = []

        async def write_in_worker() -> None:
            overtaking.append(asyncio.create_task(rig.workers[0].ask("update", SECRET, value("second"))))
            await turns(500)

        rig.before_write(write_in_worker)
        assert (await rig.ask("update", SECRET, value("first")))["version"] == 1
        assert (await overtaking[0])["version"] == 2


@pytest.mark.parametrize("fault", [Fault.LOST_REPLY, Fault.LOST_PROPOSAL, Fault.NOT_LEADER])
async def test_a_write_is_applied_once_across_a_leader_change(fault: Fault) -> None:
    async with node_with_workers() as rig:
        rig.consensus.fail_next(fault)
        assert (await rig.workers[0].ask("update", SECRET, value(1), node_retries=True))["version"] == 1
        assert (await rig.ask("read", "secret/metadata/db"))["current_version"] == 1


async def test_a_retry_at_another_worker_gets_the_first_response() -> None:
    async with node_with_workers() as rig:
        first, second = rig.workers
        written = await first.ask("update", SECRET, value(1), request_id=request_id(1))
        for age_ms in (0, 5):
            assert await second.ask("update", SECRET, value(1), request_id=request_id(1, age_ms=age_ms)) == written
        assert [request.request_id.age_ms for request in rig.handed_over] == [5]


async def test_a_batch_that_waited_past_its_deadline_is_not_proposed() -> None:
    async with node_with_workers() as rig:
        with pytest.raises(Unavailable, match="deadline passed"):
            await rig.workers[0].link.call("submit", b"", elapsed_s() - 1, False)
        assert not rig.consensus.proposed


async def test_a_worker_stores_nothing_when_the_disk_is_full() -> None:
    def full() -> None:
        raise NoSpace("the disk is full")

    async with node_with_workers(check_disk_space=full) as rig:
        with pytest.raises(NoSpace):
            await rig.workers[0].ask("update", SECRET, value(1))


async def test_a_worker_follows_a_key_rotation_and_its_encryptions_are_counted() -> None:
    async with node_with_workers() as rig:
        worker, node = rig.workers[0], rig
        await worker.ask("update", SECRET, value(1))
        revision = node.consensus.apply(Batch(puts=(Put(b"\x00keyring", b"rotated"),))).revision
        node.barrier.adopt(node.barrier.keyring.rotated(secrets.token_bytes), Precondition(b"\x00keyring", revision))
        await node.ask("update", SECRET, value(2))
        assert await read(worker) == 2
        before = node.barrier.encryptions
        await worker.ask("update", SECRET, value(3))
        batch = node.consensus.proposed[-1]
        assert node.barrier.fence in batch.preconditions
        assert node.barrier.encryptions - before == len(batch.puts) + 1  # the proof is one more
        assert not rig.handed_over


async def test_a_route_that_is_not_listed_is_served_by_the_main_process() -> None:
    async with node_with_workers() as rig:
        worker = rig.workers[0]
        await worker.ask("update", SECRET, value(1))
        await worker.ask("update", "sys/auth/approle", {"type": "approle"})
        await worker.ask("update", "auth/approle/role/app", {})
        await worker.ask("read", "secret/config")
        await worker.ask("delete", SECRET)
        with pytest.raises(NotFound):
            await worker.ask("read", "nowhere/x")
        assert paths(rig) == ["sys/auth/approle", "auth/approle/role/app", "secret/config", SECRET, "nowhere/x"]


def test_every_listed_route_exists_and_needs_no_single_authority() -> None:
    engines = [*worker_engines(hsm=False).values(), KvEngine().variant({"version": "1"})]
    specs = {(engine.type, spec.pattern): spec for engine in engines for spec in engine.paths()}
    specs |= {(f"auth/{name}", spec.pattern): spec for name, one in worker_methods().items() for spec in one.paths()}
    for engine, routes in ROUTES.items():
        for pattern, operations in routes.items() if engine != "auth/token" else ():
            spec = specs[engine, pattern]
            declared = [each for operation, each in spec.operations.items() if operation in operations]
            assert declared
            assert spec.unauthenticated is (pattern == "login")
            assert not any(each.alias or each.action or each.delegates for each in declared), pattern
    assert worker_methods().keys() == RENEWAL_METHODS
    assert worker_engines(hsm=True).keys().isdisjoint({"transit", "pki"})
    assert Operation.DELETE not in ROUTES["kv"]["data/{path...}"]


async def test_a_certificate_is_issued_by_a_worker_unless_it_has_a_lease() -> None:
    async with node_with_workers(engines=[PkiEngine()]) as rig:
        worker, node = rig.workers[0], rig
        await node.ask("update", "sys/mounts/pki", {"type": "pki"})
        await node.ask("update", "pki/root/generate/internal", {"common_name": "CA", "key_type": "ec", "ttl": "9h"})
        for role, leased in (("plain", False), ("leased", True)):
            settings = {"allow_any_name": True, "key_type": "ec", "ttl": "1h", "generate_lease": leased}
            await node.ask("update", f"pki/roles/{role}", settings)
            issued = await worker.core.handle(node.request("update", f"pki/issue/{role}", {"common_name": "a.test"}))
            assert bool(issued.lease_id) is leased
        assert paths(rig) == ["pki/issue/leased"]


async def test_use_limits_and_mfa_are_handled_by_main_process() -> None:
    async with node_with_workers() as rig:
        worker, node = rig.workers[0], rig
        await node.ask("update", SECRET, value(1))
        assert await read(worker, token=await node.token_by("auth/token/create", {"num_uses": 2})) == 1
        policy = 'path "secret/*" { capabilities = ["read"] mfa_methods = ["phone"] }'
        await node.ask("update", "sys/policies/acl/mfa", {"policy": policy})
        with pytest.raises(PermissionDenied):
            await read(worker, token=await node.token_by("auth/token/create", {"policies": ["mfa"]}))
        assert paths(rig) == [SECRET] * 2


async def test_a_rate_limit_counts_each_request_once_for_the_whole_node() -> None:
    async with node_with_workers() as rig:
        first, second = rig.workers
        await rig.ask("update", SECRET, value(1))
        await rig.ask("update", "sys/quotas/rate-limit/q", {"rate": 4, "interval": "1h"})
        await read(first)
        await read(second)
        await first.ask("read", "secret/config")  # handed over
        await read(rig)
        for asker in (first, second, rig):
            with pytest.raises(Overloaded):
                await read(asker)


async def test_the_network_rule_report_counts_the_denials_of_all_workers() -> None:
    inside, outside = {"remote_address": "10.0.0.1:1"}, {"remote_address": "192.0.2.1:1"}
    async with node_with_workers() as rig:
        await rig.ask("update", SECRET, value(1))
        await rig.ask("update", "sys/network-rules/rule/r", {"path": "secret/", "cidrs": ["10.0.0.0/8"]}, **inside)
        for worker in rig.workers:
            assert await read(worker, **inside) == await read(worker, **outside) == 1  # the rule is only staged
        report = await rig.ask("read", "sys/network-rules/report", **inside)
        assert '"count": 2' in json.dumps(report)


async def enable_audit(rig: NodeWithWorkers, file_path: object) -> None:
    await rig.ask("update", "sys/audit/file", {"type": "file", "options": {"file_path": str(file_path)}})


def verify(*files: Path) -> Chains:
    chains = Chains()
    for file in files:
        chains.read(file)
    chains.finish()
    return chains


async def test_a_missing_or_truncated_worker_chain_is_detected(tmp_path: Path) -> None:
    main, first, second = (tmp_path / f"audit{name}.log" for name in ("", ".worker-1", ".worker-2"))
    async with node_with_workers() as rig:
        await enable_audit(rig, main)
        for worker in rig.workers:
            await worker.ask("update", SECRET, value(1))
        await rig.ask("delete", "sys/audit/file")  # the workers end their chains without another request
        await rig.ask("read", "sys/audit")
        await rig.audit.close()
    complete = verify(main, first, second)
    assert (complete.problems, list(complete.worker_chains.values())) == ([], [3, 3])
    assert ["none of its lines" in problem for problem in verify(main, first).problems] == [True]
    second.write_text("".join(second.read_text().splitlines(keepends=True)[:-1]))
    assert ["recorded 3 lines" in problem for problem in verify(main, first, second).problems] == [True]


async def test_a_worker_serves_nothing_until_the_node_has_recorded_its_chain(tmp_path: Path) -> None:
    async with node_with_workers() as rig:
        await rig.ask("update", SECRET, value(1))
        await enable_audit(rig, tmp_path / "audit.log")
        (tmp_path / "audit.log").unlink()
        (tmp_path / "audit.log").mkdir()
        with pytest.raises(AuditFailed):
            await read(rig.workers[0])


async def test_a_worker_whose_audit_file_fails_hands_its_reads_over(tmp_path: Path) -> None:
    own = tmp_path / "audit.worker-1.log"
    async with node_with_workers() as rig:
        await rig.ask("update", SECRET, value(1))
        await enable_audit(rig, tmp_path / "audit.log")
        worker = rig.workers[0]
        assert await read(worker) == 1
        own.unlink()
        own.mkdir()
        assert await read(worker) == 1
        request = Request(operation=Operation.READ, path=SECRET, token=rig.token)
        assert [response.data["data"] for response in await worker.core.read_all([request] * 2)] == [
            value(1)["data"]
        ] * 2
    assert (tmp_path / "audit.log").read_text().count('"operation":"read"') == 6


async def test_a_worker_that_cannot_create_its_audit_file_uses_the_file_of_the_node(tmp_path: Path) -> None:
    main = tmp_path / "audit.log"
    (tmp_path / "audit.worker-1.log").mkdir()  # like a read-only directory, but also for root
    async with node_with_workers() as rig:
        await rig.ask("update", SECRET, value(1))
        await enable_audit(rig, main)
        assert await read(rig.workers[0]) == 1
        entries = [json.loads(line) for line in main.read_text().splitlines()]
    reads = [entry["type"] for entry in entries if entry.get("request", {}).get("path") == SECRET]
    assert (reads, rig.handed_over, verify(main).problems) == (["request", "response"], [], [])


async def test_only_the_main_process_writes_audit_entries_to_standard_output(capfd) -> None:
    async with node_with_workers() as rig:
        await enable_audit(rig, "stdout")
        capfd.readouterr()
        for worker in rig.workers:
            await worker.ask("update", SECRET, value(1))
    chains = [json.loads(line)["chain"] for line in capfd.readouterr().out.splitlines()]
    assert [chain["seq"] for chain in chains] == [1, 2, 3, 4]
    assert len({chain["id"] for chain in chains}) == 1


def start_supervisor(rig: NodeWithWorkers, tmp_path: Path) -> Supervisor:
    tls = TlsFiles(cert_file="unused", key_file="unused", ca_file="unused")
    config = NodeConfig(
        node_id="node",
        data_dir=str(tmp_path),
        api=ApiConfig(bind="127.0.0.1:1", advertise="localhost:1", tls=tls),
        cluster=ClusterConfig(bind="127.0.0.1:2", advertise="localhost:2", tls=tls),
        workers=1,
    )
    supervisor = Supervisor(config, Runtime(), OwnPaths())
    ports = ClientPorts(config, AsyncMock(), LimitRegistry())  # they are never opened
    supervisor.start(rig.create_parts(), ports)
    return supervisor


@pytest.mark.parametrize("is_performance", [False, True])
async def test_the_workers_of_a_secondary_evaluate_writes_only_if_it_serves_requests(is_performance: bool) -> None:
    async with node_with_workers() as rig:
        rig.set_role(ClusterRole(check_serving=lambda: None, primary=AsyncMock() if is_performance else None))
        assert rig.create_parts().hints(is_monitored=False).accepts_batches is is_performance


async def test_a_worker_of_another_version_is_killed_before_it_gets_keys(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("holdfast.__version__", "0.0.1")  # the package was upgraded after this process had started
    async with node_with_workers() as rig, asyncio.timeout(60):
        supervisor = start_supervisor(rig, tmp_path)
        with capture_logs() as logs:
            supervisor.on_unsealed()
            try:
                while not (failures := [entry for entry in logs if entry["event"] == "worker_failed"]):  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            finally:
                await supervisor.stop(0)
    assert failures[0]["reason"].endswith("but the node runs 0.0.1: restart the node")


async def test_the_limit_on_requests_in_flight_counts_all_processes() -> None:
    memory, meter, release = (
        memoryview(mmap.mmap(-1, Usage.shared_bytes(2))),
        Metrics(version="0").calls,
        asyncio.Event(),
    )
    first, second = (
        Interceptor(meter=meter, runtime=Runtime(), in_flight_max=2, usage=Usage.shared(memory, own)) for own in (0, 1)
    )

    def call(interceptor: Interceptor) -> asyncio.Task:
        def metadata(_source: None, call_id: str) -> Call:
            return Call(id=call_id, token="", remote_address="", timeout_s=30)

        return asyncio.create_task(
            interceptor.serve(Entry(name="call"), metadata, None, lambda *_: release.wait(), None)
        )

    admitted = [call(first), call(second)]
    await turns()
    rejected = call(second)
    await turns()
    release.set()
    with pytest.raises(Overloaded):
        await rejected
    await asyncio.gather(*admitted)
    assert first.in_flight == 0


def test_metrics_are_summed_and_keep_the_counts_of_exited_workers() -> None:
    main, worker, merged = Metrics(version="0"), Metrics(version="0"), WorkerMetrics()
    main.add_workers(lambda: asyncio.sleep(0), merged.merge)
    main.calls.call_done("shared", "OK", 0.001)
    for method in ("shared", "own"):
        worker.calls.call_done(method, "OK", 0.001)
    worker.request_shed("lane")
    for number in (1, 2):
        merged.update(number, snapshot(worker.families()))
    merged.exited(2)
    for _ in range(2):  # a scrape changes nothing
        lines = main.exposition().decode().splitlines()
        assert 'holdfast_requests_total{method="shared",outcome="OK"} 3.0' in lines
        assert 'holdfast_request_seconds_count{method="own"} 2.0' in lines
        assert 'holdfast_requests_shed_total{lane="lane"} 2.0' in lines


async def test_the_listings_in_the_batch_of_a_worker_are_checked() -> None:
    async with node_with_workers() as rig:
        main = rig.workers[0].core.main
        txn = Transaction(rig.workers[0].core._consensus, main.barrier())
        txn.check_listings()
        await txn.list("shared/folder")
        txn.put("shared/folder/a", b"")
        submission = Submission(txn.batch(), "", True, 1, 10, rig.time + 10)
        payload = sign(submission, main.barrier(), rig.consensus.node_id)
        assert isinstance(await main.submit(payload, 10, is_retried=False), Applied)
        assert isinstance(await main.submit(payload, 10, is_retried=False), Conflicted)


async def test_worker_delegates_creation_of_unique_name() -> None:
    async with node_with_workers() as rig:
        for number in range(2):
            await rig.workers[0].ask("update", SECRET, value(number), unique_name=True)
        assert [request.unique_name for request in rig.handed_over] == [True]
        with pytest.raises(AlreadyExists, match="another letter case"):
            await rig.workers[0].ask("update", "secret/data/DB", value(1), unique_name=True)


async def test_logins_renewals_and_token_creation_run_in_a_worker() -> None:
    async with node_with_workers() as rig:
        worker, node = rig.workers[0], rig
        await node.ask("update", "sys/auth/approle", {"type": "approle"})
        await node.ask("update", "auth/approle/role/app", {"token_ttl": "1h"})
        login = await node.ask("read", "auth/approle/role/app/role-id")
        login["secret_id"] = (await node.ask("update", "auth/approle/role/app/secret-id"))["secret_id"]
        auth = (await worker.core.handle(node.request("update", "auth/approle/login", login, token=""))).auth
        await worker.ask("update", "auth/token/renew-self", token=auth["client_token"])
        await worker.ask("update", "auth/token/create")
        assert not rig.handed_over
        await node.ask("delete", "auth/approle/role/app")
        with pytest.raises(FailedPrecondition, match="no longer accepts"):
            await worker.ask("update", "auth/token/renew-self", token=auth["client_token"])


async def test_the_role_quota_of_an_auth_method_that_workers_lack_applies_to_them() -> None:
    class PluginMethod(ApproleMethod):
        type = "plugin"

    async with node_with_workers(methods=[PluginMethod()]) as rig:
        worker, node = rig.workers[0], rig
        await node.ask("update", "sys/auth/plugin", {"type": "plugin"})
        await node.ask("update", "auth/plugin/role/app", {})
        login = await node.ask("read", "auth/plugin/role/app/role-id")
        login["secret_id"] = (await node.ask("update", "auth/plugin/role/app/secret-id"))["secret_id"]
        quota = {"path": "auth/plugin/", "role": "app", "rate": 1, "interval": "1h"}
        await node.ask("update", "sys/quotas/rate-limit/q", quota)
        await worker.ask("update", "auth/plugin/login", login, token="")
        with pytest.raises(Overloaded):
            await worker.ask("update", "auth/plugin/login", login, token="")


@pytest.mark.parametrize("consistency", list(Consistency))
async def test_a_batch_waits_for_the_main_process(consistency: Consistency) -> None:
    async with node_with_workers() as rig:
        worker = rig.workers[0]
        await rig.ask("update", SECRET, value(1))
        await read(worker)
        requests = {0: Request(operation=Operation.READ, path=SECRET, token=rig.token, consistency=consistency)}
        assert await worker.core.read_batch(requests)
        with patch.object(worker.link, "call", side_effect=Sealed("the node is sealed")):
            assert not await worker.core.read_batch(requests)


async def test_a_batch_that_a_worker_cannot_audit_is_handed_over(tmp_path: Path) -> None:
    own = tmp_path / "audit.worker-1.log"
    async with node_with_workers() as rig:
        await rig.ask("update", SECRET, value(1))
        await enable_audit(rig, tmp_path / "audit.log")
        worker = rig.workers[0]
        for _ in range(2):
            await read(worker)
        own.unlink()
        own.mkdir()
        outcomes = await worker.core.read_batch({0: Request(operation=Operation.READ, path=SECRET, token=rig.token)})
        assert outcomes[0].data["data"] == value(1)["data"]
    assert (tmp_path / "audit.log").read_text().count('"operation":"read"') == 2
