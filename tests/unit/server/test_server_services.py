"""The typed services with a real core, seal and engine: responses, errors and field validation."""

import asyncio
import json
from typing import Any

import grpc
import pytest
from google.protobuf.duration_pb2 import Duration
from support.node.front_end import CallFailed, FrontEndNode, serving_node, serving_nodes

from holdfast.core.request import Request, Response
from holdfast.proto.errors import Corruption, Diverged
from holdfast.proto.v1 import kv_pb2, logical_pb2, raft_pb2, sys_pb2

DATA = b'{"username":"admin","n":%d,"x":[1.5,null,{"y":true}]}' % 2**70


async def test_kv_secret_lifecycle() -> None:
    async with serving_node() as node:
        kv, call = node.kv, node.call
        put = await call(kv.Put, kv_pb2.PutRequest(path="myapp/db", data=DATA, cas=0))
        assert put.metadata.version == 1
        got = await call(kv.Get, kv_pb2.GetRequest(path="myapp/db"))
        assert got.data == DATA
        assert got.metadata == put.metadata
        assert got.metadata.created_time.seconds > 1_500_000_000
        patched = await call(kv.Patch, kv_pb2.PatchRequest(path="myapp/db", data=b'{"username":null,"b":2}', cas=1))
        assert patched.metadata.version == 2
        await call(kv.Delete, kv_pb2.DeleteRequest(path="myapp/db"))
        deleted = await call(kv.Get, kv_pb2.GetRequest(path="myapp/db"))
        assert deleted.data == b""
        assert deleted.metadata.HasField("deletion_time")
        await call(kv.Undelete, kv_pb2.UndeleteRequest(path="myapp/db", versions=[2]))
        await call(kv.Delete, kv_pb2.DeleteRequest(path="myapp/db", versions=[1]))
        await call(kv.Destroy, kv_pb2.DestroyRequest(path="myapp/db", versions=[1]))
        metadata = kv_pb2.WriteMetadataRequest(
            path="myapp/db",
            max_versions=4,
            cas_required=True,
            delete_version_after=Duration(seconds=3661),
            custom_metadata={"owner": "me"},
            set_custom_metadata=True,
        )
        await call(kv.WriteMetadata, metadata)
        read = await call(kv.ReadMetadata, kv_pb2.ReadMetadataRequest(path="myapp/db"))
        assert (read.current_version, read.max_versions, read.cas_required) == (2, 4, True)
        assert read.delete_version_after.seconds == 3661
        assert dict(read.custom_metadata) == {"owner": "me"}
        assert [(v.version, v.destroyed) for v in read.versions] == [(1, True), (2, False)]
        with pytest.raises(CallFailed) as caught:
            await call(kv.Put, kv_pb2.PutRequest(path="myapp/db", data=b"{}"))
        assert (caught.value.reason, caught.value.field) == ("INVALID_ARGUMENT", "cas")
        await call(kv.DeleteMetadata, kv_pb2.DeleteMetadataRequest(path="myapp/db"))
        with pytest.raises(CallFailed) as caught:
            await call(kv.Get, kv_pb2.GetRequest(path="myapp/db"))
        assert caught.value.code is grpc.StatusCode.NOT_FOUND


@pytest.mark.parametrize(
    ("method", "message", "field"),
    [
        ("Put", kv_pb2.PutRequest(path="", data=b"{}"), "path"),
        ("Put", kv_pb2.PutRequest(path="/a", data=b"{}"), "path"),
        ("Put", kv_pb2.PutRequest(mount="a//b", path="a", data=b"{}"), "mount"),
        ("Put", kv_pb2.PutRequest(path="a"), "data"),
        ("Put", kv_pb2.PutRequest(path="a", data=b"[1]"), "data"),
        ("Put", kv_pb2.PutRequest(path="a", data=b"{}", cas=2**63), "cas"),
        ("Patch", kv_pb2.PatchRequest(path="a", data=b"3"), "data"),
        ("Get", kv_pb2.GetRequest(path="a/../b"), "path"),
        ("Get", kv_pb2.GetRequest(path="a", version=2**63), "versions"),
        ("BatchGet", kv_pb2.BatchGetRequest(requests=[kv_pb2.GetRequest(path="a")] * 101), "requests"),
        ("List", kv_pb2.ListRequest(page_size=1001), "page_size"),
        ("List", kv_pb2.ListRequest(page_token="nonsense"), "page_token"),
        ("List", kv_pb2.ListRequest(path="/"), "path"),
        ("Delete", kv_pb2.DeleteRequest(path="a", versions=[0]), "versions"),
        ("Undelete", kv_pb2.UndeleteRequest(path="a"), "versions"),
        ("Destroy", kv_pb2.DestroyRequest(path="a"), "versions"),
        ("WriteMetadata", kv_pb2.WriteMetadataRequest(path="a", custom_metadata={"a": "b"}), "set_custom_metadata"),
        (
            "WriteMetadata",
            kv_pb2.WriteMetadataRequest(path="a", delete_version_after=Duration(seconds=-1)),
            "delete_version_after",
        ),
        ("ReadMetadata", kv_pb2.ReadMetadataRequest(path="a\nb"), "path"),
        ("DeleteMetadata", kv_pb2.DeleteMetadataRequest(path="a/"), "path"),
    ],
)
async def test_kv_error_names_invalid_field(method: str, message: Any, field: str) -> None:
    async with serving_node() as node:
        with pytest.raises(CallFailed) as caught:
            await node.call(getattr(node.kv, method), message)
        assert caught.value.code is grpc.StatusCode.INVALID_ARGUMENT
        assert caught.value.field == field


async def test_list_pagination_stops_at_last_page() -> None:
    async with serving_node() as node:
        names = [f"n{i}" for i in range(6)]
        for name in names:
            await node.call(node.kv.Put, kv_pb2.PutRequest(path=f"f/{name}", data=b"{}"))
        for size in (1, 2, 3, 4, 6, 7, 0):
            seen: list[str] = []
            token = ""
            pages = 0
            while True:
                page = await node.call(node.kv.List, kv_pb2.ListRequest(path="f/", page_size=size, page_token=token))
                seen += page.keys
                pages += 1
                token = page.next_page_token
                if not token:
                    break
            assert sorted(seen) == names
            assert pages == -(-6 // (size or 1000)), "no empty last page"


async def test_batch_get_returns_each_item_after_one_read_barrier() -> None:
    async with serving_node() as node:
        await node.call(node.kv.Put, kv_pb2.PutRequest(path="a", data=b'{"v":1}'))
        barriers = 0
        inner = node.consensus.read_barrier

        async def counted(*, timeout_s: float) -> int:
            nonlocal barriers
            barriers += 1
            return await inner(timeout_s=timeout_s)

        node.consensus.read_barrier = counted  # type: ignore[method-assign]
        answer = await node.call(
            node.kv.BatchGet,
            kv_pb2.BatchGetRequest(
                requests=[
                    kv_pb2.GetRequest(path="a"),
                    kv_pb2.GetRequest(path="missing"),
                    kv_pb2.GetRequest(path="/bad"),
                    kv_pb2.GetRequest(path="a", version=9),
                ]
            ),
        )
        assert barriers == 1
        assert answer.results[0].secret.data == b'{"v":1}'
        assert [r.error.reason for r in answer.results[1:]] == ["NOT_FOUND", "INVALID_ARGUMENT", "NOT_FOUND"]


async def test_the_generic_service_reaches_any_path() -> None:
    async with serving_node() as node:

        async def execute(operation: int, path: str, data: bytes = b"") -> Any:
            message = logical_pb2.ExecuteRequest(operation=operation, path=path, data=data)
            return await node.call(node.logical.Execute, message)

        written = await execute(logical_pb2.OPERATION_WRITE, "secret/data/a", b'{"data":{"n":%d}}' % 10**30)
        assert json.loads(written.data)["version"] == 1
        assert len(written.request_id) == 32
        read = await execute(logical_pb2.OPERATION_READ, "secret/data/a")
        assert json.loads(read.data)["data"] == {"n": 10**30}
        listed = await execute(logical_pb2.OPERATION_LIST, "secret/metadata/")
        assert json.loads(listed.data) == {"keys": ["a"]}
        assert (await execute(logical_pb2.OPERATION_DELETE, "secret/data/a")).data == b""
        assert "secret/" in json.loads((await execute(logical_pb2.OPERATION_READ, "sys/mounts")).data)
        wrong = [
            (logical_pb2.OPERATION_UNSPECIFIED, "secret/data/a", b"", "operation"),
            (99, "secret/data/a", b"", "operation"),
            (logical_pb2.OPERATION_READ, "", b"", "path"),
            (logical_pb2.OPERATION_READ, "secret/data/a/", b"", "path"),
            (logical_pb2.OPERATION_WRITE, "secret/data/a", b"{", "data"),
        ]
        for operation, path, data, field in wrong:
            with pytest.raises(CallFailed) as caught:
                await execute(operation, path, data)
            assert caught.value.field == field


async def test_kv_v1_mount_rejects_versioned_calls_and_stores_nothing() -> None:
    where = {"mount": "plain", "path": "a"}
    calls = [
        ("Put", kv_pb2.PutRequest(**where, data=DATA)),
        ("Put", kv_pb2.PutRequest(**where, data=DATA, cas=0)),
        ("Patch", kv_pb2.PatchRequest(**where, data=DATA)),
        ("Get", kv_pb2.GetRequest(**where)),
        ("Get", kv_pb2.GetRequest(**where, version=1)),
        ("List", kv_pb2.ListRequest(**where)),
        ("Delete", kv_pb2.DeleteRequest(**where)),
        ("Delete", kv_pb2.DeleteRequest(**where, versions=[1])),
        ("Undelete", kv_pb2.UndeleteRequest(**where, versions=[1])),
        ("Destroy", kv_pb2.DestroyRequest(**where, versions=[1])),
        ("ReadMetadata", kv_pb2.ReadMetadataRequest(**where)),
        ("WriteMetadata", kv_pb2.WriteMetadataRequest(**where, max_versions=1)),
        ("DeleteMetadata", kv_pb2.DeleteMetadataRequest(**where)),
    ]
    async with serving_nodes() as (leader, follower):

        async def execute(operation: int, path: str, data: bytes = b"") -> Any:
            message = logical_pb2.ExecuteRequest(operation=operation, path=path, data=data)
            return await leader.call(leader.logical.Execute, message)

        await execute(logical_pb2.OPERATION_WRITE, "sys/mounts/plain", b'{"type":"kv","options":{"version":"1"}}')
        await execute(logical_pb2.OPERATION_WRITE, "plain/a", b'{"n":1}')
        for node in (leader, follower):
            for method, message in calls:
                with pytest.raises(CallFailed) as caught:
                    await node.call(getattr(node.kv, method), message)
                assert caught.value.reason == "FAILED_PRECONDITION", method
                assert "generic API" in str(caught.value), method
            batch = kv_pb2.BatchGetRequest(requests=[kv_pb2.GetRequest(**where)])
            (result,) = (await node.call(node.kv.BatchGet, batch)).results
            assert result.error.reason == "FAILED_PRECONDITION"
        assert json.loads((await execute(logical_pb2.OPERATION_LIST, "plain/")).data) == {"keys": ["a"]}
        assert json.loads((await execute(logical_pb2.OPERATION_READ, "plain/a")).data) == {"n": 1}
        node.token = "hvs.unknown"
        with pytest.raises(CallFailed) as caught:
            await node.call(node.kv.Put, calls[0][1])
        assert caught.value.reason == "UNAUTHENTICATED", "a stranger learns nothing of the mount"
        await execute(logical_pb2.OPERATION_WRITE, "sys/mounts/plain/tune", b'{"options":{"version":"2"}}')
        assert (await leader.call(leader.kv.Get, kv_pb2.GetRequest(**where))).data == b'{"n":1}'


async def test_missing_or_unknown_token_is_rejected() -> None:
    async with serving_node() as node:
        get = kv_pb2.GetRequest(path="a")
        for token in ("", "hvs.unknown"):
            node.token = token
            with pytest.raises(CallFailed) as caught:
                await node.call(node.kv.Get, get)
            assert caught.value.code is grpc.StatusCode.UNAUTHENTICATED


async def test_init_validates_share_count_and_threshold() -> None:
    async with serving_node() as node:
        for shares, threshold, field in [
            (256, 3, "secret_shares"),
            (3, 4, "secret_threshold"),
            (3, 1, "secret_threshold"),
        ]:
            with pytest.raises(CallFailed) as caught:
                await node.call(node.sys.Init, sys_pb2.InitRequest(secret_shares=shares, secret_threshold=threshold))
            assert caught.value.field == field
        with pytest.raises(CallFailed) as caught:
            await node.call(node.sys.Init, sys_pb2.InitRequest())
        assert caught.value.reason == "ALREADY_INITIALIZED"


async def test_seal_requires_token_and_blocks_requests() -> None:
    async with serving_node() as node:
        token, node.token = node.token, ""
        with pytest.raises(CallFailed) as caught:
            await node.call(node.sys.Seal, sys_pb2.SealRequest())
        assert caught.value.code is grpc.StatusCode.UNAUTHENTICATED
        node.token = token
        await node.call(node.sys.Seal, sys_pb2.SealRequest())
        health = await node.call(node.sys.Health, sys_pb2.HealthRequest())
        assert health.state == sys_pb2.HealthResponse.STATE_SEALED
        status = await node.call(node.sys.SealStatus, sys_pb2.SealStatusRequest())
        assert (status.sealed, status.last_seal_reason) == (True, "an operator sealed it")
        with pytest.raises(CallFailed) as caught:
            await node.call(node.kv.Get, kv_pb2.GetRequest(path="a"))
        assert (caught.value.reason, caught.value.code) == ("SEALED", grpc.StatusCode.UNAVAILABLE)
        assert caught.value.retry_ms > 0
        for share in ("", "x" * 2000):
            with pytest.raises(CallFailed) as caught:
                await node.call(node.sys.Unseal, sys_pb2.UnsealRequest(share=share))
            assert caught.value.field == "share"
        for share in ("not-a-share", "schlüssel"):
            with pytest.raises(CallFailed) as caught:
                await node.call(node.sys.Unseal, sys_pb2.UnsealRequest(share=share))
            assert caught.value.reason == "SHARE_REJECTED"


async def test_cluster_unseal_through_unsealed_node_requires_valid_shares() -> None:
    async with serving_nodes() as (leader, follower):
        members = {**leader.consensus.members, **follower.consensus.members}
        leader.consensus.members = follower.consensus.members = members
        share = leader.shares[0]
        follower.seal.seal("test")
        for guess in ("not-a-share", "x" * 2000, ""):
            with pytest.raises(CallFailed):
                await leader.call(leader.sys.Unseal, sys_pb2.UnsealRequest(share=guess, cluster=True))
        plain = await leader.call(leader.sys.Unseal, sys_pb2.UnsealRequest(share=share))
        assert (plain.cluster_done, follower.seal.sealed) == (False, True)
        done = await leader.call(leader.sys.Unseal, sys_pb2.UnsealRequest(share=share, cluster=True))
        assert done.cluster_done
        assert [(m.node_id, m.unsealed, m.already, m.reason) for m in done.members] == [("node-2", True, False, "")]
        assert not follower.seal.sealed
        assert b'holdfast_root_key_handovers_total{outcome="given",why="ceremony"} 1.0' in leader.metrics.exposition()


async def test_follower_forwards_writes_and_commands_and_reads_locally() -> None:
    async with serving_nodes() as (leader, follower):
        calls = follower.port._board.calls
        calls.clear()
        put = await follower.call(follower.kv.Put, kv_pb2.PutRequest(path="a", data=DATA))
        assert put.metadata.version == 1
        assert calls == [("node-2", "node-1", "core.request")]
        got = await follower.call(follower.kv.Get, kv_pb2.GetRequest(path="a"))
        assert got.data == DATA
        assert len(calls) == 1, "a read stays on the node"
        listed = await follower.call(follower.raft.ListPeers, raft_pb2.ListPeersRequest())
        assert [p.node_id for p in listed.peers] == ["node-1"]
        peer = raft_pb2.Peer(node_id="node-3", cluster_address="127.0.0.1:1", api_address="127.0.0.1:2")
        with pytest.raises(CallFailed, match=r"cannot connect to 127\.0\.0\.1:1") as caught:
            await follower.call(follower.raft.Join, raft_pb2.JoinRequest(peer=peer))
        assert caught.value.reason == "FAILED_PRECONDITION"
        assert "node-3" not in leader.consensus.members, "nothing was added"
        assert (await follower.call(follower.raft.Join, raft_pb2.JoinRequest(peer=peer, force=True))).index > 0
        assert leader.consensus.members["node-3"].voter, "it is to vote once it has caught up"
        await follower.call(follower.raft.Join, raft_pb2.JoinRequest(peer=peer))
        elsewhere = raft_pb2.Peer(node_id="node-3", cluster_address="127.0.0.1:3", api_address="127.0.0.1:2")
        with pytest.raises(CallFailed) as caught:
            await follower.call(follower.raft.Join, raft_pb2.JoinRequest(peer=elsewhere))
        assert caught.value.reason == "ALREADY_EXISTS", "only the very same join may be repeated"
        await follower.call(follower.raft.RemovePeer, raft_pb2.RemovePeerRequest(node_id="node-3"))
        assert "node-3" not in leader.consensus.members
        with pytest.raises(CallFailed) as caught:
            await follower.call(follower.sys.Init, sys_pb2.InitRequest())
        assert caught.value.reason == "ALREADY_INITIALIZED"
        follower.token = "hvs.unknown"
        with pytest.raises(CallFailed) as caught:
            await follower.call(follower.sys.StepDown, sys_pb2.StepDownRequest())
        assert caught.value.code is grpc.StatusCode.UNAUTHENTICATED


async def test_a_node_shows_whether_it_is_a_member() -> None:
    async with serving_nodes() as (leader, follower):
        other, own = leader.consensus.members["node-1"], follower.consensus.members["node-2"]
        roles = []
        for known in ({"node-2": own}, {"node-1": other}, {}):
            follower.consensus.members = known
            roles.append((await follower.call(follower.sys.SealStatus, sys_pb2.SealStatusRequest())).role)
        assert roles == ["follower", "removed", "joining"]


async def test_init_on_unjoined_node_suggests_raft_join() -> None:
    async with serving_nodes() as (leader, follower):
        del leader
        follower.consensus.members.clear()
        follower.consensus._leader_id = ""
        with pytest.raises(CallFailed) as caught:
            await follower.call(follower.sys.Init, sys_pb2.InitRequest())
        assert caught.value.reason == "UNINITIALIZED"
        assert "holdfast operator raft join" in str(caught.value)


async def test_leader_is_reported_with_address() -> None:
    async with serving_nodes() as (leader, follower):
        told = await leader.call(leader.sys.Leader, sys_pb2.LeaderRequest())
        assert (told.is_self, told.leader_id, told.leader_address) == (True, "node-1", "127.0.0.1:8200")
        told = await follower.call(follower.sys.Leader, sys_pb2.LeaderRequest())
        assert (told.is_self, told.leader_id) == (False, "node-1")


@pytest.mark.parametrize(
    ("peer", "field"),
    [
        (raft_pb2.Peer(node_id="Bad_", cluster_address="a:1", api_address="a:2"), "peer.node_id"),
        (raft_pb2.Peer(node_id="a", cluster_address="a", api_address="a:2"), "peer.cluster_address"),
        (raft_pb2.Peer(node_id="a", cluster_address="a:1", api_address="0.0.0.0:2"), "peer.api_address"),
    ],
)
async def test_invalid_member_is_rejected_by_field(peer: raft_pb2.Peer, field: str) -> None:
    async with serving_node() as node:
        with pytest.raises(CallFailed) as caught:
            await node.call(node.raft.Join, raft_pb2.JoinRequest(peer=peer))
        assert caught.value.field == field


def failing(node: FrontEndNode, error: Exception) -> None:
    async def handle(_request: Any) -> Any:
        raise error

    node.kv._handle = node.kv._read_all = handle


async def test_fatal_error_is_returned_and_then_stops_node() -> None:
    async with serving_node() as node:
        failing(node, Corruption("a record does not decrypt"))
        with pytest.raises(CallFailed) as caught:
            await node.call(node.kv.Get, kv_pb2.GetRequest(path="a"))
        assert (caught.value.code, caught.value.reason) == (grpc.StatusCode.INTERNAL, "CORRUPTION")
        assert [type(e) for e in node.fatal] == [Corruption]
        node.fatal.clear()
        with pytest.raises(CallFailed):
            await node.call(node.kv.BatchGet, kv_pb2.BatchGetRequest(requests=[kv_pb2.GetRequest(path="a")]))
        assert [type(e) for e in node.fatal] == [Corruption]


async def test_the_leaders_fatal_error_stops_the_leader_only() -> None:
    async with serving_nodes() as (leader, follower):

        async def handle(_caller: str, _payload: bytes) -> bytes:
            raise Diverged("digests differ")

        leader.port._board.handlers["node-1", "core.request"] = handle
        with pytest.raises(CallFailed) as caught:
            await follower.call(follower.kv.Put, kv_pb2.PutRequest(path="a", data=b"{}"))
        assert caught.value.reason == "OUTCOME_UNKNOWN"
        assert follower.fatal == []


async def test_unexpected_exception_returns_only_request_id() -> None:
    async with serving_node() as node:
        failing(node, RuntimeError("secret-marker"))
        with pytest.raises(CallFailed) as caught:
            await node.call(node.kv.Get, kv_pb2.GetRequest(path="a"))
        assert caught.value.code is grpc.StatusCode.INTERNAL
        assert "secret-marker" not in str(caught.value)
        assert caught.value.details["request_id"] in str(caught.value)
        assert node.fatal == []


async def test_overloaded_node_gives_retry_hint_and_serves_probes() -> None:
    async with serving_node(in_flight_max=2) as node:
        release = asyncio.Event()

        async def handle(_request: Request) -> Response:
            await release.wait()
            return Response(data={"keys": []})

        node.kv._handle = handle
        waiting = [asyncio.create_task(node.call(node.kv.List, kv_pb2.ListRequest())) for _ in range(2)]
        await asyncio.sleep(0)
        with pytest.raises(CallFailed) as caught:
            await node.call(node.kv.List, kv_pb2.ListRequest())
        assert caught.value.code is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert caught.value.retry_ms > 0
        await node.call(node.sys.Health, sys_pb2.HealthRequest())
        release.set()
        await asyncio.gather(*waiting)
        await node.call(node.kv.List, kv_pb2.ListRequest())


async def test_calls_are_counted_by_method_and_outcome() -> None:
    async with serving_node() as node:
        await node.call(node.kv.Put, kv_pb2.PutRequest(path="a", data=b"{}"))
        with pytest.raises(CallFailed):
            await node.call(node.kv.Get, kv_pb2.GetRequest(path="missing"))
        text = node.metrics.exposition().decode()
        assert 'holdfast_requests_total{method="KvService/Put",outcome="OK"} 1.0' in text
        assert 'holdfast_requests_total{method="KvService/Get",outcome="NOT_FOUND"} 1.0' in text
        assert "missing" not in text


async def test_retried_write_applies_once_on_any_node() -> None:
    async with serving_nodes() as (leader, follower):
        message = kv_pb2.PutRequest(path="a", data=b'{"v":1}')
        request_id = "0" * 31 + "7-1"
        first = await leader.call(leader.kv.Put, message, request_id=request_id)
        again = await follower.call(follower.kv.Put, message, request_id=request_id, request_age_ms="10")
        assert first == again
        assert (await leader.call(leader.kv.Get, kv_pb2.GetRequest(path="a"))).metadata.version == 1
