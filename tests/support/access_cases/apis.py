"""Sends a probe to a node in this process through each API, and asks the paths that explain access."""

import json
from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import quote

from support.access_cases.cases import Probe
from support.clients.azure_in_process import Azure
from support.clients.boto3_in_process import send_as_token
from support.node.core_node import CoreNode
from support.node.gateway import vault_raw_response

from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.proto.errors import NotFound, PermissionDenied
from holdfast.proto.v1 import kv_pb2

type Api = Callable[[CoreNode, dict[str, Any], Probe], Awaitable[bool | None]]
"""Returns whether a token, given as its `auth`, may send a probe. None if the API has no such request."""


def _is_allowed(status: int, body: Any) -> bool:
    assert status in (200, 204, 403, 404), body
    return status != 403


def _split(probe: Probe) -> tuple[tuple[str, str], str]:
    """Return a probe's operation and KV route, and its secret or folder. The route is "" outside KV."""
    mount, route, name = probe.path.split("/", 2)
    return (probe.operation, route if mount == "secret" else ""), name


async def _vault(node: CoreNode, auth: dict[str, Any], probe: Probe) -> bool:
    body = b"" if probe.body is None else json.dumps(probe.body).encode()
    return _is_allowed(
        *await vault_raw_response(node.core.handle, probe.method, probe.path, body, token=auth["client_token"])
    )


async def _grpc(node: CoreNode, auth: dict[str, Any], probe: Probe) -> bool:
    watches: Any = None
    service = KvService(node.core.handle, node.core.authenticate, node.core.read_all, watches)
    kind, name = _split(probe)
    secret: dict[str, Any] = {"mount": "secret", "path": name}
    token = auth["client_token"]
    call = Call(id="", token=token)
    try:
        match kind:
            case "read", "data":
                await service.Get(kv_pb2.GetRequest(**secret), call)
            case "read", "metadata":
                await service.ReadMetadata(kv_pb2.ReadMetadataRequest(**secret), call)
            case "list", "metadata":
                await service.List(kv_pb2.ListRequest(**secret), call)
            case "update", "destroy":
                await service.Destroy(kv_pb2.DestroyRequest(**secret, versions=[9999]), call)
            case "delete", "metadata":
                await service.DeleteMetadata(kv_pb2.DeleteMetadataRequest(**secret), call)
            case _:
                await node.ask(probe.operation, probe.path, probe.body, token=token, vault_api=False)
    except PermissionDenied:
        return False
    except NotFound:
        pass
    return True


async def _aws(node: CoreNode, auth: dict[str, Any], probe: Probe) -> bool | None:
    kind, name = _split(probe)
    operations = {("read", "data"): "GetSecretValue", ("read", "metadata"): "DescribeSecret"}
    if kind not in operations:
        return None
    response = await send_as_token(node, auth["client_token"], operations[kind], {"SecretId": name})
    assert response.status == 200 or response.body["__type"] == "AccessDeniedException", response
    return response.status == 200


async def _azure(node: CoreNode, auth: dict[str, Any], probe: Probe) -> bool | None:
    kind, name = _split(probe)
    if kind != ("read", "data"):
        return None
    return _is_allowed(*await Azure(node)("GET", f"/secrets/{quote(name, safe='')}", token=auth["client_token"]))


async def _why_denied(node: CoreNode, auth: dict[str, Any], probe: Probe) -> bool | None:
    if not auth["accessor"]:
        return None
    question = {"accessor": auth["accessor"], "path": probe.path, "operation": probe.operation}
    return bool((await node.ask("update", "sys/why-denied", question | {"remote_address": "127.0.0.1"}))["allowed"])


async def has_capability(node: CoreNode, auth: dict[str, Any], probe: Probe) -> bool:
    """Like an `Api`, but it ignores conditions."""
    answer = await node.ask("update", "sys/capabilities", {"token": auth["client_token"], "paths": [probe.path]})
    return probe.operation in answer["capabilities"]


APIS: dict[str, Api] = {"Vault": _vault, "gRPC": _grpc, "AWS": _aws, "Azure": _azure, "why-denied": _why_denied}
