"""Tells the Vault gateway which plug-in failed, because Vault's status depends on it."""

from holdfast.core.pipeline.call import Admitted, Target
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unavailable

FAILED_IN = "failed_in"
"""The error detail that holds the mount's type. It is set only on Vault's API."""


def attribute_to_mount(error: HoldfastError, admitted: Admitted) -> None:
    """Mark an error of a handler or a side effect. Other reasons describe the cluster, so they are not marked."""
    is_of_plugin = error.reason == Unavailable.reason or type(error) is FailedPrecondition
    if admitted.context.vault_api and admitted.route.mount and is_of_plugin:
        error.details[FAILED_IN] = admitted.route.mount_type


def attribute_to_route(error: HoldfastError, target: Target) -> None:
    """Mark the rejection of a request's parameters, which precedes its handler."""
    mount = None if isinstance(target.match, HoldfastError) else target.match.mount
    if mount and target.call.request.vault_api and isinstance(error, InvalidArgument):
        error.details[FAILED_IN] = mount.type
