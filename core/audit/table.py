"""The table of enabled audit devices: one record, `local/audit/devices`, which is not replicated to other clusters."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from holdfast.core.audit.hashing import AUDIT_PREFIX
from holdfast.core.plugin.audit_device import AuditDeviceType
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.decoding import FORMAT, decode_record

TABLE_NAME = "devices"

TABLE_PATH = f"{AUDIT_PREFIX}/{TABLE_NAME}"

DEVICES_MAX = 16
"""The maximum number of enabled devices."""


FIXED_OPTIONS: Mapping[str, str] = {"format": "json", "hmac_accessor": "true", "log_raw": "false", "prefix": ""}
"""Options of Vault's audit devices that have a fixed value in Holdfast."""


class Device(msgspec.Struct, frozen=True, kw_only=True):
    """An audit device table entry.

    uuid: generated when the device is enabled. created: RFC 3339, UTC; empty for a device that node.yaml declares.
    """

    type: str
    uuid: str
    created: str
    options: dict[str, str] = {}
    description: str = ""

    @property
    def settings(self) -> dict[str, str]:
        """The type-specific options."""
        return {name: value for name, value in self.options.items() if name not in FIXED_OPTIONS}


def new_device(
    types: Mapping[str, AuditDeviceType],
    *,
    type_name: str,
    options: Mapping[str, str],
    description: str,
    uuid: str,
    created: str,
) -> Device:
    """Validate a device's type and options without opening anything. Raises InvalidArgument."""
    if type_name not in types:
        available = ", ".join(sorted(types))
        raise InvalidArgument(f"no such type of audit device; the available types are: {available}", field="type")
    options, accepted = dict(options), types[type_name].options
    if "path" in options and "file_path" in accepted:  # Vault's older name for the option
        options.setdefault("file_path", options.pop("path"))
    if not options.keys() <= accepted.keys() | FIXED_OPTIONS.keys():
        raise InvalidArgument(f"the device has no such option; it accepts: {', '.join(accepted)}", field="options")
    for name, value in FIXED_OPTIONS.items():
        if options.get(name, value).lower() != value:
            raise InvalidArgument(f"{name} is always {value or 'empty'} in Holdfast: omit this option", field="options")
    device = Device(type=type_name, uuid=uuid, created=created, options=options, description=description)
    types[type_name].check(device.settings)
    return device


class _Table(msgspec.Struct, frozen=True, kw_only=True):
    format: int
    devices: dict[str, Device]


def encode(devices: Mapping[str, Device]) -> bytes:
    """Encode the devices by path. Paths end in "/"."""
    return msgspec.msgpack.encode(_Table(format=FORMAT, devices=dict(devices)))


def decode(record: bytes | None) -> dict[str, Device]:
    """Decode the table; a missing record means no devices. Raises Corruption."""
    table = decode_record(record, _Table, "the audit device table")
    return {} if table is None else table.devices
