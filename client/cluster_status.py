"""Reads what a seal status says about the whole cluster. Unlike `Sys.seal_status`, it does not need the first node."""

from __future__ import annotations  # some cannot be evaluated, which would fail a caller's inspect.signature

# ruff: noqa: SLF001 - extends the blocking client for the commands, without adding to its public API
from typing import TYPE_CHECKING

from holdfast.proto.errors import HoldfastError, Sealed

if TYPE_CHECKING:
    from holdfast.client.operator_results import SealStatus
    from holdfast.client.sync import Client


def read_cluster_status(client: Client) -> SealStatus:
    """Return the status of an unsealed node, to which the client then sends its next call.

    If there is none, return that of another node, preferably an initialized one. Raise if no node responds.
    """
    from holdfast.client.calls import sys  # a command's help must not load gRPC
    from holdfast.client.transport.grpc_errors import Failure

    call = sys.seal_status()._replace(pinned=False)
    sealed: list[SealStatus] = []
    with client._intercept(call):
        session = client._state.begin(call, client._clock())
        try:
            while (status := client._run(call, session)).sealed:
                sealed.append(status)
                failure = Failure(Sealed("this node is sealed: unseal it"), may_have_applied=False)
                client._sleep(session.skip(client._clock(), failure))
        except HoldfastError:
            if not sealed:
                raise
            return max(sealed, key=lambda status: status.initialized)
    return status
