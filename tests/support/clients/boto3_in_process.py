"""A boto3 client that passes its requests directly to the AWS gateway, without a socket."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import boto3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSPreparedRequest, AWSRequest, AWSResponse
from botocore.config import Config
from botocore.credentials import Credentials
from support.node.core_node import CoreNode
from support.node.gateway import Meter

from holdfast.gateways.aws.gateway import AwsGateway
from holdfast.gateways.aws.names import AwsConfig
from holdfast.gateways.common.interceptor import Interceptor

_NOWHERE = "http://127.0.0.1:9"


class JsonResponse(NamedTuple):
    status: int
    headers: Mapping[str, str]
    body: dict[str, Any]


class _Body:
    def __init__(self, content: bytes) -> None:
        self._content = content

    def stream(self) -> Any:
        yield self._content


async def boto3_client(
    node: CoreNode, places: AwsConfig | None = None, policy: str = "root", *, secondary: bool = False, region: str = ""
) -> Callable[..., Awaitable[dict[str, Any]]]:
    """Calls operations by their names in boto3, with an access key that has the policy.

    secondary: the cluster's replication role. region: the region to sign for; by default, the node's.
    """
    made = await node.ask("update", "auth/token/access-key", {"policies": [policy]})
    places = places or AwsConfig()
    gateway = _build_gateway(node, places, secondary=secondary)
    loop = asyncio.get_running_loop()
    client = boto3.session.Session(
        made["access_key_id"], made["secret_access_key"], region_name=region or places.region
    ).client("secretsmanager", endpoint_url=_NOWHERE, config=Config(retries={"total_max_attempts": 1}))

    def send(request: AWSPreparedRequest, **_: Any) -> AWSResponse:
        status, headers, body = asyncio.run_coroutine_threadsafe(_answer(gateway, request), loop).result(30)
        return AWSResponse(request.url, status, headers, _Body(body))

    client.meta.events.register("before-send.secretsmanager", send)

    async def call(operation: str, **members: Any) -> dict[str, Any]:
        found: dict[str, Any] = await asyncio.to_thread(getattr(client, operation), **members)
        return found

    return call


async def json_client(node: CoreNode, policy: str = "root") -> Callable[[str, Any], Awaitable[JsonResponse]]:
    """Calls operations by their names in AWS, with bodies that boto3 would refuse to send."""
    key = await node.ask("update", "auth/token/access-key", {"policies": [policy]})
    return partial(_send_json, node, Credentials(key["access_key_id"], key["secret_access_key"]))


async def send_as_token(node: CoreNode, token: str, operation: str, body: Any) -> JsonResponse:
    """Call an operation with temporary credentials, whose secret key and session token are a token."""
    return await _send_json(node, Credentials("holdfast", token, token), operation, body)


async def _send_json(node: CoreNode, credentials: Credentials, operation: str, body: Any) -> JsonResponse:
    places = AwsConfig()
    headers = {"X-Amz-Target": f"secretsmanager.{operation}", "Content-Type": "application/x-amz-json-1.1"}
    request = AWSRequest("POST", _NOWHERE, headers, json.dumps(body).encode())
    SigV4Auth(credentials, "secretsmanager", places.region).add_auth(request)
    status, response_headers, content = await _answer(_build_gateway(node, places, secondary=False), request.prepare())
    return JsonResponse(status, response_headers, json.loads(content or b"{}"))


def _build_gateway(node: CoreNode, places: AwsConfig, *, secondary: bool) -> AwsGateway:
    return AwsGateway(
        Interceptor(meter=Meter(), runtime=node.runtime),
        node.core.handle,
        node.core.authenticate,
        node.core.signer,
        places,
        node.runtime.now,
        lambda: secondary,
    )


async def _answer(gateway: AwsGateway, request: AWSPreparedRequest) -> tuple[int, Mapping[str, str], bytes]:
    given = {name.lower(): value for name, value in request.headers.items()}
    headers = {"host": urlsplit(request.url).netloc, **given}
    body = request.body if isinstance(request.body, bytes) else (request.body or "").encode()
    sent: list[dict[str, Any]] = []

    async def receive() -> Any:
        return {"type": "http.request", "body": body}

    async def send(event: Any) -> None:
        sent.append(event)

    encoded = [(k.encode(), v if isinstance(v, bytes) else str(v).encode()) for k, v in headers.items()]
    scope = {"method": "POST", "path": "/", "raw_path": b"/", "query_string": b"", "headers": encoded}
    await gateway(scope, receive, send)
    start, content = sent
    return start["status"], {name.decode(): value.decode() for name, value in start["headers"]}, content["body"]
