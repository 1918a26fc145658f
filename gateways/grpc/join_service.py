"""holdfast.v1.JoinService: a new node redeems a join token for its certificate and membership."""
# ruff: noqa: N802 - method names are the protocol's

import base64
from collections.abc import Callable

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.core.plugin import Operation
from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.operator_calls import Handle, ask
from holdfast.gateways.grpc.rpc import rpc
from holdfast.proto.errors import FailedPrecondition
from holdfast.proto.v1 import join_pb2 as pb


class JoinService:
    """Serves joins. api_ca: returns the CA that signed the API port's certificate, or None if it is not available."""

    def __init__(self, handle: Handle, api_ca: Callable[[], x509.Certificate | None]) -> None:
        self._handle = handle
        self._api_ca = api_ca

    @rpc
    async def CaCertificate(self, message: pb.CaCertificateRequest, call: Call) -> pb.CaCertificateResponse:
        if (authority := self._api_ca()) is None:
            raise FailedPrecondition(
                "a join token cannot be created: the CA certificate of this node's API port is not available"
            )
        return pb.CaCertificateResponse(certificate=authority.public_bytes(Encoding.PEM))

    @rpc
    async def Redeem(self, message: pb.RedeemRequest, call: Call) -> pb.RedeemResponse:
        data = {
            "secret": message.secret.hex(),
            "node_id": message.node_id,
            "certificate_request": base64.b64encode(message.certificate_request).decode(),
            "cluster_address": message.cluster_address,
            "api_address": message.api_address,
        }
        joined = await ask(self._handle, call, Operation.UPDATE, "sys/join/redeem", data)
        return pb.RedeemResponse(
            certificate=joined["certificate"].encode(),
            ca_certificate=joined["ca_certificate"].encode(),
            cluster_name=joined["cluster_name"],
            index=joined["index"],
            settings=joined.get("settings", ""),
        )
