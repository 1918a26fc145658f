"""holdfast.v1.SealProviderService: manages auto-unseal providers while the cluster runs."""
# ruff: noqa: N802 - method names are the protocol's

from holdfast.core.plugin import Operation
from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.operator_calls import Handle, ask, to_message
from holdfast.gateways.grpc.rpc import rpc
from holdfast.proto.errors import InvalidArgument
from holdfast.proto.v1 import seal_provider_pb2 as pb

_PATH = "sys/seal-provider"


class SealProviderService:
    """Translates calls to `sys/seal-provider`."""

    def __init__(self, handle: Handle) -> None:
        self._handle = handle

    @rpc
    async def AddSealProvider(self, message: pb.AddSealProviderRequest, call: Call) -> pb.AddSealProviderResponse:
        data = {"type": message.type, "priority": message.priority, "parameters": dict(message.parameters)}
        added = await ask(self._handle, call, Operation.UPDATE, _path(message.name), data)
        return pb.AddSealProviderResponse(provider=to_message(pb.SealProvider, added))

    @rpc
    async def RemoveSealProvider(
        self, message: pb.RemoveSealProviderRequest, call: Call
    ) -> pb.RemoveSealProviderResponse:
        await ask(self._handle, call, Operation.DELETE, _path(message.name))
        return pb.RemoveSealProviderResponse()

    @rpc
    async def ListSealProviders(self, message: pb.ListSealProvidersRequest, call: Call) -> pb.ListSealProvidersResponse:
        return to_message(pb.ListSealProvidersResponse, await ask(self._handle, call, Operation.READ, _PATH))

    @rpc
    async def TestSealProvider(self, message: pb.TestSealProviderRequest, call: Call) -> pb.TestSealProviderResponse:
        result = await ask(self._handle, call, Operation.READ, f"{_path(message.name)}/test")
        return to_message(pb.TestSealProviderResponse, result)


def _path(name: str) -> str:
    if not name or "/" in name:
        raise InvalidArgument("name is not a valid name for an auto-unseal provider", field="name")
    return f"{_PATH}/{name}"
