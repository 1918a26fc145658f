"""Writes that change only what they name, as Vault has them at most paths: what a request leaves out stays as it was.
Clients that manage a configuration, such as Terraform's provider, send what has changed and no more."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.plugin.context import HandlerContext
from holdfast.core.plugin.fields import Field, missing


def changes(members: Mapping[str, Field]) -> Mapping[str, Field]:
    """The members of such a write as its operation declares them. Its handler calls `completed`."""
    return {name: dataclasses.replace(field, required=False, default=None) for name, field in members.items()}


def completed(
    ctx: HandlerContext, members: Mapping[str, Field], known: Mapping[str, Any] | msgspec.Struct | None
) -> HandlerContext:
    """The request with what it leaves out. members: before `changes`. known: what is stored, by the names of members,
    where something is; for those that it lacks the field's default counts. Raises InvalidArgument for one that is
    required and nowhere."""
    stays = msgspec.structs.asdict(known) if isinstance(known, msgspec.Struct) else known or {}
    data = dict(ctx.data)
    for name, field in members.items():
        if data[name] is None:
            data[name] = stays.get(name, field.default)
        if field.required and data[name] in (None, "", b"", (), {}):
            raise missing(field, name)
    return msgspec.structs.replace(ctx, data=data)
