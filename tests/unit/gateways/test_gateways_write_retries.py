"""A write over HTTP that is in flight during a leader change is retried by the node and takes effect once."""

import asyncio
import dataclasses
import json
import secrets
import time
from types import SimpleNamespace
from typing import Any

import pytest
from support.clients.boto3_in_process import boto3_client
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.gateway import Meter, vault_raw_response
from support.node.local_consensus import Fault, LocalConsensus

from holdfast.cluster.raft.consensus import Role
from holdfast.core.audit import AuditBroker
from holdfast.core.pipeline.dispatch import UNKNOWN_OUTCOMES_MAX
from holdfast.core.pipeline.idempotency import Recorder
from holdfast.core.request import Request, RequestId, Response
from holdfast.gateways.asgi import Event
from holdfast.gateways.azure.config import AzureConfig
from holdfast.gateways.azure.gateway import AzureGateway
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.proto.errors import OutcomeUnknown
from holdfast.server.members.forwarding import decode_request, encode_request
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, Put
from holdfast.storage.keyring import Keyring

FAULTS = pytest.mark.parametrize("fault", [Fault.LOST_REPLY, Fault.LOST_PROPOSAL, Fault.LATE])
PUT = b'{"data": {"a": 1}}'


async def vault(node: CoreNode, method: str, path: str, body: bytes = b"", token: str | None = None) -> tuple[int, Any]:
    status, text = await vault_raw_response(
        node.core.handle, method, path, body, token=node.token if token is None else token
    )
    return status, json.loads(text or b"null")


async def versions(node: CoreNode) -> int:
    node.consensus.deliver_late()
    return int((await node.ask("read", "secret/metadata/x"))["current_version"])


class Forwarder:
    """Delivers to `leader` in the encoding of the peer network. While `frozen`, no response comes back."""

    def __init__(self, leader: CoreNode) -> None:
        self.leader = leader
        self.frozen = False
        self.handled = asyncio.Event()

    async def forward(self, leader_id: str, request: Request) -> Response:
        response = await self.leader.core.handle(decode_request(encode_request(request), forwarded_by="node-2"))
        self.handled.set()
        if self.frozen:
            await asyncio.Future()
        return response


async def leader_and_follower() -> tuple[CoreNode, CoreNode]:
    keyring = Keyring.generate(secrets.token_bytes)
    leader = CoreNode(keyring=keyring)
    consensus = LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1")
    leader.consensus.attach(consensus)
    follower = CoreNode(consensus, keyring=keyring, forwarder=Forwarder(leader))
    follower.token = (await leader.bootstrap()).token
    return leader, follower


@FAULTS
@pytest.mark.parametrize("forwarded", [False, True])
async def test_a_vault_write_takes_effect_once(fault: Fault, forwarded: bool) -> None:
    leader, follower = await leader_and_follower()
    for version in (1, 2):
        leader.consensus.fail_next(fault)
        status, body = await vault(follower if forwarded else leader, "POST", "secret/data/x", PUT)
        assert (status, body["data"]["version"]) == (200, version)
        assert await versions(leader) == version


@FAULTS
async def test_an_azure_write_takes_effect_once(fault: Fault) -> None:
    node = await CoreNode().bootstrap()
    sent: list[Event] = []

    async def receive() -> Event:
        return {"type": "http.request", "body": b'{"value": "v"}'}

    async def send(event: Event) -> None:
        sent.append(event)

    headers = [(b"host", b"vault.test"), (b"authorization", f"Bearer {node.token}".encode())]
    scope = {"method": "PUT", "raw_path": b"/secrets/x", "query_string": b"api-version=7.6", "headers": headers}
    gateway = AzureGateway(
        Interceptor(meter=Meter(), runtime=node.runtime), node.core.handle, node.core.authenticate, AzureConfig()
    )
    node.consensus.fail_next(fault)
    await gateway({**scope, "extensions": {}}, receive, send)
    assert (sent[0]["status"], await versions(node)) == (200, 1)


@FAULTS
async def test_an_aws_write_takes_effect_once_without_a_retry_by_the_client(fault: Fault) -> None:
    node = await CoreNode().bootstrap()
    node.time = time.time()  # boto3 signs with the real clock
    aws = await boto3_client(node)
    await aws("create_secret", Name="x", SecretString="1")
    node.consensus.fail_next(fault)
    await aws("put_secret_value", SecretId="x", SecretString="2")
    assert not node.consensus.faults
    assert await versions(node) == 2


async def test_a_follower_stops_waiting_for_a_frozen_leader_once_another_node_leads() -> None:
    _, follower = await leader_and_follower()
    follower.forwarder.frozen = True
    write = asyncio.create_task(vault(follower, "POST", "secret/data/x", PUT))
    await follower.forwarder.handled.wait()
    follower.consensus.set_role(Role.LEADER)
    status, body = await asyncio.wait_for(write, 20)
    assert (status, body["data"]["version"], await versions(follower)) == (200, 1, 1)


@pytest.mark.parametrize(("method", "body"), [("POST", PUT), ("GET", b"")])
async def test_the_last_use_of_a_token_gets_its_response_and_is_audited(method: str, body: bytes) -> None:
    device = RecordingAuditDevice()
    node = await CoreNode(audit=AuditBroker((device,))).bootstrap()
    await vault(node, "POST", "secret/data/x", PUT)
    token = await node.token_by("auth/token/create", {"policies": ["root"], "num_uses": 1})
    node.consensus.fail_next(Fault.LOST_REPLY)
    status, response = await vault(node, method, "secret/data/x", body, token)
    assert (status, await versions(node)) == (200, 2 if body else 1)
    outcomes = [entry for entry in device.entries if entry.request_id == response["request_id"]]
    assert [bool(entry.error) for entry in outcomes if entry.type == "response"] == [True, False]
    assert (await vault(node, method, "secret/data/x", body, token))[0] == 403


async def test_an_unwrapped_response_is_not_lost() -> None:
    node = await CoreNode().bootstrap()
    wrapped = await node.core.handle(node.request("update", "sys/wrapping/wrap", {"a": "b"}, wrap_ttl_s=60))
    assert wrapped.wrap_info is not None
    node.consensus.fail_next(Fault.LOST_REPLY)
    status, body = await vault(node, "POST", "sys/wrapping/unwrap", token=wrapped.wrap_info["token"])
    assert (status, body["data"]) == (200, {"a": "b"})
    assert (await vault(node, "POST", "sys/wrapping/unwrap", token=wrapped.wrap_info["token"]))[0] == 400


async def test_retries_are_bounded() -> None:
    node = await CoreNode().bootstrap()
    node.consensus.fail_next(*[Fault.LOST_PROPOSAL] * 10)
    assert (await vault(node, "POST", "secret/data/x", PUT))[0] == 504
    assert len(node.consensus.proposed) == UNKNOWN_OUTCOMES_MAX


async def test_a_rejected_retry_does_not_claim_that_nothing_changed() -> None:
    node = await CoreNode().bootstrap()
    node.consensus.fail_next(Fault.LATE, Fault.OVERLOADED)
    assert (await vault(node, "POST", "secret/data/x", PUT))[0] == 504


async def test_a_write_that_a_secondary_may_commit_in_two_parts_is_retried() -> None:
    node = await CoreNode().bootstrap()
    node.set_role(dataclasses.replace(node.role, primary=SimpleNamespace(reachable=True)))
    node.consensus.fail_next(Fault.LOST_REPLY)
    assert (await vault(node, "POST", "auth/token/create", b"{}"))[0] == 200


async def test_a_response_that_does_not_fit_into_the_batch_is_reported_as_lost() -> None:
    recorder = Recorder(CoreNode().barrier, RequestId(bytes(16), 1), b"fingerprint")
    response = Response(data={"text": "x" * (MAX_BATCH_BYTES // 2)})
    fitting = Batch(request=await recorder.record(response))
    assert recorder.fit(fitting) is fitting
    record = recorder.fit(Batch(puts=(Put(b"k", bytes(MAX_BATCH_BYTES // 2)),), request=fitting.request)).request
    assert record is not None
    with pytest.raises(OutcomeUnknown, match="took effect"):
        await recorder.open(record.response)
