"""Partial updates, as on most Vault paths: an omitted parameter keeps its stored value.

Configuration tools such as the Terraform provider send only what has changed.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.plugin.context import HandlerContext
from holdfast.core.plugin.fields import Field, missing


def changes(members: Mapping[str, Field]) -> Mapping[str, Field]:
    """Return the parameters for a partial update: all optional and without defaults. The handler calls `completed`."""
    return {name: dataclasses.replace(field, required=False, default=None) for name, field in members.items()}


def completed(
    ctx: HandlerContext, members: Mapping[str, Field], known: Mapping[str, Any] | msgspec.Struct | None
) -> HandlerContext:
    """Return the context with omitted parameters filled in from the stored values, or else from the defaults.

    members: the declarations before `changes`. known: the stored values by parameter name, if any. Raises
        InvalidArgument if a required parameter is neither sent nor stored.
    """
    stored = msgspec.structs.asdict(known) if isinstance(known, msgspec.Struct) else known or {}
    data = dict(ctx.data)
    for name, field in members.items():
        if data[name] is None:
            data[name] = stored.get(name, field.default)
        if field.required and data[name] in (None, "", b"", (), {}):
            raise missing(field, name)
    return msgspec.structs.replace(ctx, data=data)
