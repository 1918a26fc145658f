"""Turns the `audit` section of node.yaml into the device types and the declared devices of a process."""

import os
import re
import sysconfig
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypedDict

import msgspec

from holdfast.audit_devices.common.destinations import STDOUT, Destinations
from holdfast.audit_devices.common.discarding import DiscardingDevice
from holdfast.audit_devices.file import FileDevice
from holdfast.audit_devices.http import HttpDevice
from holdfast.audit_devices.socket import SocketDevice
from holdfast.audit_devices.syslog import SyslogDevice
from holdfast.common.path_threads import call_for_path
from holdfast.core.audit import table
from holdfast.core.audit.devices import DeclaredDevice
from holdfast.core.plugin.internal.audit_device import AuditDeviceType, WritesLogFile
from holdfast.proto.errors import HoldfastError, InvalidArgument
from holdfast.server.config import AuditDeviceSettings, AuditSettings, ConfigError, NodeConfig, client_listeners
from holdfast.server.replication import recovery_log

DEVICE_TYPES: tuple[Callable[[Destinations], AuditDeviceType], ...] = (
    FileDevice,
    SyslogDevice,
    SocketDevice,
    HttpDevice,
)
"""The supported audit device types. Register a new type here."""

DRILL_LOG = "drill-audit.log"

_CHECK_TIMEOUT_S = 5.0

_ADDRESS_PATTERN = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9_.*-]+):([1-9][0-9]{0,4}|\*)")
_DEVICE_PATH = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}/?")


class DiscardingAuditSettings(AuditSettings, frozen=True, kw_only=True):
    """The settings of a rehearsal's node, which opens no device. node.yaml cannot select them."""


class OwnPaths(msgspec.Struct, frozen=True):
    """The files and directories of a node. The fields are those of `Destinations`."""

    protected: tuple[str, ...] = ()
    shared: dict[str, tuple[str, ...]] = {}


class DeviceSettings(TypedDict):
    """The arguments of `AuditDevices` that come from node.yaml, which the main process and the workers must share."""

    types: Mapping[str, AuditDeviceType]
    declared: Mapping[str, DeclaredDevice]
    allow_api_creation: bool
    drill_device: DeclaredDevice | None


def device_settings(settings: AuditSettings, node_id: str, own: OwnPaths, data_dir: str = "") -> DeviceSettings:
    """Return the device types and the declared devices. Raises InvalidArgument.

    data_dir: where the audit log of a drill is written.
    """
    allowed = settings.allowed_destinations
    if allowed is not None:
        allowed = tuple(entry.replace("{node_id}", node_id) for entry in allowed)
    for shared in (own.shared, {}):
        Destinations(own.protected, shared=shared).locate_protected()
    types = _device_types(own, allowed)
    declared = {_path(entry): _declare(entry, own) for entry in settings.devices}
    if isinstance(settings, DiscardingAuditSettings):
        types = {name: DiscardingDevice(kind) for name, kind in types.items()}
        declared = {path: entry._replace(kind=DiscardingDevice(entry.kind)) for path, entry in declared.items()}
    return DeviceSettings(
        types=types,
        declared=declared,
        allow_api_creation=settings.allow_api_creation,
        drill_device=_drill_device(Path(data_dir)) if data_dir else None,
    )


def _drill_device(data_dir: Path) -> DeclaredDevice:
    """Return the only device of a drill. It also replaces file devices, whose directory may not exist on the drill's
    machines, or may be read by production's log collector."""
    device = table.Device(
        type=FileDevice.type,
        uuid=str(uuid.uuid5(uuid.NAMESPACE_URL, "holdfast:drill")),
        created="",
        options={"file_path": str(data_dir.absolute() / DRILL_LOG), "rotate_bytes": "100MiB"},
    )
    return DeclaredDevice(device, FileDevice())


def own_paths(config: NodeConfig, config_file: Path | None) -> OwnPaths:
    """Return the files and directories of a node: its data, its configuration, all that it names, and the program."""
    paths = list(_named_files(msgspec.structs.replace(config, audit=AuditSettings())))
    paths += [listener.socket_path for listener in client_listeners(config).values() if listener.socket_path]
    if config.plugin_directory:
        paths.append(config.plugin_directory)
    paths += [sysconfig.get_path(name) for name in ("stdlib", "platstdlib", "purelib", "platlib", "scripts")]
    paths += map(str, program_paths(config_file))
    exclusive = dict.fromkeys(os.path.abspath(path) for path in paths)
    shared: dict[str, tuple[str, ...]] = {}
    for directory, reserved in _shared_directories(config, config_file):
        if (path := os.path.abspath(directory)) not in exclusive:
            shared[path] = (*shared.get(path, ()), *reserved)
    return OwnPaths((*shared, *exclusive), shared)


def _shared_directories(config: NodeConfig, config_file: Path | None) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield the directories that may also hold audit logs, each with the names that the node reads or writes there."""
    yield config.data_dir, (f"{recovery_log.FILE}*", f"{Path(DRILL_LOG).stem}*")
    if config_file is not None:
        yield str(config_file), ("*.hcl", "*.json")
    if config.snapshots is not None and config.snapshots.bucket is None:
        yield config.snapshots.target, ("*.hfsnap*", "*.partial")


def program_paths(config_file: Path | None) -> list[Path]:
    """Return the paths of Holdfast's code. A node of `make run` is inside the checkout, with its audit log."""
    package = Path(__file__).parents[2]
    demo = package / ".demo"
    if config_file is None or not Path(os.path.realpath(config_file)).is_relative_to(demo):
        return [package]
    return [entry for entry in package.iterdir() if entry != demo]


def check(config: NodeConfig, config_file: Path) -> None:
    """Check the `audit` section without opening a device. Raises ConfigError, with one line for each problem."""
    settings = config.audit
    own = own_paths(config, config_file)
    problems = [
        f'audit.allowed_destinations[{index}]: must be an absolute path, host:port or "{STDOUT}"'
        for index, entry in enumerate(settings.allowed_destinations or ())
        if entry != STDOUT and not entry.startswith("/") and not _ADDRESS_PATTERN.fullmatch(entry)
    ]
    if len(settings.devices) > table.DEVICES_MAX:
        problems.append(f"audit.devices: at most {table.DEVICES_MAX} devices can be declared")
    paths = [_path(entry) for entry in settings.devices]
    for index, entry in enumerate(settings.devices):
        try:
            if not _DEVICE_PATH.fullmatch(paths[index]) or paths[index] in paths[:index]:
                raise InvalidArgument("path must be unique, and consist of letters, digits, '_', '.' and '-'")
            device, kind = _declare(entry, own)
            if isinstance(kind, WritesLogFile) and (file := kind.log_file(device.settings, node_id=config.node_id)):
                _check_log_file(file, own)
        except HoldfastError as error:
            problems.append(f"audit.devices[{index}]: {error.message}")
    if problems:
        raise ConfigError("\n".join(f"{config_file}: {problem}" for problem in problems))


def _check_log_file(file: Path, own: OwnPaths) -> None:
    """Reject one of the node's own files. A path that hangs must not stop the start: its device checks it again."""
    check_path = partial(Destinations(own.protected, shared=own.shared).check_path, file, "file_path")
    with suppress(TimeoutError):
        call_for_path(("declared audit file", file), check_path, _CHECK_TIMEOUT_S)


def _device_types(own: OwnPaths, allowed: tuple[str, ...] | None) -> dict[str, AuditDeviceType]:
    """Return the device types. Only a log file may be in a shared directory: the other types read or connect."""
    kinds = (
        make(Destinations(own.protected, allowed, own.shared if make is FileDevice else {})) for make in DEVICE_TYPES
    )
    return {kind.type: kind for kind in kinds}


def _path(entry: AuditDeviceSettings) -> str:
    return (entry.path or entry.type).removesuffix("/") + "/"


def _declare(entry: AuditDeviceSettings, own: OwnPaths) -> DeclaredDevice:
    """Return a declared device. The operator chose its destination, so only the node's own files are excluded."""
    types = _device_types(own, ("/", "*:*", STDOUT))
    given = {
        name: str(value).lower() if isinstance(value, bool) else str(value) for name, value in entry.options.items()
    }
    device = table.new_device(
        types,
        type_name=entry.type,
        options=given,
        description=entry.description,
        uuid=str(uuid.uuid5(uuid.NAMESPACE_URL, f"holdfast:audit/{_path(entry)}")),  # equal on all nodes, for search
        created="",
    )
    return DeclaredDevice(device, types[entry.type])


def _named_files(value: Any, field: str = "") -> Iterator[str]:
    """Yield the value of every setting that names a file, which by convention is `module` or ends in `_file`."""
    if isinstance(value, msgspec.Struct):
        for name in value.__struct_fields__:
            yield from _named_files(getattr(value, name), name)
    elif isinstance(value, dict | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _named_files(item, field)
    elif isinstance(value, str) and value and (field.endswith("_file") or field == "module"):
        yield value
