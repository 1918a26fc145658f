"""Where a plugin mount is, and the requests that are sent to it."""

import hashlib
import ssl
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from holdfast.common import json_codec
from holdfast.core.binary.translation import SECOND
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import BinaryPlugin, Mount
from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.request import Request
from holdfast.proto.v1 import plugin_backend_pb2 as pb


@dataclass(frozen=True)
class Location:
    """A plugin mount and where it is."""

    mount: Mount
    plugin: BinaryPlugin
    path: str = field(repr=False)
    prefix: str
    scope: Scope | None
    """None for a disabled mount, which runs only to revoke its leases."""

    @classmethod
    def of(cls, scope: Scope, path: str, mount: Mount) -> Location:
        """Return the location of an enabled plugin mount."""
        assert mount.plugin is not None, "only a plugin mount has this type"
        return cls(mount, mount.plugin, path, mount.records(scope), scope)

    def request(self, operation: str, path: str, *, data_json: str = "null", **fields: Any) -> pb.BackendRequest:
        """Return a request to this mount."""
        return pb.BackendRequest(
            operation=operation,
            path=path,
            data_json=data_json,
            mount_path=self.path,
            mount_type=self.plugin.name,
            mount_accessor=self.mount.accessor,
            **fields,
        )

    def client_request(self, ctx: HandlerContext, **fields: Any) -> pb.BackendRequest:
        """Return a client's request as the plugin receives it. It has a hash in place of the token."""
        caller = ctx.caller
        salted = hashlib.sha256(f"{self.mount.uuid}/{caller.token_hash}".encode()).hexdigest()
        return self.request(
            ctx.operation.value,
            f"{ctx.path}/" if ctx.operation is Operation.LIST and ctx.path else ctx.path,
            data_json=json_codec.dumps(dict(ctx.data)) if ctx.data or ctx.operation.writes else "null",
            salted_token=salted if caller.token_hash else "",
            token_accessor=caller.accessor,
            display_name=caller.display_name,
            entity_id=caller.entity_id,
            connection=connection_of(ctx.remote_address, ctx.certificates),
            wrapping=pb.BackendNumber(number=ctx.wrap_ttl_s * SECOND) if ctx.wrap_ttl_s else None,
            **fields,
        )

    def headers(self, request: Request) -> Mapping[str, pb.BackendKeys]:
        """Return the headers that the mount passes through, except any that contains the client's token."""
        allowed = {name.lower() for name in self.mount.config.passthrough_request_headers}
        headers: dict[str, pb.BackendKeys] = {}
        for name, value in request.plugin_headers:
            if name in allowed and not (request.token and request.token in value):
                canonical = "-".join(word.capitalize() for word in name.split("-"))
                headers.setdefault(canonical, pb.BackendKeys()).keys.append(value)
        return headers


def connection_of(address: str, certificates: Sequence[str]) -> pb.BackendConnection:
    """Describe a client's connection. address: "host:port". certificates: its unverified chain, as PEM."""
    host, _, port = address.rpartition(":")
    connection = pb.BackendConnection(address=address)
    if port.isdecimal():
        connection.address, connection.port = host.strip("[]"), int(port)
    for certificate in certificates:
        connection.tls.is_established = True
        connection.tls.chain.certificates.add(der=ssl.PEM_cert_to_DER_cert(certificate))
    return connection
