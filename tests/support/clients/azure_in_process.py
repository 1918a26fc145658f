"""A client that passes its requests directly to the Azure gateway, without a socket."""

import json
from typing import Any

from support.node.core_node import CoreNode
from support.node.gateway import Meter

from holdfast.core.request import Request, Response
from holdfast.engines.pki.engine import PkiEngine
from holdfast.engines.transit.engine import TransitEngine
from holdfast.gateways.asgi import Event
from holdfast.gateways.azure.config import AzureConfig
from holdfast.gateways.azure.gateway import AzureGateway
from holdfast.gateways.common.interceptor import Interceptor


class Azure:
    """Sends requests to the gateway, and records the paths of the resulting core requests."""

    def __init__(self, node: CoreNode) -> None:
        self.node = node
        self.core_paths: list[str] = []

    async def __call__(self, method: str, path: str, body: Any = None, token: str = "") -> tuple[int, Any]:
        sent: list[Event] = []

        async def handle(request: Request) -> Response:
            self.core_paths.append(request.path)
            return await self.node.core.handle(request)

        async def receive() -> Event:
            return {"type": "http.request", "body": json.dumps(body or {}).encode()}

        async def send(event: Event) -> None:
            sent.append(event)

        headers = [(b"host", b"kv.example.com"), (b"authorization", f"Bearer {token or self.node.token}".encode())]
        raw_path, _, query = path.encode().partition(b"?")
        scope = {
            "method": method,
            "raw_path": raw_path,
            "query_string": query or b"api-version=7.6",
            "headers": headers,
        }
        gateway = AzureGateway(
            Interceptor(meter=Meter(), runtime=self.node.runtime), handle, self.node.core.authenticate, AzureConfig()
        )
        await gateway(scope | {"extensions": {}, "client": ("127.0.0.1", 50000)}, receive, send)
        return sent[0]["status"], json.loads(sent[1]["body"] or b"null")

    async def ok(self, method: str, path: str, body: Any = None, token: str = "") -> Any:
        status, response = await self(method, path, body, token)
        assert status < 300, response
        return response

    async def token(self, rules: dict[str, list[str]]) -> str:
        name = f"policy-{len(self.core_paths)}-{len(self.node.consensus.proposed)}"
        policy = json.dumps({"path": {path: {"capabilities": granted} for path, granted in rules.items()}})
        await self.node.ask("update", f"sys/policies/acl/{name}", {"policy": policy})
        return await self.node.token_by("auth/token/create", {"policies": [name], "no_default_policy": True})

    async def store(self, *names: str) -> None:
        for name in names:
            await self.node.ask("update", f"secret/data/{name}", {"data": {"value": name}})


async def new_vault() -> Azure:
    node = await CoreNode(engines=[TransitEngine(), PkiEngine()]).bootstrap()
    for engine in ("transit", "pki"):
        await node.ask("update", f"sys/mounts/{engine}", {"type": engine})
    return Azure(node)
