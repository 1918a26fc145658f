"""Batched reads under quotas, failures, races and load."""

import asyncio
import contextlib
import gc
import re
from unittest import mock

import h2.connection
import h2.settings
import pytest
from support.node.read_front import PROTOCOLS, encode_get, read_front

from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.reads.batch_queue import READS_MAX
from holdfast.proto.errors import AuditFailed, NoLeader, Unavailable

each_protocol = pytest.mark.parametrize("protocol", PROTOCOLS)


@contextlib.asynccontextmanager
async def warm(protocol="http/1.1", **settings):
    """Yield a front whose next read is batched, and a function that reads."""
    async with read_front(**settings) as front:
        for name in "ab":
            await put(front, name, f"value-{name}")
        front.token = await front.node.token_by("auth/token/create", {"policies": ["root"]})

        def read(name="a", headers=None):
            return front.read(protocol, name, {"token": front.token, **(headers or {})})

        for _ in range(2):
            front.general_calls = 0
            assert (await read()).succeeded
        assert not front.general_calls
        front.device.reached.clear()
        yield front, read


def put(front, name, value):
    return front.node.ask("update", f"secret/data/{name}", {"data": {"is": value}})


def revoke(front):
    return front.node.ask("update", "auth/token/revoke", {"token": front.token})


def behind_the_leader(front, barrier):
    return mock.patch.multiple(front.node.consensus, current=lambda: False, read_barrier=barrier)


@each_protocol
async def test_a_quota_counts_each_read_once(protocol):
    async with warm(protocol) as (front, read):
        await front.node.ask("update", "sys/quotas/rate-limit/five", {"rate": 5})
        outcomes = [(await read(name)).metrics[0][1] for name in ("a", "a", "none", "b", "a", "a")]
        assert outcomes == ["OK", "OK", "NOT_FOUND", "OK", "OK", "RESOURCE_EXHAUSTED"]


@each_protocol
async def test_the_status_of_each_response_of_vaults_api_is_counted_once(protocol):
    async with warm(protocol) as (front, read):
        front.statuses.clear()
        for name in ("a", "none", "a"):
            await read(name)
        assert front.statuses == ({} if protocol == "grpc" else {200: 2, 404: 1})


async def test_a_read_that_a_worker_or_another_node_has_counted_is_not_counted_again():
    async with warm() as (front, _):
        node = front.node
        await node.ask("update", "sys/quotas/rate-limit/two", {"rate": 2})
        await node.ask("read", "secret/data/a", as_stored=True)
        await node.core.handle_for_worker(node.request("read", "secret/data/a", as_stored=True))
        await node.ask("read", "secret/data/a", as_stored=True, forwarded_by="other")
        assert await node.ask("read", "secret/data/a", as_stored=True)


@each_protocol
async def test_an_audit_failure_withholds_the_secret(protocol):
    async with warm(protocol) as (front, read):
        front.device.fails = True
        result = await read()
        assert not result.succeeded
        assert result == await front.read_uncached(protocol, "a", {"token": front.token})


@each_protocol
async def test_sealing_during_the_audit_write_withholds_the_secret(protocol):
    async with warm(protocol) as (front, read):
        front.device.open.clear()
        reading = asyncio.ensure_future(read())
        await front.device.reached.wait()
        front.node.sealed = True
        front.device.open.set()
        result = await reading
        assert result.metrics[0][1] == "SEALED"
        assert b"value-a" not in result.body


async def test_a_cluster_that_stops_serving_serves_no_batch():
    async with warm() as (front, read):
        front.node.role = ClusterRole(check_serving=mock.Mock(side_effect=Unavailable("a DR secondary")))
        assert not (await read()).succeeded


async def test_a_follower_sees_a_revocation_that_arrives_with_the_read_barrier():
    async with warm() as (front, read):
        pending = [revoke]

        async def barrier(**_):
            if pending:
                await pending.pop()(front)

        with behind_the_leader(front, barrier):
            assert not (await read()).succeeded


async def test_without_a_leader_only_stale_reads_are_served():
    async with warm("grpc") as (front, read):
        with behind_the_leader(front, mock.AsyncMock(side_effect=NoLeader("no leader"))):
            assert (await read("a", {"x-holdfast-consistency": "stale"})).succeeded
            assert not front.general_calls
            assert not (await read()).succeeded


@pytest.mark.parametrize("change", ["revocation", "metadata"])
async def test_a_change_while_records_are_fetched_is_noticed(change):
    async with warm() as (front, read):
        values = front.node.consensus.values
        fetches = []

        async def fetch(keys):
            fetches.append(keys)
            if len(fetches) == 2:
                await (revoke(front) if change == "revocation" else front.node.ask("delete", "secret/data/b"))
            return await values(keys)

        front.node.consensus.values = fetch
        assert b"value-b" not in (await read("b")).body


async def test_a_response_is_wrapped_on_request():
    async with warm() as (_, read):
        result = await read("a", {"x-vault-wrap-ttl": "60"})
        assert result.succeeded
        assert b"value-a" not in result.body


async def test_the_client_is_counted():
    async with warm() as (front, read):
        front.authorized.clear()
        await read()
        assert len(front.authorized) == 1


async def test_the_listener_limits_the_request_size():
    async with warm("grpc", max_request_size=100) as (front, read):
        await put(front, "x" * 200, "value")
        assert (b"grpc-status", b"8") in (await read("x" * 200)).headers


async def test_pipelined_reads_keep_their_order_and_their_own_headers():
    async with warm() as (front, _):
        await front.node.ask("update", "sys/config/vault-mode", {"enabled": True})
        front.device.entries.clear()
        reader, writer = await asyncio.open_connection("127.0.0.1", front.batched.port)
        with contextlib.closing(writer):
            fields = [("x-vault-token", front.token)]
            writer.writelines([encode_get(name, fields) for name in ("a", "b?version=1", "a", "none", "b")])
            writer.write(encode_get("a", [*fields, ("connection", "close")]))
            assert re.findall(rb"value-(.)", await reader.read()) == [b"a", b"b", b"a", b"b", b"a"]
        assert sum(b"request_uri" in entry for entry in front.device.entries) == 2


async def test_batches_are_limited_and_excess_reads_take_the_general_path(monkeypatch):
    monkeypatch.setattr("holdfast.gateways.batched_reads.IN_FLIGHT_MAX", READS_MAX + 6)
    async with warm() as (front, read):
        front.device.open.clear()
        readings = asyncio.gather(*(read() for _ in range(READS_MAX + 9)))
        while front.interceptor.in_flight < READS_MAX + 9:  # noqa: ASYNC110
            await asyncio.sleep(0)
        assert len(front.interceptor.describe_calls()) == READS_MAX + 9
        front.device.open.set()
        assert all(b"value-a" in result.body for result in await readings)
        assert 1 < max(len(call.args[0]) for call in front.read_batch.call_args_list) <= READS_MAX
        await read()
        assert front.general_calls == 3
        assert front.interceptor.in_flight == 0


async def test_shutdown_ends_a_batch_that_does_not_finish():
    async with warm("grpc") as (front, read):
        front.device.open.clear()
        reading = asyncio.ensure_future(read())
        await front.device.reached.wait()
        await front.interceptor.drain(0)
        assert (await reading).metrics == [("KvService/Get", "OUTCOME_UNKNOWN")]
        front.device.open.set()


async def test_reads_that_a_batch_declines_do_not_wait_for_its_read_barrier():
    async with warm() as (front, read):
        passed = asyncio.Event()
        with behind_the_leader(front, lambda **_: passed.wait()):
            waiting = asyncio.ensure_future(read())
            stale = asyncio.ensure_future(read("a", {"x-holdfast-consistency": "stale"}))
            assert b"value-a" in (await stale).body
            assert not waiting.done()
            passed.set()
            assert b"value-a" in (await waiting).body


@pytest.mark.parametrize("timeout_ms", [500, 5000])
@pytest.mark.parametrize("settings", [{}, {"max_request_duration": 20}])
async def test_the_wait_for_a_leader_ends_within_the_clients_deadline(timeout_ms, settings):
    async with warm("grpc", **settings) as (front, read):
        loop = asyncio.get_running_loop()
        real_time = loop.time
        waits = []

        async def barrier(timeout_s):
            waits.append(timeout_s)
            raise NoLeader("no leader")

        def time():
            return real_time() + sum(waits)

        with behind_the_leader(front, barrier), mock.patch.object(loop, "time", time):
            assert not (await read("a", {"grpc-timeout": f"{timeout_ms}m"})).succeeded
        assert sum(waits) <= timeout_ms / 1000


@pytest.mark.parametrize("has_room", [True, False])
async def test_a_response_that_the_client_does_not_accept_is_counted_or_rejected(has_room):
    async with warm("h2") as (front, _):
        await put(front, "a", "x" * 20_000)
        unsent = front.interceptor.budget.outgoing.limit
        unsent.capacity = 30_000 if has_room else 10_000
        client = h2.connection.H2Connection()
        client.initiate_connection()
        client.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 0})
        target = [(":scheme", "http"), (":authority", "node"), (":method", "GET"), (":path", "/v1/secret/data/a")]
        client.send_headers(1, [*target, ("x-vault-token", front.token)], end_stream=True)
        reader, writer = await asyncio.open_connection("127.0.0.1", front.batched.port)
        with contextlib.closing(writer):
            writer.write(client.data_to_send())
            await reader.readuntil(b"no-store")
            assert not front.general_calls
            assert (unsent.in_use() > 20_000) == has_room
            assert bool(unsent.reached) != has_room


async def test_an_audit_failure_leaves_no_reference_cycle():
    def count_failures():
        return sum(type(value) is AuditFailed for value in gc.get_objects(generation=0))

    async with warm() as (front, read):
        front.device.fails = True
        gc.disable()
        try:
            before = count_failures()
            assert not (await read()).succeeded
            assert count_failures() == before
        finally:
            gc.enable()
