"""Assembles the node.yaml document from the top-level settings and the translated blocks."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from holdfast.common.durations import parse_seconds
from holdfast.core.plugin.helpers.times import LONGEST_TTL_S
from holdfast.server.config import LOG_ALIASES, LONGEST_TTL_S_MAX, format_address
from holdfast.server.vault_config.audit import read_audit
from holdfast.server.vault_config.initialize import read_initialize
from holdfast.server.vault_config.listeners import Network, read_network
from holdfast.server.vault_config.quorum_loss import read_quorum_loss
from holdfast.server.vault_config.reader import Block, Note, Reader, Severity
from holdfast.server.vault_config.seals import read_seals
from holdfast.server.vault_config.storage import read_storage

_BLOCKS = ("listener", "storage", "backend")
_HCL_BLOCK = re.compile(rf'^\W*({"|".join(_BLOCKS)})[ \t]+"?\w+"?\s*\{{', re.MULTILINE)


class Translation(NamedTuple):
    """A node.yaml document, which is empty after a syntax error, and the notes in the order of the files."""

    document: dict[str, Any]
    notes: list[Note]

    @property
    def errors(self) -> list[Note]:
        """The problems that prevent the node from starting."""
        return [note for note in self.notes if note.severity is Severity.ERROR]

    @property
    def warnings(self) -> list[Note]:
        """The settings that do not have the effect that they have in Vault."""
        return [note for note in self.notes if note.severity is Severity.WARNING]


def is_vault_config(path: Path, text: str) -> bool:
    """Return whether a file is Vault's configuration instead of a node.yaml, which may also be JSON."""
    if path.suffix.lower() == ".hcl":
        return True
    try:
        parsed = json.loads(text)
    except ValueError, RecursionError:
        is_lenient_json = path.suffix.lower() == ".json" and '"listener"' in text  # Vault allows trailing commas
        return is_lenient_json or (path.suffix not in (".yaml", ".yml") and _HCL_BLOCK.search(text) is not None)
    return isinstance(parsed, dict) and not parsed.keys().isdisjoint(_BLOCKS)


def translate(
    path: Path,
    files: Mapping[Path, str],
    environment: Mapping[str, str],
    *,
    converting: bool = False,
    data_dir: str = "",
) -> Translation:
    """Translate a file, or the files of a folder, as Vault would read them with these environment variables.

    converting: substitute what Holdfast has for another storage or seal, instead of rejecting it.
    data_dir: replaces the path in the storage block, if set.
    """
    reader = Reader(path, next(iter(files)).resolve().parent, environment, converting=converting)
    top = reader.parse(files)
    document = {} if reader.notes else _read_document(top, data_dir)
    return Translation(document, sorted(dict.fromkeys(reader.notes), key=lambda note: (note.file, note.line)))


def translate_seals(path: Path, files: Mapping[Path, str], environment: Mapping[str, str]) -> Translation:
    """Translate only the `seal` blocks, into the section `seal` of node.yaml."""
    reader = Reader(path, next(iter(files)).resolve().parent, environment, converting=True)
    top = reader.parse(files)
    return Translation({} if reader.notes else read_seals(top), reader.notes)


def _read_document(top: Block, data_dir: str) -> dict[str, Any]:
    network = read_network(top)
    storage = read_storage(top, network, data_dir)
    seal = read_seals(top)
    seal |= read_quorum_loss(top, storage.raft.get("election_timeout", 0), has_seal=bool(seal))
    disable_mlock = top.flag("disable_mlock")
    if disable_mlock is not None:
        top.explain("disable_mlock", "is now memory_lock")
    document = {
        "node_id": storage.node_id,
        "cluster_name": top.text("cluster_name"),
        "data_dir": storage.data_dir,
        "api": _api_section(network, storage.ca_file),
        "cluster": storage.cluster,
        "seal": seal,
        "raft": storage.raft,
        **_read_ttls(top),
        "memory_lock": None if disable_mlock is None else "off" if disable_mlock else "on",
        "log": _read_log(top),
        "audit": read_audit(top),
        "initialize": read_initialize(top),
        "telemetry": _read_telemetry(top),
        "outbound_proxy": _read_proxy(top),
        **_read_plugins(top),
        "insecure_settings": top.text("insecure_settings"),
        "cloud_identity_namespaces": top.strings("cloud_identity_namespaces"),
    }
    top.flag("strict_requests")  # a setting of 0.9.0, which has no effect
    mode, ui = _read_mode(top), _read_ui(top)
    top.finish()
    return {name: value for name, value in document.items() if value} | mode | ({} if ui else {"ui": False})


def _read_mode(top: Block) -> dict[str, bool]:
    """Return the mode of a new cluster. A converted file keeps Vault's policy rules, and its use of HTTPS_PROXY."""
    defaults = {"vault_mode": True, "strict_rules": False} if top.reader.converting else {}
    return defaults | {name: value for name in ("vault_mode", "strict_rules") if (value := top.flag(name)) is not None}


def _read_plugins(top: Block) -> dict[str, Any]:
    """Read the settings of binary plug-ins. Vault has only the two directories, and runs plug-ins as its own user."""
    settings = {
        "plugin_directory": top.file("plugin_directory"),
        "plugin_tmpdir": top.file("plugin_tmpdir", override="VAULT_PLUGIN_TMPDIR"),
        "plugin_user": top.text("plugin_user"),
        "plugin_allowed_env": top.strings("plugin_allowed_env"),
        **{key: top.flag(key) for key in ("plugin_allow_node_user", "plugin_allow_args", "plugin_log_output")},
    }
    if settings["plugin_directory"] and not (settings["plugin_user"] or settings["plugin_allow_node_user"]):
        if top.reader.converting:
            top.explain(
                "plugin_directory",
                "plugins run as the plugin_user holdfast-plugin: create it, or set plugin_allow_node_user instead",
            )
            return settings | {"plugin_user": "holdfast-plugin"}
        top.warn("plugin_directory", "no plug-in runs until you also set plugin_user, or else plugin_allow_node_user")
        return {}
    return settings


def _read_ui(top: Block) -> bool:
    """Return whether the web UI is enabled. As in Vault, it is off by default, and VAULT_UI overrides the file."""
    enabled = top.flag("ui")
    if override := top.reader.variable("VAULT_UI")[1]:
        return override.strip().lower() in ("1", "t", "true")
    return bool(enabled)


def _api_section(network: Network, ca_file: str) -> dict[str, Any]:
    settings = dict(network.main.settings)
    api = {"bind": settings.pop("bind"), "advertise": format_address(network.api)}
    if settings.get("tls_disable") and network.api_uses_tls:
        api["advertise_tls"] = True
    if "tls_cert_file" in settings:
        tls = {"cert_file": settings.pop("tls_cert_file"), "key_file": settings.pop("tls_key_file")}
        api["tls"] = tls | ({"ca_file": ca_file} if ca_file else {})
    network.main.block.explain("", "is now the section api")
    for other in network.others:
        other.block.explain("", "is now an entry of api.listeners")
    return api | settings | ({"listeners": [other.settings for other in network.others]} if network.others else {})


def _read_ttls(top: Block) -> dict[str, str]:
    """Read the system's TTLs. Vault's default is 768h whatever the maximum, but that of node.yaml is the maximum."""
    default = _read_ttl(top, "default_lease_ttl")
    maximum = _read_ttl(top, "max_lease_ttl")
    if not default and (parse_seconds(maximum) or 0) > LONGEST_TTL_S:
        default = f"{LONGEST_TTL_S // 3600}h"
    return {"default_lease_ttl": default, "max_lease_ttl": maximum}


def _read_ttl(top: Block, key: str) -> str:
    """Return a duration, or "" for zero, which selects the default."""
    text = top.text(key)
    seconds = parse_seconds(text)
    if seconds is not None and seconds > LONGEST_TTL_S_MAX:
        text = f"{LONGEST_TTL_S_MAX // 3600}h"
        top.warn(key, f"reduced to the limit of {text}")
    return "" if seconds == 0 else text


def _read_log(top: Block) -> dict[str, str]:
    level = top.text("log_level", override="VAULT_LOG_LEVEL").lower()
    log_format = top.text("log_format", override="VAULT_LOG_FORMAT").lower()
    if level in LOG_ALIASES:
        top.explain("log_level", f"{level} is now {LOG_ALIASES[level]}")
    log = {"level": LOG_ALIASES.get(level, level), "format": LOG_ALIASES.get(log_format, log_format)}
    return {name: value for name, value in log.items() if value}


def _read_proxy(top: Block) -> dict[str, Any]:
    """Read `outbound_proxy`, a block that Vault lacks."""
    section: dict[str, Any] = {}
    for block in top.blocks("outbound_proxy"):
        section = {"url": block.text("url"), "no_proxy": block.strings("no_proxy")}
        block.finish()
    return section


def _read_telemetry(top: Block) -> dict[str, Any]:
    section: dict[str, Any] = {}
    for block in top.blocks("telemetry"):
        if period := block.text("usage_gauge_period"):
            section["usage_interval"] = 0 if period == "none" else period
        for key in ("prometheus_retention_time", "disable_hostname"):
            if block.value(key) is not None:
                block.explain(key, "dropped: metrics are always available, and their names contain no host name")
        block.finish()
    return section
