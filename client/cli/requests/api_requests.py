"""Translates client calls into Vault HTTP API requests, for `-output-curl-string`, `-output-policy` and response
wrapping. Does no I/O.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any
from urllib.parse import quote, urlencode

from holdfast.client.calls import logical
from holdfast.client.calls.call import Call
from holdfast.client.cli.requests.sudo_paths import SUDO_PATHS
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.results import LogicalResponse
from holdfast.common import json_codec
from holdfast.proto.v1 import logical_pb2

_VERBS = {"read": "GET", "list": "LIST", "write": "PUT", "patch": "PATCH", "delete": "DELETE"}
_SNAPSHOT = "sys/storage/raft/snapshot"
_CAPABILITIES = {"write": ("create", "update")}
_OPERATIONS = {
    logical_pb2.OPERATION_READ: "read",
    logical_pb2.OPERATION_LIST: "list",
    logical_pb2.OPERATION_WRITE: "write",
    logical_pb2.OPERATION_PATCH: "patch",
    logical_pb2.OPERATION_DELETE: "delete",
}


@dataclass(frozen=True)
class ApiRequest:
    """A Vault HTTP API request.

    operation: read, list, write, patch or delete.
    data: the body, or the query parameters of a read.
    is_upload: the body is a file instead.
    """

    operation: str
    path: str
    data: Mapping[str, Any] = field(default_factory=dict, repr=False)
    is_upload: bool = False

    @property
    def policy_path(self) -> str:
        """The path that a policy's rules are matched with."""
        return f"{self.path.strip('/')}/" if self.operation == "list" else self.path.strip("/")

    @property
    def is_privileged(self) -> bool:
        """Whether the request needs sudo, if its engine is built in and at its default mount path."""
        return any(
            fnmatchcase(path, pattern)
            for pattern, operations in SUDO_PATHS.items()
            if self.operation in operations.split()
            for path in (self.policy_path, self.path.strip("/"))
        )

    def as_call(self) -> Call[LogicalResponse]:
        """Return the equivalent LogicalService call."""
        match self.operation:
            case "read":
                return logical.read(self.path, self.data, stale=False)
            case "list":
                return logical.list_(self.path, self.data, stale=False)
            case "patch":
                return logical.patch(self.path, self.data)
            case "delete":
                return logical.delete(self.path, self.data)
        return logical.write(self.path, self.data)

    def as_curl(
        self,
        config: ClientConfig,
        *,
        program: str = "holdfast",
        prefix: str = "",
        socket_path: str = "",
        names_address: bool = False,
    ) -> str:
        """Return the equivalent curl command. The token is not included: the shell substitutes it at run time.

        names_address: `print token` needs the address, because a context would apply without it.
        """
        if self.is_upload:
            raise LocalError("this command uploads a file, so it does not support -output-curl-string.")
        print_token = f"$({program} print token)"
        address = shlex.quote(config.url(config.targets[0]))
        if names_address:
            print_token = f"$({program} print token -address={address})"
        if config.context:  # with the address, because the context may have changed when the command runs
            print_token = f"$({program} print token -context={config.context} -address={address})"
        words = ["curl"]
        if self.operation != "read":
            words += ["-X", _VERBS[self.operation]]
        for flag, file in (
            ("--cacert", config.ca_file),
            ("--cert", config.client_cert_file),
            ("--key", config.client_key_file),
            ("--unix-socket", socket_path),
        ):
            words += [flag, shlex.quote(str(file))] if file else []
        words += ["-H", '"X-Vault-Request: true"']
        if config.token:
            words += ["-H", f'"X-Vault-Token: {print_token}"']
        if config.namespace:
            words += ["-H", shlex.quote(f"X-Vault-Namespace: {config.namespace}/")]
        if config.wrap_ttl_s:
            words += ["-H", f'"X-Vault-Wrap-TTL: {int(config.wrap_ttl_s)}s"']
        if config.mfa:
            words += ["-H", shlex.quote(f"X-Vault-MFA: {config.mfa}")]
        for name, value in config.headers:
            words += ["-H", shlex.quote(f"{name}: {value}")]
        url = f"{config.url(config.targets[0])}{prefix}/v1/{quote(self.path.strip('/'), safe='/')}"
        if self.data and self.operation in ("read", "list", "delete"):
            url += "?" + urlencode({name: _parameter(value) for name, value in self.data.items()})
        elif self.data:
            kind = "application/merge-patch+json" if self.operation == "patch" else "application/json"
            body = shlex.quote(json_codec.dumps(self.data))
            if config.token:  # the body may contain the caller's own token
                body = body.replace(config.token, f"'\"{print_token}\"'")
            words += ["-H", f'"Content-Type: {kind}"', "-d", body]
        return " ".join([*words, shlex.quote(url)])

    def as_policy(self, *, sudo: bool) -> str:
        """Return the minimal policy rule that allows this request."""
        path = json.dumps(self.policy_path, ensure_ascii=False)
        capabilities = [*_CAPABILITIES.get(self.operation, (self.operation,)), *(["sudo"] if sudo else [])]
        return f"path {path} {{\n  capabilities = {json.dumps(capabilities)}\n}}"

    def describe_access(self) -> str:
        """Return the capabilities and the path that policies check, such as "read on secret/data/db"."""
        capabilities = " or ".join(_CAPABILITIES.get(self.operation, (self.operation,)))
        return f"{capabilities}{', with sudo,' if self.is_privileged else ''} on {self.policy_path}"


def request_of(call: Call[Any]) -> ApiRequest:
    """Return the HTTP API request for `call`. Raises LocalError if Vault's API has no equivalent."""
    service, _, method = call.method.rpartition("/")
    kind = service.rpartition(".")[2]
    sent: Any = call.request
    if kind == "LogicalService":
        return ApiRequest(_OPERATIONS[sent.operation], sent.path, json_codec.loads(sent.data) if sent.data else {})
    if kind == "KvService" and method in _KV:
        return _KV[method](sent)
    if method == "RestoreSnapshot":
        is_forced = sent.options.force or sent.drill_options.force
        return ApiRequest("write", f"{_SNAPSHOT}-force" if is_forced else _SNAPSHOT, is_upload=True)
    if (route := _OPERATOR_ROUTES.get(f"{kind}/{method}")) is not None:
        operation, path, parameters = route
        return ApiRequest(
            operation, path, {n: getattr(sent, source) if source else "KEY" for n, source in parameters.items()}
        )
    raise LocalError("this command has no equivalent request in Vault's HTTP API.", field="-output-curl-string")


def _put(sent: Any, operation: str) -> ApiRequest:
    options = {"options": {"cas": sent.cas}} if sent.HasField("cas") else {}
    return ApiRequest(operation, f"{sent.mount}/data/{sent.path}", {"data": json_codec.loads(sent.data), **options})


def _get(sent: Any) -> ApiRequest:
    return ApiRequest("read", f"{sent.mount}/data/{sent.path}", {"version": sent.version} if sent.version else {})


def _list(sent: Any) -> ApiRequest:
    parameters = {name: True for name in ("recursive", "filtered") if getattr(sent, name)}
    return ApiRequest("list", f"{sent.mount}/metadata/{sent.path}".rstrip("/"), parameters)


def _delete(sent: Any) -> ApiRequest:
    return _versions(sent, "delete") if sent.versions else ApiRequest("delete", f"{sent.mount}/data/{sent.path}")


def _versions(sent: Any, verb: str) -> ApiRequest:
    return ApiRequest("write", f"{sent.mount}/{verb}/{sent.path}", {"versions": list(sent.versions)})


def _write_metadata(sent: Any) -> ApiRequest:
    parameters: dict[str, Any] = {
        name: getattr(sent, name) for name in ("max_versions", "cas_required") if sent.HasField(name)
    }
    if sent.HasField("delete_version_after"):
        parameters["delete_version_after"] = f"{sent.delete_version_after.ToSeconds()}s"
    if sent.set_custom_metadata:
        parameters["custom_metadata"] = dict(sent.custom_metadata)
    return ApiRequest("write", f"{sent.mount}/metadata/{sent.path}", parameters)


_KV: dict[str, Callable[[Any], ApiRequest]] = {
    "Put": lambda sent: _put(sent, "write"),
    "Patch": lambda sent: _put(sent, "patch"),
    "Get": _get,
    "List": _list,
    "Delete": _delete,
    "Undelete": lambda sent: _versions(sent, "undelete"),
    "Destroy": lambda sent: _versions(sent, "destroy"),
    "ReadMetadata": lambda sent: ApiRequest("read", f"{sent.mount}/metadata/{sent.path}"),
    "WriteMetadata": _write_metadata,
    "DeleteMetadata": lambda sent: ApiRequest("delete", f"{sent.mount}/metadata/{sent.path}"),
}

_SHARE = {"key": "", "nonce": "nonce"}

_OPERATOR_ROUTES: dict[str, tuple[str, str, dict[str, str]]] = {
    "AutopilotService/GetAutopilotConfiguration": ("read", "sys/storage/raft/autopilot/configuration", {}),
    "AutopilotService/GetAutopilotState": ("read", "sys/storage/raft/autopilot/state", {}),
    "KeysService/GenerateRootCancel": ("delete", "sys/generate-root/attempt", {}),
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


def _parameter(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value)
