"""The calls of SealProviderService."""

from collections.abc import Iterable, Mapping
from datetime import timedelta

from holdfast.client.calls.call import Call, Service, check_unsigned, result, text
from holdfast.client.retry import Effect
from holdfast.client.seal_provider_results import (
    MemberSealProviders,
    SealProvider,
    SealProviderHealth,
    SealProviderList,
    SealProviderTest,
)
from holdfast.proto.v1 import seal_provider_pb2 as pb

_SERVICE = Service("SealProviderService", pb)


def add(name: str, kind: str, priority: int, parameters: Mapping[str, str]) -> Call[SealProvider]:
    """Build the call that adds a provider and returns its stored form."""
    request = pb.AddSealProviderRequest(
        name=text(name, name="name"),
        type=text(kind, name="type"),
        priority=check_unsigned(priority, name="priority", bits=32) or 0,
        parameters={text(key, name="parameters"): text(value, name=key) for key, value in parameters.items()},
    )
    return _SERVICE.call("AddSealProvider", _added, Effect.ONCE, request)


def remove(name: str) -> Call[None]:
    """Build the call that removes a provider."""
    request = pb.RemoveSealProviderRequest(name=text(name, name="name"))
    return _SERVICE.call("RemoveSealProvider", _nothing, Effect.ONCE, request)


def list_() -> Call[SealProviderList]:
    """Build the call that lists the providers and their health on each member."""
    return _SERVICE.call("ListSealProviders", _all, Effect.READ)


def test(name: str) -> Call[SealProviderTest]:
    """Build the call that checks a provider from the first node."""
    request = pb.TestSealProviderRequest(name=text(name, name="name"))
    return _SERVICE.call("TestSealProvider", _tested, Effect.READ, request, pinned=True)


def healths(messages: Iterable[pb.SealProviderHealth]) -> tuple[SealProviderHealth, ...]:
    """Convert provider health messages to results."""
    return tuple(
        result(SealProviderHealth, message, duration=timedelta(milliseconds=message.duration_ms))
        for message in messages
    )


def _added(response: pb.AddSealProviderResponse) -> SealProvider:
    return result(SealProvider, response.provider)


def _nothing(response: pb.RemoveSealProviderResponse) -> None:
    del response


def _all(response: pb.ListSealProvidersResponse) -> SealProviderList:
    return SealProviderList(
        tuple(result(SealProvider, message) for message in response.providers),
        tuple(result(MemberSealProviders, m, providers=healths(m.providers)) for m in response.members),
    )


def _tested(response: pb.TestSealProviderResponse) -> SealProviderTest:
    (provider,) = healths([response.provider])
    return SealProviderTest(response.node_id, provider)
