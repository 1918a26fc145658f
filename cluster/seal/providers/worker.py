"""The worker process for a provider call: it reads one request, writes one response and exits.

Provider credentials (tokens, PINs, identities) and third-party libraries are loaded only here, never in the process
that holds the cluster's keys. `processes` explains why.
"""

import math
import os
import signal
import sys
import time
from pathlib import Path

import msgspec

from holdfast.cluster.seal.providers.catalogue import TYPES
from holdfast.cluster.seal.providers.contract import Health, ProviderError, VersionedProvider
from holdfast.cluster.seal.providers.process_hardening import guard_memory, own_output
from holdfast.cluster.seal.providers.references import with_references_resolved
from holdfast.cluster.seal.providers.requests import OUTDATED, ProviderRequest, ProviderResponse
from holdfast.common.network.libraries import route_urllib3
from holdfast.common.network.resolver import SERVER_NAMES

_SPARE_S = 2


def call_provider(order: ProviderRequest) -> ProviderResponse:
    """Call the provider, and convert any exception into an error response."""
    try:
        provider = TYPES[order.type].open(order.parameters, with_references_resolved(order.credentials), order.spent)
        if order.operation == "compare_version":
            is_outdated = isinstance(provider, VersionedProvider) and provider.is_outdated(order.data, order.binding)
            return ProviderResponse(data=OUTDATED if is_outdated else b"")
        call = provider.wrap if order.operation == "wrap" else provider.unwrap
        return ProviderResponse(data=call(order.data, order.binding))
    except ProviderError as error:
        return ProviderResponse(health=error.health, message=error.message, spent=error.spent)
    except Exception as error:  # noqa: BLE001 - see above; its text might quote what it was given
        message = f"the provider failed unexpectedly ({type(error).__name__})"
        return ProviderResponse(health=Health.FAILED, message=message)


def main() -> None:
    """Read a request, execute it, write the response and exit."""
    guard_memory()
    order = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=ProviderRequest)
    signal.alarm(math.ceil(order.seconds) + _SPARE_S)  # exit even if the node died and cannot kill this process
    out = own_output()
    route_urllib3()
    if order.address_file:
        SERVER_NAMES.persist_in(Path(order.address_file))
    expires_s = time.monotonic() + order.seconds - _SPARE_S
    response = call_provider(order)
    if response.data is None:  # a remembered address may be the cause, and the next worker would use it again
        SERVER_NAMES.wait_for_lookups(expires_s - time.monotonic())
    out.write(msgspec.msgpack.encode(response))
    out.close()
    os._exit(0)  # skip unloading libraries, which may crash after the response is sent


if __name__ == "__main__":
    main()
