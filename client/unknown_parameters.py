"""Lets scripts and templates that were written for Vault pass parameters that a path does not have."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from holdfast.proto.errors import InvalidArgument

if TYPE_CHECKING:
    from holdfast.client.results import LogicalResponse


def tolerate_unknown(send: Callable[..., LogicalResponse], path: str, data: Mapping[str, Any]) -> LogicalResponse:
    """Call `logical.write` or `logical.patch`, and repeat the call leniently if a parameter is unknown.

    The rejected request had no effect. The first request is strict, because a lenient request also has the defaults of
    Vault's HTTP API, which would change the meaning of existing commands.
    """
    try:
        return send(path, data)
    except InvalidArgument as error:
        if error.details.get("ask") != "lenient":
            raise
    return send(path, data, lenient=True)
