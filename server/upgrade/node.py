"""Finds what an upgrade changes for one node, from its configuration and its host's files. Opens no device."""

from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Protocol, cast

from holdfast.core.audit import table
from holdfast.core.plugin.internal.audit_device import AuditDeviceType
from holdfast.proto.errors import HoldfastError
from holdfast.server import config_file
from holdfast.server.audit import settings as audit_settings
from holdfast.server.config import ConfigError, NodeConfig
from holdfast.server.configuration import preflight
from holdfast.server.requirements.configured import find_missing_libraries


class _ChecksDestination(Protocol):
    def check_destination(self, options: Mapping[str, str], *, node_id: str) -> None: ...


def review_node(file: Path, devices: Mapping[str, Any]) -> dict[str, Any]:
    """Return the facts that the checks in `client/upgrade` report. devices: the response of `sys/audit`."""
    try:
        config = config_file.load(file)
        preflight.check(config, file=file, now=datetime.now(UTC))
    except ConfigError as error:
        return {"errors": str(error).splitlines()}
    return {
        "errors": [],
        "node_id": config.node_id,
        "cluster_address": config.cluster.advertise,
        "cloud_identity_namespaces": config.cloud_identity_namespaces,
        "audit": _audit_problems(config, file, devices),
        "missing_libraries": [f"{setting}: {unmet.problem}" for setting, unmet in find_missing_libraries(config)],
    }


def _audit_problems(config: NodeConfig, file: Path, devices: Mapping[str, Any]) -> dict[str, str]:
    """Return, for each device that the node would have, why it would be rejected, or an empty string."""
    own = audit_settings.own_paths(config, file.resolve())
    settings = audit_settings.device_settings(config.audit, config.node_id, own)
    enabled = {
        path: (_stored_device(one, settings["types"][one["type"]]), settings["types"][one["type"]])
        for path, one in devices.items()
        if not one.get("declared")  # by the node that responded
    }
    problems = {}
    for path, (device, kind) in {**enabled, **settings["declared"]}.items():
        try:
            cast("_ChecksDestination", kind).check_destination(device.settings, node_id=config.node_id)
        except HoldfastError as error:
            problems[path] = error.message
        except OSError as error:
            problems[path] = f"its file cannot be read ({error.strerror}): run the check as the node's user"
        else:
            problems[path] = ""
    return problems


def _stored_device(entry: Mapping[str, Any], kind: AuditDeviceType) -> table.Device:
    """Return the device of an entry in `sys/audit`, which shows the options as they were written."""
    written = {"file_path": entry["options"]["path"]} if "path" in entry["options"] else {}
    written |= entry["options"]
    options = {name: value for name, value in written.items() if name in kind.options}
    return table.Device(type=entry["type"], uuid="", created="", options=options)
