"""Finds what an upgrade changes for one node, from its configuration and its host's files. Opens no device."""

from collections.abc import Mapping
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Protocol, cast

from holdfast.cluster.seal.providers.declarations import read_declarations
from holdfast.common.durations import parse_seconds
from holdfast.common.file_kinds import is_directory
from holdfast.core.audit import table
from holdfast.core.plugin.internal.audit_device import AuditDeviceType
from holdfast.proto.errors import HoldfastError
from holdfast.server import config_file, vault_config
from holdfast.server.audit import settings as audit_settings
from holdfast.server.config import GRACE_ELECTION_TIMEOUTS, ConfigError, NodeConfig, SealSettings, client_listeners
from holdfast.server.configuration import preflight
from holdfast.server.requirements.configured import find_missing_libraries

_DEFAULT_TTL_S = 768 * 3600


class _ChecksDestination(Protocol):
    def check_destination(self, options: Mapping[str, str], *, node_id: str) -> None: ...


def review_node(file: Path, devices: Mapping[str, Any]) -> dict[str, Any]:
    """Return the facts that `client/upgrade/checks.py` reports. devices: the response of `sys/audit`."""
    try:
        config = config_file.load(file)
        preflight.check(config, file=file, now=datetime.now(UTC))
    except ConfigError as error:
        return {"errors": str(error).splitlines()}
    names = ("default_ttl", "transit_seals", "public_metrics", "quorum_loss")
    settings: dict[str, list[str]] = {name: [] for name in names}
    if is_directory(file) or vault_config.is_vault_config(file, file.read_text(encoding="utf-8")):
        settings = _translated_settings(config)
    seals = read_declarations(config.seal.provider_keys, config.seal.providers)
    return {
        "errors": [],
        "node_id": config.node_id,
        "cluster_address": config.cluster.advertise,
        "audit": _audit_problems(config, file, devices),
        "missing_libraries": [f"{setting}: {unmet.problem}" for setting, unmet in find_missing_libraries(config)],
        "proxy_variables": ["vault_mode"] if config.vault_mode and config.outbound_proxy is None else [],
        "declared_seals": {name: asdict(declaration) for name, declaration in seals.items()},
        **settings,
    }


def _translated_settings(config: NodeConfig) -> dict[str, list[str]]:
    """Return the settings of vault.hcl that earlier releases may have translated differently."""
    is_capped = parse_seconds(str(config.default_lease_ttl)) == _DEFAULT_TTL_S
    is_long = (parse_seconds(str(config.max_lease_ttl)) or 0) > _DEFAULT_TTL_S
    keys = config.seal.provider_keys
    listeners = client_listeners(config).values()
    return {
        "quorum_loss": _list_quorum_loss_changes(config),
        "default_ttl": ["max_lease_ttl"] if is_capped and is_long else [],
        "transit_seals": [f"seal {name}" for name in keys if keys[name].get("address", "").endswith((":80", ":443"))],
        "public_metrics": [f"listener {one.bind}" for one in listeners if one.unauthenticated_metrics_access],
    }


def _list_quorum_loss_changes(config: NodeConfig) -> list[str]:
    """Return the settings whose effect differs from that in release 0.7.0, which did not read them from vault.hcl."""
    seal = config.seal
    failover_s = GRACE_ELECTION_TIMEOUTS * float(parse_seconds(str(config.raft.election_timeout)) or 0)
    earlier = SealSettings(
        on_quorum_return="auto" if seal.providers else "manual",
        quorum_loss_grace=max(SealSettings().grace_s, failover_s),
    )
    changes = {
        "seal_on_quorum_loss = false": not seal.seal_on_quorum_loss,
        f"quorum_loss_grace = {seal.grace_s:g}s": seal.grace_s != earlier.grace_s,
        f"on_quorum_return = {seal.on_quorum_return}": seal.on_quorum_return != earlier.on_quorum_return,
        "share_with_peers = true": bool(seal.share_with_peers),
    }
    return [setting for setting, is_changed in changes.items() if is_changed]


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
