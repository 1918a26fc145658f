"""A secrets engine that issues numbered credentials with leases, for tests and the chaos harness.

Load it with `plugins: ["holdfast.core.plugin.conformance.leasing:LeaseEngine"]` in a node's configuration.

read  creds/<role>    a leased credential: {"number", "username", "password"}
write config/<role>   ttl, max_ttl and renewable of its leases; failures: if nonzero, its revocations fail
read  live/<number>   a credential that was issued and not revoked
read  gone/<number>   the tombstone of a revoked credential: the time and the number of revocations
list  live, gone
read  live, gone      a page of records: {"found": {...}, "after": ""}
"""

import json
from collections.abc import Sequence
from typing import Any

from holdfast.core.plugin import (
    Boolean,
    Duration,
    HandlerContext,
    Integer,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.plugin.forms import After
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.proto.errors import NotFound, Unavailable
from holdfast.storage.bad_records import undecodable

SHARDS = 256
"""The number of counters, so that concurrent requests rarely conflict."""

PAGE = 2000

CONFIG = {
    "ttl": Duration(help="TTL of the role's leases."),
    "max_ttl": Duration(help="Maximum TTL of the role's leases."),
    "renewable": Boolean(help="Allow the role's leases to be renewed."),
    "failures": Integer(help="If nonzero, revocations of the role's leases fail."),
}

_ROLE = {"role": "Name of the role."}
_NUMBER = {"number": "Number of the credential."}


class LeaseEngine:
    """A secrets engine for tests, which issues numbered credentials with leases."""

    type = "leasing"
    help = "Numbered credentials with leases, for tests."

    revokes_in_view = True

    def paths(self) -> Sequence[PathSpec]:
        page = {Operation.READ: OperationSpec(self._page, "Read a page of credentials.", {"after": After()})}
        reading = {Operation.READ: OperationSpec(self._read, "Read a credential's record.")}
        return (
            PathSpec(
                "config/{role}",
                {Operation.UPDATE: OperationSpec(self._config, "Create or replace a role.", CONFIG)},
                "A role, which sets the lease terms of its test credentials.",
                captures=_ROLE,
            ),
            PathSpec(
                "creds/{role}",
                {Operation.READ: OperationSpec(self._issue, "Generate a credential.", writes=True, serialize=False)},
                "Credentials of a role.",
                captures=_ROLE,
            ),
            PathSpec(
                "live",
                {Operation.LIST: OperationSpec(self._list, "List the credentials that are not revoked."), **page},
                "Credentials that are not revoked.",
            ),
            PathSpec(
                "gone",
                {Operation.LIST: OperationSpec(self._list, "List the revoked credentials."), **page},
                "Revoked credentials.",
            ),
            PathSpec("live/{number}", reading, "An issued credential that is not revoked.", captures=_NUMBER),
            PathSpec("gone/{number}", reading, "The tombstone of a revoked credential.", captures=_NUMBER),
        )

    async def _config(self, ctx: HandlerContext, view: StorageView) -> Response:
        view.put(f"config/{ctx.fields['role']}", json.dumps(dict(ctx.data)).encode())
        return Response()

    async def _issue(self, ctx: HandlerContext, view: StorageView) -> Response:
        role = ctx.fields["role"]
        record = await view.get(f"config/{role}")
        if record is None:
            raise NotFound("there is no such role")
        config = _read(record)
        shard = ctx.random_bytes(1)[0] % SHARDS
        count = _read(await view.get(f"count/{shard}")).get("given", 0)
        view.put(f"count/{shard}", json.dumps({"given": count + 1}).encode())
        number = f"{shard}-{count}"
        view.put(f"live/{number}", json.dumps({"role": role, "renewed": 0}).encode())
        return Response(
            data={"number": number, "username": f"user-{number}", "password": ctx.random_bytes(16).hex()},
            lease=NewLease(
                ttl_s=config["ttl"] or 0,
                max_ttl_s=config["max_ttl"] or 0,
                renewable=config["renewable"] is not False,
                private={"number": number, "role": role},
            ),
        )

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Replace the live record with a tombstone."""
        number, role = context.private["number"], context.private["role"]
        record = await view.get(f"config/{role}")
        config = _read(record)
        if config.get("failures"):
            raise Unavailable("the credential cannot be revoked yet: its role has `failures` set")
        gone = _read(await view.get(f"gone/{number}")) or {"asked": 0}
        view.put(f"gone/{number}", json.dumps({"asked": gone["asked"] + 1, "at": context.now.timestamp()}).encode())
        view.delete(f"live/{number}")

    async def renew(self, context: LeaseContext, view: StorageView) -> None:
        """Count a renewal of the test credential's lease."""
        number = context.private["number"]
        live = _read(await view.get(f"live/{number}"))
        view.put(f"live/{number}", json.dumps({**live, "renewed": live["renewed"] + 1}).encode())

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        record = await view.get(ctx.path)
        if record is None:
            raise NotFound("there is no such credential")
        return Response(data=_read(record))

    async def _page(self, ctx: HandlerContext, view: StorageView) -> Response:
        names = await view.list(ctx.path, after=ctx.data["after"], limit=PAGE)
        records = {name: await view.get(f"{ctx.path}/{name}") for name in names}
        found = {name: _read(record) for name, record in records.items() if record is not None}
        return Response(data={"found": found, "after": names[-1] if len(names) >= PAGE else ""})

    async def _list(self, ctx: HandlerContext, view: StorageView) -> Response:
        names: list[str] = []
        while page := await view.list(ctx.path, after=names[-1] if names else "", limit=1000):
            names.extend(page)
        return Response(data={"keys": names})


def _read(record: bytes | None) -> dict[str, Any]:
    """Decode a record; a missing record is empty."""
    try:
        found = json.loads(record or b"{}")
    except ValueError:
        found = None
    if not isinstance(found, dict):
        # Not chained: the cause may quote the record.
        raise undecodable("a record of the engine", record or b"") from None
    return found
