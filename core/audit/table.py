"""The table of enabled audit devices: one record, `local/audit/devices`. Performance secondaries have their own."""

from collections.abc import Mapping

import msgspec

from holdfast.common.durations import NEEDS_UNIT, lacks_unit
from holdfast.common.spelling import find_intended, mentions_tls
from holdfast.core.audit.device_options import LineOptions
from holdfast.core.audit.hashing import AUDIT_PREFIX
from holdfast.core.plugin.fields import Boolean
from holdfast.core.plugin.internal.audit_device import AuditDeviceType, is_discard
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.decoding import FORMAT, decode_record

TABLE_NAME = "devices"

TABLE_PATH = f"{AUDIT_PREFIX}/{TABLE_NAME}"

DEVICES_MAX = 16
"""The maximum number of enabled devices."""


FIXED_OPTIONS: Mapping[str, str] = {"format": "json", "hmac_accessor": "true", "log_raw": "false", "prefix": ""}
"""The options of Vault's audit devices that `Device.options` may have, each with this value only."""

_SWITCHES = ("hmac_accessor", "elide_list_responses", "log_raw", "fallback", "skip_test")
_ONLY_VALUES: Mapping[str, str] = {
    "format": "json",
    "log_raw": "false",
    "prefix": "",
    "filter": "",
    "fallback": "false",
    "exclude": "",
}
"""The options of Vault's audit devices for which Holdfast supports one value."""


class Device(msgspec.Struct, frozen=True, kw_only=True):
    """An audit device table entry.

    uuid: generated when the device is enabled. created: RFC 3339, UTC; empty for a device that node.yaml declares.
    """

    type: str
    uuid: str
    created: str
    options: dict[str, str] = {}
    description: str = ""
    written: dict[str, str] | None = None
    """The options as they were given; None if an earlier release enabled the device."""
    local: bool = False
    """Whether a new performance secondary is not given the device."""

    @property
    def line_options(self) -> LineOptions:
        """The options that change the device's lines."""
        written = self.written or {}
        return LineOptions(
            shows_accessors=_read_switch(written, "hmac_accessor") is False,
            elides_lists=bool(_read_switch(written, "elide_list_responses")),
        )

    @property
    def discards(self) -> bool:
        """Whether the device records nothing."""
        return self.type == "file" and is_discard(self.options.get("file_path", ""))

    @property
    def ignored(self) -> list[str]:
        """The names of the given options that neither Vault nor the device's type knows."""
        return sorted((self.written or {}).keys() - {*self.options, *_SWITCHES, *_ONLY_VALUES, "path"})

    @property
    def settings(self) -> dict[str, str]:
        """The type-specific options."""
        return {name: value for name, value in self.options.items() if name not in FIXED_OPTIONS}

    @property
    def destination(self) -> object:
        """A value that is equal for two devices that name the same file, or else have the same type and settings."""
        return self.type, self.options.get("file_path") or self.settings


def select_recording(devices: Mapping[str, Device]) -> dict[str, Device]:
    """Leave out the devices that discard. They would acknowledge entries that no other device has stored."""
    return {path: device for path, device in devices.items() if not device.discards}


def _read_switch(options: Mapping[str, str], name: str) -> bool | None:
    """Return a boolean option, or None if it is missing or empty. Raises InvalidArgument."""
    value: bool | None = Boolean(name).read(options[name], name) if options.get(name) else None
    return value


def new_device(
    types: Mapping[str, AuditDeviceType],
    *,
    type_name: str,
    options: Mapping[str, str],
    description: str,
    uuid: str,
    created: str,
    local: bool = False,
    vault_api: bool = False,
    is_import: bool = False,
) -> Device:
    """Validate a device's type and options without opening anything. Raises InvalidArgument.

    vault_api: use Vault's syslog tag by default, and ignore an unknown option unless it looks like a mistake.
    is_import: the same, but ignore every unknown option, as the source did.
    """
    if type_name not in types:
        available = ", ".join(sorted(types))
        raise InvalidArgument(f"no such type of audit device; the available types are: {available}", field="type")
    written, options, accepted = dict(options), dict(options), types[type_name].options
    if "path" in options and "file_path" in accepted:  # Vault's older name for the option
        options.setdefault("file_path", options.pop("path"))
    if (vault_api or is_import) and "tag" in accepted:
        options.setdefault("tag", "vault")
    known = {*accepted, *_SWITCHES, *_ONLY_VALUES}
    unknown = options.keys() - known
    if vault_api:
        unknown = {name for name in unknown if options[name] and (mentions_tls(name) or find_intended(name, known))}
    if unknown and not is_import:
        intended = find_intended(min(unknown), known)
        advice = f"did you mean {intended}?" if intended else f"it accepts: {', '.join(accepted)}"
        raise InvalidArgument(f"the device has no such option; {advice}", field="options")
    if not is_import and lacks_unit(options.get("rotate_duration")) and options.get("rotate_max_files", "").strip("0"):
        raise InvalidArgument(f"with rotate_max_files, rotate_duration {NEEDS_UNIT}", field="rotate_duration")
    switches = {name: _read_switch(options, name) for name in _SWITCHES}
    for name, value in _ONLY_VALUES.items():
        if switches[name] if name in switches else (options.get(name) or value).lower() != value:
            raise InvalidArgument(f"{name} is always {value or 'empty'} in Holdfast: omit this option", field="options")
    options = {
        name: value for name, value in options.items() if name in accepted or FIXED_OPTIONS.get(name) == value.lower()
    }
    device = Device(
        type=type_name,
        uuid=uuid,
        created=created,
        options=options,
        description=description,
        written=written,
        local=local,
    )
    types[type_name].check(device.settings)
    return device


class _Table(msgspec.Struct, frozen=True, kw_only=True):
    format: int
    devices: dict[str, Device]


def encode(devices: Mapping[str, Device]) -> bytes:
    """Encode the devices by path. Paths end in "/"."""
    return msgspec.msgpack.encode(_Table(format=FORMAT, devices=dict(devices)))


def decode(record: bytes | None) -> dict[str, Device]:
    """Decode the table; a missing record means no devices. Raises BadRecord."""
    table = decode_record(record, _Table, "the audit device table")
    return {} if table is None else table.devices
