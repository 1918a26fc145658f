"""Translates between gRPC calls and requests of Vault's HTTP API, for `-output-curl-string`, `-output-policy` and
response wrapping. Does no I/O.
"""

from typing import Any

from holdfast.client.calls import logical
from holdfast.client.calls.call import Call
from holdfast.client.calls.kv_by_path import by_path
from holdfast.client.cli.requests.api_requests import ApiRequest
from holdfast.client.local_errors import LocalError
from holdfast.client.logical_response import LogicalResponse
from holdfast.common import json_codec
from holdfast.proto.v1 import logical_pb2

_SNAPSHOT = "sys/storage/raft/snapshot"
_OPERATIONS = {
    logical_pb2.OPERATION_READ: "read",
    logical_pb2.OPERATION_LIST: "list",
    logical_pb2.OPERATION_WRITE: "write",
    logical_pb2.OPERATION_PATCH: "patch",
    logical_pb2.OPERATION_DELETE: "delete",
}


def call_of(request: ApiRequest) -> Call[LogicalResponse]:
    """Return the equivalent LogicalService call."""
    match request.operation:
        case "read":
            return logical.read(request.path, request.data, stale=False)
        case "list":
            return logical.list_(request.path, request.data, stale=False)
        case "patch":
            return logical.patch(request.path, request.data)
        case "delete":
            return logical.delete(request.path, request.data)
    return logical.write(request.path, request.data)


def request_of(call: Call[Any]) -> ApiRequest:
    """Return the HTTP API request for `call`. Raises LocalError if Vault's API has no equivalent."""
    service, _, method = call.method.rpartition("/")
    kind = service.rpartition(".")[2]
    sent: Any = call.request
    if kind == "LogicalService":
        return ApiRequest(_OPERATIONS[sent.operation], sent.path, json_codec.loads(sent.data) if sent.data else {})
    if (generic := by_path(call)) is not None:
        return request_of(generic)
    if method == "RestoreSnapshot":
        is_forced = sent.options.force or sent.drill_options.force
        return ApiRequest("write", f"{_SNAPSHOT}-force" if is_forced else _SNAPSHOT, is_upload=True)
    if (route := _OPERATOR_ROUTES.get(f"{kind}/{method}")) is not None:
        operation, path, parameters = route
        return ApiRequest(
            operation, path, {n: getattr(sent, source) if source else "KEY" for n, source in parameters.items()}
        )
    raise LocalError("this command has no equivalent request in Vault's HTTP API.", field="-output-curl-string")


_SHARE = {"key": "", "nonce": "nonce"}

_OPERATOR_ROUTES: dict[str, tuple[str, str, dict[str, str]]] = {
    "AutopilotService/GetAutopilotConfiguration": ("read", "sys/storage/raft/autopilot/configuration", {}),
    "AutopilotService/GetAutopilotState": ("read", "sys/storage/raft/autopilot/state", {}),
    "KeysService/GenerateRootCancel": ("delete", "sys/generate-root/attempt", {"nonce": "nonce"}),
    "KeysService/GenerateRootStatus": ("read", "sys/generate-root/attempt", {}),
    "KeysService/GenerateRootUpdate": ("write", "sys/generate-root/update", _SHARE),
    "KeysService/KeyStatus": ("read", "sys/key-status", {}),
    "KeysService/RekeyStatus": ("read", "sys/rekey/init", {}),
    "KeysService/RekeyUpdate": ("write", "sys/rekey/update", _SHARE),
    "KeysService/Rotate": ("write", "sys/rotate", {}),
    "RaftService/ListPeers": ("read", "sys/storage/raft/configuration", {}),
    "RaftService/RemovePeer": ("write", "sys/storage/raft/remove-peer", {"server_id": "node_id"}),
    "SnapshotService/SaveSnapshot": ("read", _SNAPSHOT, {}),
    "SysService/Health": ("read", "sys/health", {}),
    "SysService/Init": (
        "write",
        "sys/init",
        {"secret_shares": "secret_shares", "secret_threshold": "secret_threshold"},
    ),
    "SysService/Leader": ("read", "sys/leader", {}),
    "SysService/Seal": ("write", "sys/seal", {}),
    "SysService/SealStatus": ("read", "sys/seal-status", {}),
    "SysService/ServiceStatus": ("read", "sys/service-status", {}),
    "SysService/StepDown": ("write", "sys/step-down", {}),
    "SysService/Unseal": ("write", "sys/unseal", {"key": "", "reset": "reset"}),
}
"""Maps each gRPC method to its operation, its path in Vault's API, and the source field of each body parameter. An
unseal key has no source field: it is secret, so the placeholder KEY is printed instead.
"""
