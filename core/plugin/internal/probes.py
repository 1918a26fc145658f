"""Lets an engine try a configuration against its external system, for `holdfast migrate preflight`."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from holdfast.core.plugin.fields import Field
from holdfast.core.plugin.internal.context import HandlerContext, StorageView
from holdfast.core.plugin.side_effects import Deadline


@dataclass(frozen=True)
class Probe:
    """The value of the hook `connection_probe`."""

    fields: Mapping[str, Field]
    """The parameters with which an import writes the configuration."""
    run: Callable[[HandlerContext, StorageView, Deadline], Awaitable[None]]
    """Connects and logs in, and changes nothing there. The view is empty, and is discarded.

    It raises Unavailable if the system cannot be reached, and InvalidArgument for unusable parameters. Any other error
    counts as a rejection of the account.
    """
