"""Translates between gRPC calls and requests of Vault's HTTP API, for `-output-curl-string`, `-output-policy` and
response wrapping. Does no I/O.
"""

from collections.abc import Callable
from typing import Any

from holdfast.client.calls import logical
from holdfast.client.calls.call import Call
from holdfast.client.cli.kv import requests as kv_requests
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.cli.requests.api_requests import ApiRequest
from holdfast.client.local_errors import LocalError
from holdfast.client.logical_response import LogicalResponse
from holdfast.common import json_codec
from holdfast.proto.v1 import logical_pb2

_SNAPSHOT = "sys/storage/raft/snapshot"
_NOT_OPTIONS = ("mount", "path", "data", "page_size", "page_token")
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
    if kind == "KvService" and method in _KV:
        return _KV[method](SecretLocation(sent.mount, sent.path), sent)
    if method == "RestoreSnapshot":
        is_forced = sent.options.force or sent.drill_options.force
        return ApiRequest("write", f"{_SNAPSHOT}-force" if is_forced else _SNAPSHOT, is_upload=True)
    if (route := _OPERATOR_ROUTES.get(f"{kind}/{method}")) is not None:
        operation, path, parameters = route
        return ApiRequest(
            operation, path, {n: getattr(sent, source) if source else "KEY" for n, source in parameters.items()}
        )
    raise LocalError("this command has no equivalent request in Vault's HTTP API.", field="-output-curl-string")


def _options(sent: Any) -> dict[str, Any]:
    """Return the options that a KvService request sets. The HTTP API has the same names for them."""
    return {field.name: value for field, value in sent.ListFields() if field.name not in _NOT_OPTIONS}


def _metadata_settings(sent: Any) -> dict[str, Any]:
    settings = {name: getattr(sent, name) for name in ("max_versions", "cas_required") if sent.HasField(name)}
    if sent.HasField("delete_version_after"):
        settings["delete_version_after"] = f"{sent.delete_version_after.ToSeconds()}s"
    if sent.set_custom_metadata:
        settings["custom_metadata"] = dict(sent.custom_metadata)
    return settings


_KV: dict[str, Callable[[SecretLocation, Any], ApiRequest]] = {
    "Put": lambda location, sent: kv_requests.put(location, json_codec.loads(sent.data), _options(sent) or None),
    "Patch": lambda location, sent: kv_requests.patch(location, json_codec.loads(sent.data), _options(sent) or None),
    "Get": lambda location, sent: kv_requests.get(location, sent.version),
    "List": lambda location, sent: kv_requests.list_keys(location, _options(sent)),
    "Delete": lambda location, sent: kv_requests.delete(location, sent.versions),
    "Undelete": lambda location, sent: kv_requests.undelete(location, sent.versions),
    "Destroy": lambda location, sent: kv_requests.destroy(location, sent.versions),
    "ReadMetadata": lambda location, _sent: kv_requests.get_metadata(location),
    "WriteMetadata": lambda location, sent: kv_requests.put_metadata(location, _metadata_settings(sent)),
    "DeleteMetadata": lambda location, _sent: kv_requests.delete_metadata(location),
}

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
