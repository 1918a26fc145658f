"""holdfast.v1.AutopilotService: the health of the cluster's members, and autopilot's configuration."""
# ruff: noqa: N802 - method names are the protocol's

from collections.abc import Mapping
from typing import Any

from google.protobuf.duration_pb2 import Duration

from holdfast.core.plugin import Operation, fields
from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.operator_calls import Handle, ask, to_message
from holdfast.gateways.grpc.rpc import rpc
from holdfast.proto.v1 import autopilot_pb2 as pb

_PATH = "sys/storage/raft/autopilot"
_SECONDS = fields.Duration("An autopilot duration in Go's syntax, such as 1m30s.", exact=True)


class AutopilotService:
    """Translates calls to `sys/storage/raft/autopilot`."""

    def __init__(self, handle: Handle) -> None:
        self._handle = handle

    @rpc
    async def GetAutopilotState(self, message: pb.GetAutopilotStateRequest, call: Call) -> pb.GetAutopilotStateResponse:
        state = await ask(self._handle, call, Operation.READ, f"{_PATH}/state")
        return to_message(
            pb.GetAutopilotStateResponse, state | {"servers": [_server(server) for server in state["servers"].values()]}
        )

    @rpc
    async def GetAutopilotConfiguration(
        self, message: pb.GetAutopilotConfigurationRequest, call: Call
    ) -> pb.GetAutopilotConfigurationResponse:
        config = await ask(self._handle, call, Operation.READ, f"{_PATH}/configuration")
        return pb.GetAutopilotConfigurationResponse(configuration=_configuration(config))

    @rpc
    async def SetAutopilotConfiguration(
        self, message: pb.SetAutopilotConfigurationRequest, call: Call
    ) -> pb.SetAutopilotConfigurationResponse:
        updates = {field.name: value for field, value in message.configuration.ListFields()}
        change = {name: _text(value) if isinstance(value, Duration) else value for name, value in updates.items()}
        config = await ask(self._handle, call, Operation.UPDATE, f"{_PATH}/configuration", change)
        return pb.SetAutopilotConfigurationResponse(configuration=_configuration(config))


def _text(duration: Duration) -> str:
    return f"{duration.seconds}.{duration.nanos:09d}s"


def _json(text: str) -> str:
    """Convert a duration to protobuf's JSON format, which uses only seconds."""
    return f"{_SECONDS.read(text, 'duration'):.9f}s"


def _configuration(config: Mapping[str, Any]) -> pb.AutopilotConfiguration:
    return to_message(
        pb.AutopilotConfiguration,
        {name: _json(value) if isinstance(value, str) else value for name, value in config.items()},
    )


def _server(server: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "node_id": server["id"],
        "address": server["address"],
        "leader": server["status"] == "leader",
        "voter": server["node_type"] == "voter",
        "healthy": server["healthy"],
        "reason": server.get("reason"),
        "stable": _json(server["stable"]),
        "last_contact": _json(server["last_contact"]),
        "last_index": server["last_index"],
        "last_term": server["last_term"],
        "clock_skew_ms": server["clock_skew_ms"],
    }
