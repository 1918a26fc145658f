"""The forms in which values are compared and copied. Changing a compared form makes two releases seem to differ."""

import re
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from holdfast.common.durations import seconds
from holdfast.core.plugin.helpers.sizes import size
from holdfast.server.config import AuditDeviceSettings

_LOG_FILE_OPTIONS = ("file_path", "path")


def unchanged(value: object) -> object:
    """Return the value itself."""
    return value


def as_set(values: Iterable[str] | None) -> list[str] | None:
    """Return a list whose order has no meaning."""
    return None if values is None else sorted(set(values))


def as_seconds(duration: str | float | None) -> float:
    """Return a duration in seconds, or 0 if it is not set."""
    return float(seconds(duration or 0))


def as_bytes(amount: str | int | None) -> int:
    """Return a size in bytes, or 0 if it is not set."""
    return size(str(amount or 0))


def without_userinfo(url: str) -> str:
    """Return a URL without its user name and password."""
    return re.sub(r"://[^/?#]*@", "://", url)


def origin_of(url: str) -> str:
    """Return the scheme, host and port of a URL. Its other parts may hold a credential."""
    return re.sub(r"(://[^/?#]*).*", r"\1", without_userinfo(url))


def describe_target_needs(target: str) -> str:
    """Return what a node needs to save snapshots."""
    what = "AWS credentials for" if target.startswith("s3://") else "the writable directory"
    return f"provide {what} {without_userinfo(target)}"


def summarize_devices(devices: Sequence[AuditDeviceSettings]) -> dict[str, object]:
    """Return the audit devices by path, without their descriptions, local file names and possible credentials."""
    return {
        _path_of(device): [device.type, dict(_summarize_option(*option) for option in device.options.items())]
        for device in devices
    }


def _summarize_option(name: str, value: object) -> tuple[str, str]:
    text = str(value).lower() if isinstance(value, bool) else str(value)
    if name == "uri":
        return name, origin_of(text)
    return "file_path" if name in _LOG_FILE_OPTIONS else name, "a file" if _is_local_file(name, text) else text


def copy_devices(devices: Sequence[AuditDeviceSettings]) -> list[dict[str, Any]]:
    """Return the audit devices. One whose URI is withheld stays in the list, so the node cannot start unaudited."""
    copies = []
    for device in devices:
        options = device.options | ({"uri": ""} if _has_private_uri(device) else {})
        fields = msgspec.structs.asdict(device) | {"options": options}
        copies.append({name: value for name, value in fields.items() if value})
    return copies


def describe_device_needs(devices: Sequence[AuditDeviceSettings]) -> str:
    """Return what a node needs to open the audit devices."""
    needs = []
    for device in devices:
        if _has_private_uri(device):
            needs.append(f"set the uri of {_path_of(device)}, which was not copied because it may hold a credential")
        for name, value in device.options.items():
            if _is_local_file(name, str(value)):
                needs.append(f"provide {'the directory of' if name in _LOG_FILE_OPTIONS else 'the file'} {value}")
    return "; ".join(needs)


def _path_of(device: AuditDeviceSettings) -> str:
    return (device.path or device.type).removesuffix("/") + "/"


def _has_private_uri(device: AuditDeviceSettings) -> bool:
    uri = str(device.options.get("uri", ""))
    return uri.removesuffix("/") != origin_of(uri)


def _is_local_file(name: str, value: str) -> bool:
    names_file = name in _LOG_FILE_OPTIONS or name.endswith("_file")
    return names_file and value.startswith("/") and not value.startswith("/dev/")
