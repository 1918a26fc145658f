"""`sys/audit` manages audit devices; `sys/audit-hash` and `sys/audit-verify` help to check their logs."""

import hmac
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from holdfast.common.descriptions import DESCRIPTION_BYTES_MAX
from holdfast.core.audit import table
from holdfast.core.audit.devices import AuditDevices, chain_key, enabled_devices
from holdfast.core.audit.hashing import AUDIT_PREFIX, SALT_BYTES_MAX, Hasher, split_key
from holdfast.core.audit.table import Device
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.fields import Boolean, Field, Text, schema_of
from holdfast.core.plugin.forms import Objects, Options
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.audit_device import AuditDeviceType, chain_mac
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, NotFound

VERIFY_MAX = 1000
"""The maximum number of lines in one verify request."""


DEVICE_FIELDS: Mapping[str, Field] = {
    "type": Text("Type of the audit device. Defaults to its path."),
    "description": Text("Human-readable description of the audit device.", bytes_max=DESCRIPTION_BYTES_MAX),
    "options": Options("Options of the audit device."),
}

_ENABLE_FIELDS = {
    **DEVICE_FIELDS,
    "local": Boolean("A new performance secondary does not inherit the device. Only Vault's API returns it."),
}


_LINE_OPTIONS: Mapping[str, Field] = {
    "hmac_accessor": Boolean("Record token accessors as HMACs.", default=True, label="Hash accessors"),
    "elide_list_responses": Boolean("Record only the number of keys in the response to a list.", default=False),
}


@dataclass(frozen=True, kw_only=True)
class _DeviceOptions(Options):
    """The options of a device. The schema describes those of each device type."""

    types: Mapping[str, AuditDeviceType]

    def schema(self) -> dict[str, Any]:
        by_type = {name: schema_of({**kind.options, **_LINE_OPTIONS}) for name, kind in self.types.items()}
        return super().schema() | {"x-holdfast-schema-by-type": by_type}


def audit_mounts(devices: AuditDevices) -> Sequence[SystemMount]:
    """Return the audit system mounts. All use `local/audit`, which holds the audit key and the device table."""
    engine = AuditEngine(devices)
    hash_path = engine.hash_path()
    return [
        SystemMount("sys/audit/", engine, AUDIT_PREFIX),
        SystemMount(
            "sys/import/audit/", Paths("import-audit", "Imports audit devices.", engine.import_paths()), AUDIT_PREFIX
        ),
        SystemMount(
            "sys/audit-hash/",
            Paths("audit-hash", hash_path.help, (hash_path,), sole_routes=("{device}",)),
            AUDIT_PREFIX,
        ),
        SystemMount(
            "sys/audit-verify/", Paths("audit-verify", _VERIFY.help, (_VERIFY,), sole_routes=("",)), AUDIT_PREFIX
        ),
    ]


class AuditEngine:
    """Serves `sys/audit`."""

    type = "audit"
    help = "The audit devices, which record every request."
    sole_routes = ("", "{device}")

    def __init__(self, devices: AuditDevices) -> None:
        self._devices = devices

    def paths(self) -> Sequence[PathSpec]:
        fields = {**_ENABLE_FIELDS, "options": _DeviceOptions(DEVICE_FIELDS["options"].help, types=self._devices.types)}
        return (
            PathSpec(
                "",
                {Operation.READ: OperationSpec(self._list, "List the enabled audit devices.")},
                "The enabled audit devices.",
                sudo=True,
            ),
            PathSpec(
                "{device}",
                {
                    Operation.UPDATE: OperationSpec(
                        self._enable, "Enable an audit device.", fields, calls_external=True
                    ),
                    Operation.DELETE: OperationSpec(self._disable, "Disable an audit device."),
                },
                "An audit device.",
                captures=_DEVICE,
                sudo=True,
            ),
        )

    def import_paths(self) -> Sequence[PathSpec]:
        """Return the paths below `sys/import/audit/`."""
        salt = {"salt": Text("Salt of a Vault audit device.", required=True, secret=True, bytes_max=SALT_BYTES_MAX)}
        operations = {
            "device/{device}": OperationSpec(
                self._import,
                "Enable an audit device unless its path is in use.",
                _ENABLE_FIELDS,
                calls_external=True,
                imports=True,
            ),
            "salt": OperationSpec(_import_salt, "Hash audited values with Vault's salt.", salt, imports=True),
            "check": OperationSpec(self._check_enabled, "Fail unless an audit device is enabled.", imports=True),
        }
        return [PathSpec(pattern, {Operation.UPDATE: spec}) for pattern, spec in operations.items()]

    def hash_path(self) -> PathSpec:
        """Return the path below `sys/audit-hash/`."""
        fields = {"input": Text("Value to hash.", required=True, secret=True, bytes_max=1024 * 1024)}
        return PathSpec(
            "{device}",
            {
                Operation.UPDATE: OperationSpec(
                    self._hash, "Compute the audit hash of a value.", fields, serialize=False
                )
            },
            "Computes the HMAC that represents a value in the audit log.",
            captures=_DEVICE,
            sudo=True,
        )

    async def _enabled(self, view: StorageView) -> Mapping[str, Device]:
        return enabled_devices(await view.get(table.TABLE_NAME), self._devices.declared)

    async def _import(self, ctx: HandlerContext, view: StorageView) -> Response:
        if f"{ctx.fields['device']}/" in await self._enabled(view):
            return Response()  # the import is resumed, or the operator has enabled a replacement
        return await self._enable(ctx, view, is_import=True)

    async def _list(self, ctx: HandlerContext, view: StorageView) -> Response:
        devices = await self._enabled(view)
        declared = self._devices.declared
        return Response(
            data={
                path: _to_response(path, devices[path], is_declared=path in declared, vault_api=ctx.vault_api)
                for path in sorted(devices)
            }
        )

    async def _enable(self, ctx: HandlerContext, view: StorageView, *, is_import: bool = False) -> Response:
        path = ctx.fields["device"] + "/"
        device = table.new_device(
            self._devices.types,
            type_name=ctx.data["type"] or ctx.fields["device"],
            options=ctx.data["options"] or {},
            description=ctx.data["description"],
            uuid=str(UUID(bytes=ctx.random_bytes(16), version=4)),
            created=rfc3339(ctx.now),
            local=bool(ctx.data["local"]),
            vault_api=ctx.vault_api,
            is_import=is_import,
        )
        if path in self._devices.declared:
            raise AlreadyExists("the node's configuration declares an audit device at this path: choose another path")
        devices = table.decode(await view.get(table.TABLE_NAME))
        if path in devices:
            raise AlreadyExists(
                "an audit device is already enabled at this path: disable it first, or choose another path"
            )
        if len(devices) >= table.DEVICES_MAX:
            raise FailedPrecondition(f"the limit of {table.DEVICES_MAX} audit devices is reached: disable one first")
        # The test entry is a side effect that is safe to repeat. A broken device would make its node reject all
        # requests.
        unresponsive = await self._devices.test(path, device, chain_mac(chain_key(await view.get("key"))))
        view.put(table.TABLE_NAME, table.encode(devices | {path: device}))
        ignored = [f"the device has no option {name}, so it is ignored" for name in device.ignored]
        if device.discards:
            return Response(warnings=("the device records nothing, and does not stand in for one that fails", *ignored))
        return Response(warnings=(*untested_warnings(unresponsive), *ignored))

    async def _disable(self, ctx: HandlerContext, view: StorageView) -> Response:
        devices = table.decode(await view.get(table.TABLE_NAME))
        path = ctx.fields["device"] + "/"
        declared = "the node's configuration declares an audit device at this path"
        remedy = "remove it there and restart the node"
        if devices.pop(path, None) is None:
            if path in self._devices.declared:
                raise FailedPrecondition(f"{declared}, which the API cannot disable: {remedy}")
            raise NotFound("no audit device is enabled at this path: see sys/audit")
        view.put(table.TABLE_NAME, table.encode(devices))
        return Response(warnings=(f"{declared}, which stays enabled",) if path in self._devices.declared else ())

    async def _check_enabled(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        if not table.select_recording(await self._enabled(view)):
            raise FailedPrecondition(
                "Vault audits every request, and this cluster has no audit device: enable one with `holdfast audit"
                " enable`, then run the import again"
            )
        return Response()

    async def _hash(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return the HMAC that represents a value in a device's log."""
        if ctx.fields["device"] + "/" not in await self._enabled(view):
            raise NotFound("no audit device is enabled at this path: see sys/audit")
        return Response(data={"hash": Hasher.load(await view.get("key")).hash(ctx.data["input"])})


def untested_warnings(nodes: Sequence[str]) -> tuple[str, ...]:
    """Return the warnings about the nodes that could not test a new device."""
    return tuple(
        f"{node} is sealed or did not respond: it will reject every request if it cannot use the device"
        for node in nodes
    )


async def _import_salt(ctx: HandlerContext, view: StorageView) -> Response:
    view.put("key", split_key(await view.get("key"))[0] + ctx.data["salt"].encode())
    return Response()


async def verify_lines(ctx: HandlerContext, view: StorageView) -> Response:
    """Return whether each line's MAC was computed with this cluster's chain key."""
    mac = chain_mac(chain_key(await view.get("key")))
    return Response(
        data={
            "valid": [
                hmac.compare_digest(mac(bytes.fromhex(line["digest"])).encode(), line["mac"].encode())
                for line in ctx.data["lines"]
            ]
        }
    )


def _to_response(path: str, device: Device, *, is_declared: bool, vault_api: bool) -> Mapping[str, Any]:
    options = dict(device.options if device.written is None else device.written)
    if "path" in options and not vault_api:
        options.setdefault("file_path", options.pop("path"))
    return {
        "type": device.type,
        "path": path,
        "description": device.description,
        "options": options,
        "local": device.local or is_declared or not vault_api,
        **({"declared": True} if is_declared else {"created_time": device.created}),
    }


_DEVICE = {"device": "Path of the audit device, without the trailing slash."}

_HEX = "64 hexadecimal digits"

_LINES = Objects(
    "Audit log lines to verify.",
    members={
        "digest": Text(
            "SHA-256 digest of the part of the line that the MAC covers.",
            required=True,
            pattern="[0-9a-fA-F]{64}",
            rule=_HEX,
        ),
        "mac": Text("MAC of the line."),
    },
    required=True,
    count_max=VERIFY_MAX,
)

_VERIFY = PathSpec(
    "",
    {Operation.UPDATE: OperationSpec(verify_lines, "Verify the MACs of audit log lines.", {"lines": _LINES})},
    "Verifies that audit log lines were written by this cluster.",
)
