"""A plug-in's handlers never see a client certificate that its CAs did not issue."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

import msgspec
from support.inputs.client_certificates import Authority
from support.node.core_node import CoreNode

from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.server import plugins


class Context(msgspec.Struct):
    certificates: Sequence[str]
    now: datetime


class Method:
    type, kind = "example", "auth"

    def paths(self) -> Sequence[PathSpec]:
        return [PathSpec("login", {Operation.UPDATE: OperationSpec(self.login_of_holder, "Log in.")}, "Logins.")]

    async def login_of_holder(self, ctx: Any, *_: Any) -> Any:
        return ctx.certificates


class MethodWithCa(Method):
    authority = Authority()

    async def authorities(self, view: Any) -> Sequence[str]:
        return [Authority("Other").pem, self.authority.pem]


async def test_logins_and_renewals_get_only_verified_certificates() -> None:
    genuine, forged = MethodWithCa.authority.issue().chain, Authority().issue().chain
    for engine, chain, expected in (
        (MethodWithCa, genuine, genuine),
        (MethodWithCa, forged, ()),
        (Method, genuine, ()),
    ):
        method: Any = plugins.served([Plugin(engine=engine(), origin="example:Method")], "auth")["example"]
        context = Context(chain, datetime.now(UTC))
        assert await method.paths()[0].operations[Operation.UPDATE].handler(context, None) == expected
        assert await method.login_of_holder(context, {}, None) == expected


class Engine:
    type = "example"

    def paths(self) -> Sequence[PathSpec]:
        return [PathSpec("client", {Operation.READ: OperationSpec(self.read, "Count the client's certificates.")})]

    async def read(self, ctx: HandlerContext, _view: StorageView) -> Response:
        return Response(data={"count": len(ctx.certificates)})


async def test_a_secrets_engine_gets_no_certificate_even_if_its_path_resembles_an_auth_path() -> None:
    node = await CoreNode(engines=[Engine()]).bootstrap()
    await node.ask("update", "sys/mounts/oauth", {"type": "example"})
    for _ in range(3):  # the later reads use the cached authorization
        assert await node.ask("read", "oauth/client", certificates=Authority().issue().chain) == {"count": 0}
