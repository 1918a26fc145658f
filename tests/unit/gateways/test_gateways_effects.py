"""Each restriction on an effect's canonical path holds through the Vault, gRPC, AWS and Azure gateways."""

import json
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import pytest
from botocore.exceptions import ClientError
from support.clients.boto3_in_process import boto3_client
from support.node.core_node import CoreNode
from support.node.gateway import Meter, vault_raw_response

from holdfast.engines.transit import TransitEngine
from holdfast.gateways.asgi import Event
from holdfast.gateways.azure.config import AzureConfig
from holdfast.gateways.azure.gateway import AzureGateway
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.gateways.grpc.logical_service import LogicalService
from holdfast.proto.errors import PermissionDenied
from holdfast.proto.v1 import kv_pb2, logical_pb2

ALL = '["create", "read", "update", "patch", "delete", "list", "sudo"]'
OTHER_NETWORK = "192.0.2.0/24"
RESTRICTIONS = {
    "deny": 'capabilities = ["deny"]',
    "no capability": 'capabilities = ["sudo"]',
    "network condition": f'capabilities = {ALL}\nbound_cidrs = ["{OTHER_NETWORK}"]',
    "wrapping": f'capabilities = {ALL}\nmin_wrapping_ttl = "1m"',
    "network rule": "",
}


@dataclass
class Client:
    """Sends requests with the policy "app". Each method returns whether the request succeeded; the only failure that
    it tolerates is a denial."""

    node: CoreNode
    token: str

    async def vault(self, method: str, path: str, data: Any = None) -> bool:
        body = b"" if data is None else json.dumps(data).encode()
        return _succeeded(*await vault_raw_response(self.node.core.handle, method, path, body, token=self.token))

    async def grpc(self, method: str, message: Any) -> bool:
        core = self.node.core
        watches: Any = None
        service = (
            LogicalService(core.handle, core.authenticate)
            if method == "Execute"
            else KvService(core.handle, core.authenticate, core.read_all, watches)
        )
        try:
            await getattr(service, method)(message, Call(id="", token=self.token))
        except PermissionDenied:
            return False
        return True

    async def execute(self, path: str, data: Any) -> bool:
        operation = logical_pb2.OPERATION_WRITE
        return await self.grpc(
            "Execute", logical_pb2.ExecuteRequest(operation=operation, path=path, data=json.dumps(data).encode())
        )

    async def aws(self, operation: str, **parameters: Any) -> bool:
        try:
            await (await boto3_client(self.node, policy="app"))(operation, SecretId="obj", **parameters)
        except ClientError as error:
            if error.response["Error"]["Code"] != "AccessDeniedException":
                raise
            return False
        return True

    async def azure(self, method: str, path: str, data: Any = None) -> bool:
        sent = list[Event]()

        async def receive() -> Event:
            return {"type": "http.request", "body": b"" if data is None else json.dumps(data).encode()}

        async def send(event: Event) -> None:
            sent.append(event)

        scope = {
            "method": method,
            "raw_path": path.encode(),
            "query_string": b"api-version=7.6",
            "headers": [(b"host", b"localhost"), (b"authorization", f"Bearer {self.token}".encode())],
            "extensions": {},
        }
        interceptor = Interceptor(meter=Meter(), runtime=self.node.runtime)
        await AzureGateway(interceptor, self.node.core.handle, self.node.core.authenticate, AzureConfig())(
            scope, receive, send
        )
        return _succeeded(sent[0]["status"], sent[1]["body"])


def _succeeded(status: int, body: bytes) -> bool:
    assert status in (200, 204, 403), body
    return status != 403


_SECRET: dict[str, Any] = {"mount": "secret", "path": "obj"}
_IMPORT = {"secrets": [{"path": "obj", "versions": [{"version": 2, "data": {"a": "b"}}]}]}
_TAGS = {"custom_metadata": {"a": "b"}}
_JOSE = {"algorithm": "A256GCM", "value": "AAAA"}

REQUESTS: dict[str, dict[str, Callable[[Client], Awaitable[bool]]]] = {
    "secret/data/obj": {
        "vault read": lambda c: c.vault("GET", "secret/data/obj"),
        "grpc read": lambda c: c.grpc("Get", kv_pb2.GetRequest(**_SECRET)),
        "aws read": lambda c: c.aws("get_secret_value"),
        "azure read": lambda c: c.azure("GET", "/secrets/obj"),
        "vault import": lambda c: c.vault("POST", "secret/import", _IMPORT),
        "grpc import": lambda c: c.execute("secret/import", _IMPORT),
        "grpc write": lambda c: c.grpc("Put", kv_pb2.PutRequest(**_SECRET, data=b'{"a": "c"}')),
        "aws write": lambda c: c.aws("put_secret_value", SecretString="c"),
        "azure write": lambda c: c.azure("PUT", "/secrets/obj", {"value": "c"}),
    },
    "secret/metadata/obj": {
        "vault tag": lambda c: c.vault("POST", "secret/attributes/obj", {"tags": {"a": "b"}}),
        "grpc tag": lambda c: c.grpc(
            "WriteMetadata", kv_pb2.WriteMetadataRequest(**_SECRET, **_TAGS, set_custom_metadata=True)
        ),
        "aws tag": lambda c: c.aws("tag_resource", Tags=[{"Key": "a", "Value": "b"}]),
        "azure tag": lambda c: c.azure("PATCH", "/secrets/obj/", {"tags": {"a": "b"}}),
    },
    "secret/purge/obj": {
        "vault purge": lambda c: c.vault("DELETE", "secret/metadata/obj"),
        "grpc purge": lambda c: c.grpc("DeleteMetadata", kv_pb2.DeleteMetadataRequest(**_SECRET)),
        "aws purge": lambda c: c.aws("delete_secret", ForceDeleteWithoutRecovery=True),
    },
    "transit/encrypt/obj": {
        "vault encrypt": lambda c: c.vault("POST", "transit/jose/encrypt/obj", _JOSE),
        "grpc encrypt": lambda c: c.execute("transit/jose/encrypt/obj", _JOSE),
        "azure encrypt": lambda c: c.azure("POST", "/keys/obj//encrypt", {"alg": "A256GCM", "value": "AAAA"}),
    },
    "sys/policies/acl/obj": {
        "vault policy": lambda c: c.vault("PUT", "sys/policy/obj", {"policy": "# empty"}),
        "grpc policy": lambda c: c.execute("sys/policy/obj", {"policy": "# empty"}),
    },
}


@pytest.mark.parametrize(
    ("canonical", "name"), [(canonical, name) for canonical, requests in REQUESTS.items() for name in requests]
)
async def test_every_restriction_holds_through_the_gateway(canonical: str, name: str) -> None:
    node, request = await CoreNode(engines=[TransitEngine()]).bootstrap(), REQUESTS[canonical][name]
    node.time = time.time()  # boto3 signs with the real clock
    everything = f'path "*" {{ capabilities = {ALL} }}\n'
    await node.ask("update", "sys/mounts/transit")
    await node.ask("update", "transit/keys/obj")
    await node.ask("update", "secret/data/obj", {"data": {"value": "b"}})
    await node.ask("update", "sys/policies/acl/app", {"policy": everything})
    client = Client(node, await node.token_by("auth/token/create", {"policies": ["app"]}))
    for restriction, text in RESTRICTIONS.items():
        if text:
            await node.ask("update", "sys/policies/acl/app", {"policy": f'{everything}path "{canonical}" {{ {text} }}'})
        else:
            await node.ask("update", "sys/policies/acl/app", {"policy": everything})
            rule = {"path": canonical, "cidrs": OTHER_NETWORK, "mode": "enforced"}
            await node.ask("update", "sys/network-rules/rule/r", rule)
        assert not await request(client), restriction
    await node.ask("delete", "sys/network-rules/rule/r")
    assert await request(client)
