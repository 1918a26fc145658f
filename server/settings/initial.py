"""Reports a change of the settings that apply only when a cluster is created or joined.

Commands, imports and restores change the same things later, so the cluster's state cannot tell whether the file was
edited. Each node compares the file with that of its previous start instead.
"""

import hashlib
from collections.abc import Sequence
from pathlib import Path

import msgspec
import structlog

from holdfast.common.files import replace_file
from holdfast.server.config import NodeConfig
from holdfast.server.initialization.settings import DeclaredRequest
from holdfast.storage.decoding import MALFORMED

FILE = "initial-settings.json"

_REKEY = "the unseal keys stay as they are: use `holdfast operator rekey`"

REMEDIES = {
    "api.advertise": "the default OIDC issuer may keep the earlier URL: if you use it, set identity/oidc/config",
    "cluster_name": "the status and the backups keep the cluster's first name",
    "vault_mode": "that does not switch an existing cluster: see `holdfast operator vault-mode`",
    "strict_rules": "that does not switch an existing cluster: set it in sys/config/vault-mode",
    "cluster.advertise": (
        "the other members keep the earlier address: change it back, or see"
        " docs/operations/members.md#change-an-address"
    ),
    "cluster.initial_members": "the members stay as they are: see docs/operations/members.md",
    "initialize.pgp_keys": _REKEY,
    "initialize.threshold": _REKEY,
    "initialize.requests": "they run only until the initialization has finished: send later ones yourself",
}

_log = structlog.stdlib.get_logger(__name__)


def record_and_find_ignored(config: NodeConfig, *, initialized: bool, members: Sequence[str]) -> list[str]:
    """Return and log the settings whose change since the last start has no effect. Call once, at startup.

    It records the current values in the data directory, for the next start.

    members: the IDs of the cluster's current members.
    """
    file = Path(config.data_dir) / FILE
    try:
        before = msgspec.json.decode(file.read_bytes(), type=dict[str, str])
    except (OSError, *MALFORMED):  # the first start, or a damaged file
        before = {}
    now = {key: _digest(value) for key, value in _read_values(config).items()}
    if now != before:
        try:
            replace_file(file, msgspec.json.encode(now))
        except OSError as error:
            _log.warning("initial_settings_not_saved", problem=error.strerror)
    changed = [key for key in now if now[key] != before.get(key)] if initialized and before else []
    ignored = [key for key in changed if key not in _list_applied(config, members)]
    if ignored:
        _log.warning("settings_ignored", message=describe_ignored(ignored))
    return ignored


def describe_ignored(keys: Sequence[str]) -> str:
    """Return a sentence for each setting, without its value."""
    return " ".join(f"{key} has changed, but {REMEDIES[key]}." for key in keys)


def _list_applied(config: NodeConfig, members: Sequence[str]) -> list[str]:
    """Return the settings that do take effect, because a sole member changes its addresses."""
    if list(members) != [config.node_id]:
        return []
    if [member.node_id for member in config.cluster.initial_members] != [config.node_id]:
        return ["cluster.advertise"]
    return ["cluster.advertise", "cluster.initial_members"]


def _read_values(config: NodeConfig) -> dict[str, object]:
    """Return the settings that the file has. Removing one that has served its purpose is not reported."""
    values: dict[str, object] = {
        "api.advertise": config.api.url,
        "cluster_name": config.cluster_name,
        "cluster.advertise": config.cluster.advertise,
    }
    if config.vault_mode is not None:
        values["vault_mode"] = config.vault_mode
    if config.strict_rules is not None:
        values["strict_rules"] = config.strict_rules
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
