"""holdfast.v1.SysService: initialisation, seal, health, leadership.

Init and Unseal carry shares and the root token: their messages are never logged, printed or put into an error.
"""
# ruff: noqa: N802 - method names are the protocol's

from collections.abc import Mapping
from typing import Any

from holdfast.core.plugin import Operation
from holdfast.gateways.common.call import Call, data_of
from holdfast.gateways.grpc.operator_calls import Handle, ask, build_request, to_message
from holdfast.gateways.grpc.rpc import probe, rpc
from holdfast.proto.v1 import sys_pb2 as pb


class SysService:
    """Translates operator calls to the paths directly under `sys/`."""

    def __init__(self, handle: Handle) -> None:
        self._handle = handle

    @rpc
    async def Init(self, message: pb.InitRequest, call: Call) -> pb.InitResponse:
        data = {"secret_shares": message.secret_shares, "secret_threshold": message.secret_threshold}
        response = await self._handle(build_request(call, Operation.UPDATE, "sys/init", data))
        result = data_of(response)
        return pb.InitResponse(
            shares=result["keys"],
            root_token=result["root_token"],
            vault_mode=result.get("vault_mode"),
            warnings=response.warnings,
        )

    @probe
    async def SealStatus(self, message: pb.SealStatusRequest, call: Call) -> pb.SealStatusResponse:
        return _status(await ask(self._handle, call, Operation.READ, "sys/seal-status"))

    @probe
    async def Unseal(self, message: pb.UnsealRequest, call: Call) -> pb.UnsealResponse:
        data = {"key": message.share, "reset": message.reset, "cluster": message.cluster}
        response = await ask(self._handle, call, Operation.UPDATE, "sys/unseal", data, key="share")
        members = [pb.MemberUnseal(**member) for member in response["members"]]
        return pb.UnsealResponse(status=_status(response), members=members, cluster_done=response["cluster_done"])

    @rpc
    async def Seal(self, message: pb.SealRequest, call: Call) -> pb.SealResponse:
        await ask(self._handle, call, Operation.UPDATE, "sys/seal")
        return pb.SealResponse()

    @probe
    async def Health(self, message: pb.HealthRequest, call: Call) -> pb.HealthResponse:
        health = await ask(self._handle, call, Operation.READ, "sys/health")
        return to_message(pb.HealthResponse, health | {"state": f"STATE_{health['state'].upper()}"})

    @rpc
    async def ServiceStatus(self, message: pb.ServiceStatusRequest, call: Call) -> pb.ServiceStatusResponse:
        return to_message(pb.ServiceStatusResponse, await ask(self._handle, call, Operation.READ, "sys/service-status"))

    @probe
    async def Leader(self, message: pb.LeaderRequest, call: Call) -> pb.LeaderResponse:
        leader = await ask(self._handle, call, Operation.READ, "sys/leader")
        return to_message(pb.LeaderResponse, leader | {"leader_address": leader["leader_address"].rpartition("://")[2]})

    @rpc
    async def StepDown(self, message: pb.StepDownRequest, call: Call) -> pb.StepDownResponse:
        return to_message(pb.StepDownResponse, await ask(self._handle, call, Operation.UPDATE, "sys/step-down"))


def _status(data: Mapping[str, Any]) -> pb.SealStatusResponse:
    return to_message(pb.SealStatusResponse, data, t="threshold", n="shares")
