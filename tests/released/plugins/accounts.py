"""A Python plugin, written against 0.5.0, that owns the leases and unreadable records in that release's archive."""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

from holdfast.core.plugin import (
    HandlerContext,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.records import find, save
from holdfast.proto.errors import NotFound


class Note(msgspec.Struct, frozen=True, kw_only=True):
    text: str
    format: int = 1


class AccountsEngine:
    """A revocation creates a file in the directory $REVOKED_ACCOUNTS, and fails if that is missing."""

    type = "accounts"
    help = "Leased accounts, and notes."

    def paths(self) -> tuple[PathSpec, ...]:
        name = {"name": "The name."}
        write = OperationSpec(self.write, "Write a note.", {"text": Text("If empty, the record is unreadable.")})
        return (
            PathSpec(
                "creds/{name}",
                {Operation.READ: OperationSpec(self.issue, "Lease an account.", writes=True)},
                "An account.",
                captures=name,
            ),
            PathSpec(
                "notes/{name}",
                {Operation.READ: OperationSpec(self.read, "Read a note."), Operation.UPDATE: write},
                "A note.",
                captures=name,
            ),
        )

    async def issue(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(
            data={"name": ctx.fields["name"]}, lease=NewLease(ttl_s=87000 * 3600, private={"name": ctx.fields["name"]})
        )

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        Path(os.environ["REVOKED_ACCOUNTS"], context.private["name"]).touch()

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        if ctx.data["text"]:
            save(view, f"note/{ctx.fields['name']}", Note(text=ctx.data["text"]))
        else:
            view.put(f"note/{ctx.fields['name']}", b"not a record")
        return Response()

    async def read(self, ctx: HandlerContext, view: StorageView) -> Response:
        if (note := await find(view, f"note/{ctx.fields['name']}", Note)) is None:
            raise NotFound("there is no such note")
        return Response(data={"text": note.text})
