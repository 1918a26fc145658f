"""Reports a change of the settings that apply only when a cluster is created or joined.

Commands, imports and restores change the same things later, so the cluster's state cannot tell whether the file was
edited. Each node compares the file with that of its previous start instead.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from pathlib import Path

import msgspec
import structlog

from holdfast.server.config import NodeConfig
from holdfast.server.initialization.settings import DeclaredRequest
from holdfast.storage.decoding import MALFORMED

FILE = "initial-settings.json"

REMEDIES = {
    "cluster_name": "the status and the backups keep the first name",
    "vault_mode": "use `holdfast operator vault-mode`",
    "cluster.advertise": "remove this member and add it again, if the others use its old address",
    "cluster.initial_members": "see docs/operations/members.md",
    "initialize.pgp_keys": "use `holdfast operator rekey`",
    "initialize.threshold": "use `holdfast operator rekey`",
    "initialize.requests": "send the requests yourself",
}

_log = structlog.stdlib.get_logger(__name__)


def find_ignored(config: NodeConfig, *, initialized: bool) -> list[str]:
    """Return and log the settings whose change since the last start has no effect. Call once, at startup."""
    file = Path(config.data_dir) / FILE
    try:
        before = msgspec.json.decode(file.read_bytes(), type=dict[str, str])
    except (OSError, *MALFORMED):  # the first start, or a crash during the write
        before = {}
    now = {key: _digest(value) for key, value in _read_values(config).items()}
    if now != before:
        try:
            file.write_bytes(msgspec.json.encode(now))
        except OSError as error:
            _log.warning("initial_settings_not_saved", problem=error.strerror)
    ignored = [key for key in now if now[key] != before.get(key)] if initialized and before else []
    if ignored:
        _log.warning("settings_ignored", message=describe_ignored(ignored))
    return ignored


def describe_ignored(keys: Sequence[str]) -> str:
    """Return a sentence for each setting, without its value."""
    return " ".join(f"{key} has changed, which does not change an existing cluster: {REMEDIES[key]}." for key in keys)


def _read_values(config: NodeConfig) -> dict[str, object]:
    """Return the settings that the file has. Removing one that has served its purpose is not reported."""
    values: dict[str, object] = {
        "cluster_name": config.cluster_name,
        "vault_mode": config.vault_mode,
        "cluster.advertise": config.cluster.advertise,
    }
    if config.cluster.initial_members:
        values["cluster.initial_members"] = sorted(map(msgspec.structs.astuple, config.cluster.initial_members))
    if config.initialize is not None:
        values["initialize.pgp_keys"] = config.initialize.pgp_keys
        values["initialize.threshold"] = config.initialize.threshold
        values["initialize.requests"] = [_without_secrets(request) for request in config.initialize.requests]
    return values


def _without_secrets(request: DeclaredRequest) -> object:
    """Omit all data except policies, because a password could be guessed from its digest."""
    data = request.data if isinstance(request.data, dict) else {}
    fields = {str(name): value if str(name).endswith(("policy", "policies")) else None for name, value in data.items()}
    return request.name, request.path, request.operation, sorted(fields.items())


def _digest(value: object) -> str:
    return hashlib.sha256(repr(value).encode()).hexdigest()
