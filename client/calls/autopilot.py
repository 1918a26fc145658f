"""The calls of AutopilotService: member health and the autopilot configuration."""

from datetime import timedelta
from typing import Any

from google.protobuf.duration_pb2 import Duration

from holdfast.client.calls.call import Call, Service, result
from holdfast.client.operator_results import AutopilotConfiguration, AutopilotServer, AutopilotState
from holdfast.client.retry import Effect
from holdfast.client.transport.grpc_errors import LocalError
from holdfast.proto.v1 import autopilot_pb2 as pb

_SERVICE = Service("AutopilotService", pb)


def state() -> Call[AutopilotState]:
    """Build the call that reads the members' health."""
    return _SERVICE.call("GetAutopilotState", _state, Effect.READ)


def get_configuration() -> Call[AutopilotConfiguration]:
    """Build the call that reads the autopilot configuration."""
    request = pb.GetAutopilotConfigurationRequest()
    return _SERVICE.call("GetAutopilotConfiguration", _configuration, Effect.READ, request)


def set_configuration(
    *,
    cleanup_dead_servers: bool | None,
    dead_server_last_contact_threshold: timedelta | None,
    min_quorum: int | None,
    server_stabilization_time: timedelta | None,
    last_contact_threshold: timedelta | None,
    max_trailing_logs: int | None,
) -> Call[AutopilotConfiguration]:
    """Build the call that updates the settings that are not None."""
    for name, number in (("min_quorum", min_quorum), ("max_trailing_logs", max_trailing_logs)):
        if number is not None and not 0 <= number < 2**53:
            raise LocalError(f"{name} must be a non-negative integer.", field=name)
    message = pb.AutopilotConfiguration(
        cleanup_dead_servers=cleanup_dead_servers,
        dead_server_last_contact_threshold=_duration(dead_server_last_contact_threshold),
        min_quorum=min_quorum,
        server_stabilization_time=_duration(server_stabilization_time),
        last_contact_threshold=_duration(last_contact_threshold),
        max_trailing_logs=max_trailing_logs,
    )
    request = pb.SetAutopilotConfigurationRequest(configuration=message)
    return _SERVICE.call("SetAutopilotConfiguration", _configuration, Effect.ONCE, request)


def _duration(value: timedelta | None) -> Duration | None:
    if value is None:
        return None
    duration = Duration()
    duration.FromTimedelta(value)
    return duration


def _state(response: pb.GetAutopilotStateResponse) -> AutopilotState:
    return result(AutopilotState, response, servers=tuple(map(_server, response.servers)))


def _server(server: pb.AutopilotServer) -> AutopilotServer:
    return result(
        AutopilotServer, server, clock_skew_ms=server.clock_skew_ms if server.HasField("clock_skew_ms") else None
    )


def _configuration(response: Any) -> AutopilotConfiguration:
    return result(AutopilotConfiguration, response.configuration)
