"""`sys/audit`: which devices record the requests; `sys/audit-hash` and `sys/audit-verify`, to read what they wrote."""

from __future__ import annotations

import hmac
from collections.abc import Mapping, Sequence
from typing import Any
from uuid import UUID

from holdfast.core.audit import table
from holdfast.core.audit.devices import AuditDevices, chain_key
from holdfast.core.audit.hashing import AUDIT_PREFIX, Hasher
from holdfast.core.audit.table import Device
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.audit_device import chain_mac
from holdfast.core.plugin.fields import Field, Text
from holdfast.core.plugin.forms import Objects, Options
from holdfast.core.plugin.times import rfc3339
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound

VERIFY_MAX = 1000
"""How many lines one request may have verified."""


_ENABLE: Mapping[str, Field] = {
    "type": Text("The kind of device; the path when not given."),
    "description": Text("For people."),
    "options": Options("The device's options."),
}


def audit_mounts(devices: AuditDevices) -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`. All three see `local/audit`: the audit key and the table of devices."""
    return [
        SystemMount("sys/audit/", AuditEngine(devices), AUDIT_PREFIX),
        SystemMount("sys/audit-hash/", Paths("audit-hash", _HASH.help, (_HASH,)), AUDIT_PREFIX),
        SystemMount("sys/audit-verify/", Paths("audit-verify", _VERIFY.help, (_VERIFY,)), AUDIT_PREFIX),
    ]


class AuditEngine:
    """`sys/audit`."""

    type = "audit"
    help = "The audit devices, which record every request."

    def __init__(self, devices: AuditDevices) -> None:
        self._devices = devices

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            PathSpec(
                "", {Operation.READ: OperationSpec(self._list, "List the devices.")}, "The audit devices.", sudo=True
            ),
            PathSpec(
                "{device}",
                {
                    Operation.UPDATE: OperationSpec(self._enable, "Enable a device.", _ENABLE, asks_outside=True),
                    Operation.DELETE: OperationSpec(self._disable, "Disable a device."),
                },
                "One audit device.",
                captures=_DEVICE,
                sudo=True,
            ),
        )

    async def _list(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        devices = table.decode(await view.get(table.TABLE_NAME))
        return Response(data={path: _shown(path, device) for path, device in sorted(devices.items())})

    async def _enable(self, ctx: HandlerContext, view: StorageView) -> Response:
        path = ctx.fields["device"] + "/"
        device = self._asked(ctx)
        devices = table.decode(await view.get(table.TABLE_NAME))
        if path in devices:
            raise AlreadyExists("an audit device is enabled at this path: disable it first, or choose another path")
        if len(devices) >= table.DEVICES_MAX:
            raise FailedPrecondition(
                f"{table.DEVICES_MAX} audit devices are enabled, the most allowed: disable one first"
            )
        # An act outside the view, which may be repeated: a test entry. A device that takes none would stop its node.
        silent = await self._devices.test(path, device, chain_mac(chain_key(await view.get("key"))))
        view.put(table.TABLE_NAME, table.encode(devices | {path: device}))
        return Response(
            warnings=tuple(
                f"{node} is sealed or did not answer: it refuses every request if it cannot use the device"
                for node in silent
            )
        )

    def _asked(self, ctx: HandlerContext) -> Device:
        kind = ctx.data["type"] or ctx.fields["device"]
        if kind not in self._devices.types:
            known = ", ".join(sorted(self._devices.types))
            raise InvalidArgument(f"there is no such type of audit device; there are: {known}", field="type")
        options: dict[str, str] = ctx.data["options"] or {}
        takes = self._devices.types[kind].options
        if not options.keys() <= takes.keys() | table.SETTLED.keys():
            raise InvalidArgument(f"the device has no such option; it takes: {', '.join(takes)}", field="options")
        for name, value in table.SETTLED.items():
            if options.get(name, value).lower() != value:
                raise InvalidArgument(f"{name} is always {value or 'empty'} here: leave it out", field="options")
        device = Device(
            type=kind,
            uuid=str(UUID(bytes=ctx.random_bytes(16), version=4)),
            created=rfc3339(ctx.now),
            options=options,
            description=ctx.data["description"],
        )
        self._devices.types[kind].check(device.settings)
        return device

    async def _disable(self, ctx: HandlerContext, view: StorageView) -> Response:
        devices = table.decode(await view.get(table.TABLE_NAME))
        if devices.pop(ctx.fields["device"] + "/", None) is None:
            raise NotFound("no audit device is enabled at this path: see sys/audit")
        view.put(table.TABLE_NAME, table.encode(devices))
        return Response()


async def hash_value(ctx: HandlerContext, view: StorageView) -> Response:
    """The hash under which a value stands in a device's log."""
    if ctx.fields["device"] + "/" not in table.decode(await view.get(table.TABLE_NAME)):
        raise NotFound("no audit device is enabled at this path: see sys/audit")
    return Response(data={"hash": Hasher.load(await view.get("key")).hash(ctx.data["input"])})


async def verify_lines(ctx: HandlerContext, view: StorageView) -> Response:
    """Whether the macs of lines were made with this cluster's chain key."""
    mac = chain_mac(chain_key(await view.get("key")))
    return Response(
        data={
            "valid": [
                hmac.compare_digest(mac(bytes.fromhex(line["digest"])).encode(), line["mac"].encode())
                for line in ctx.data["lines"]
            ]
        }
    )


def _shown(path: str, device: Device) -> Mapping[str, Any]:
    return {
        "type": device.type,
        "path": path,
        "description": device.description,
        "options": device.options,
        "local": True,
        "created_time": device.created,
    }


_DEVICE = {"device": "The path that the device is enabled at, without its final slash."}

_HEX = "64 hexadecimal digits"

_HASH = PathSpec(
    "{device}",
    {
        Operation.UPDATE: OperationSpec(
            hash_value,
            "Hash a value.",
            {"input": Text("The value.", required=True, secret=True, bytes_max=1024 * 1024)},
        )
    },
    "The hash under which a value stands in the log.",
    captures=_DEVICE,
    sudo=True,
)

_LINES = Objects(
    "The lines.",
    members={
        "digest": Text("Its SHA-256, as the mac covers it.", required=True, pattern="[0-9a-fA-F]{64}", rule=_HEX),
        "mac": Text("Its mac."),
    },
    required=True,
    count_max=VERIFY_MAX,
)

_VERIFY = PathSpec(
    "",
    {Operation.UPDATE: OperationSpec(verify_lines, "Check lines.", {"lines": _LINES})},
    "Whether lines of the log were made by this cluster.",
)
