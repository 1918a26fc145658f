"""Translates a Vault configuration file (HCL or JSON) into the equivalent node.yaml document.

Unsupported settings are rejected instead of being silently ignored. All of them are reported together, each with its
replacement.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from holdfast.common.hcl import Body, HclError, Lines, Value, parse
from holdfast.proto.errors import InvalidArgument
from holdfast.server.config import ELECTION_TIMEOUT_S_MAX, GRACE_ELECTION_TIMEOUTS, SealSettings

_LOG_LEVELS = {"trace": "debug", "notice": "info", "warn": "warning", "err": "error"}
_LOG_FORMATS = {"standard": "console", "json": "json"}
_DEFAULT_TTL = "768h"

_INSTEAD: Mapping[str, str] = {
    "default_lease_ttl": "leases last for max_lease_ttl unless their mount sets a default: tune the mounts",
    "ha_storage": 'Holdfast stores its own data: only storage "raft" is supported',
    "listener.telemetry": "sys/metrics requires a token: give Prometheus one",
    "listener.tls_disable": "Holdfast requires TLS: `holdfastd certs` creates certificates",
    "listener.tls_disable_client_certs": "node.yaml can give client certificates another port: api.certificate_bind",
    "pid_file": "leave it out: the service manager tracks the process",
    "plugin_directory": "plug-ins are Python: install them on the node, and name them in node.yaml",
    "retry_join.auto_join": "identify every node by leader_api_addr",
    "retry_join.leader_ca_cert": "write it to a file, and set leader_ca_cert_file",
    "seal.access_key": "leave it out: the default AWS credential chain is used",
    "seal.client_secret": "write it to a file, and set secret_file",
    "seal.hmac_key_label": "leave it out: the key encrypts and authenticates",
    "seal.priority": "leave it out: seals are tried in the order of the file",
    "seal.pin": "write it to a file, and set pin_file",
    "seal.secret_key": "leave it out: the default AWS credential chain is used",
    "seal.slot": "identify the token by token_label",
    "seal.token": "write it to a file, and set token_file",
    "service_registration": "query each node's sys/health instead",
    "storage.snapshot_threshold": "leave it out",
    "telemetry": "metrics are scraped at sys/metrics: leave out all but prometheus_retention_time and disable_hostname",
    "ui": "Holdfast has no web interface: leave it out",
}
"""Advice for each unsupported setting, by block and name."""

_TOP = (
    *("api_addr", "cluster_addr", "cluster_name", "max_lease_ttl", "default_lease_ttl"),
    *("log_level", "log_format", "disable_mlock"),
)

_SEALS: Mapping[str, Mapping[str, str]] = {
    "awskms": {"kms_key_id": "key_id", "region": "region", "endpoint": "endpoint"},
    "azurekeyvault": {"vault_name": "vault", "key_name": "key"},
    "gcpckms": {name: name for name in ("project", "region", "key_ring", "crypto_key")},
    "transit": {"address": "address", "key_name": "key", "mount_path": "mount", "namespace": "namespace"},
    "pkcs11": {"token_label": "token", "key_label": "key"},
}
"""For each seal type, the Vault settings that identify the key, mapped to Holdfast's names."""

_CREDENTIALS: Mapping[str, Mapping[str, str]] = {
    "awskms": {},
    "azurekeyvault": {name: name for name in ("tenant_id", "client_id", "secret_file")},
    "gcpckms": {"credentials": "credentials_file"},
    "transit": {"token_file": "token_file", "tls_ca_cert": "ca_file"},
    "pkcs11": {"lib": "module", "pin_file": "pin_file"},
}


class Unusable(Exception):
    """The file cannot be translated. The message has one line per problem."""


class _Block(NamedTuple):
    name: str
    label: str
    body: Body
    at: int


class _Reader:
    """Reads settings from blocks and collects the problems found."""

    def __init__(self, text: str) -> None:
        self._lines = Lines(text)
        self._problems: list[tuple[int, str]] = []

    def refuse(self, at: int, what: str) -> None:
        self._problems.append((self._lines.line_and_column(at)[0], what))

    def settings(self, block: _Block, *taken: str) -> dict[str, Any]:
        """Return the block's settings that are listed in `taken`. Reject any other, unless it is empty or false."""
        settings: dict[str, Any] = {}
        for item in block.body.items:
            where = f"{block.name}.{item.key}".lstrip(".")
            value = _plain(item.value)
            if item.key in settings:
                self.refuse(item.at, f"{where}: given twice")
            elif item.key in taken:
                settings[item.key] = value
            elif value not in (None, False, "", "false", 0) or isinstance(item.value.value, Body):
                advice = _INSTEAD.get(where) or _INSTEAD.get(block.name) or "Holdfast has no such setting: leave it out"
                self.refuse(item.at, f"{where}: {advice}")
        return settings

    def end(self) -> None:
        """Raise Unusable if any problem was found."""
        if self._problems:
            raise Unusable("\n".join(f"line {line}: {what}" for line, what in sorted(self._problems)))


def is_vaults(text: str) -> bool:
    """Return whether a JSON file is a Vault configuration. A node.yaml may also be JSON."""
    try:
        parsed = json.loads(text)
    except ValueError:
        return False
    return isinstance(parsed, dict) and not parsed.keys().isdisjoint(("listener", "storage"))


def document(text: str) -> dict[str, Any]:
    """Return the equivalent node.yaml document. Raises Unusable."""
    try:
        body = parse(text)
    except HclError as misplaced:
        line, column = Lines(text).line_and_column(misplaced.at)
        raise Unusable(f"line {line}, column {column}: {misplaced.what}") from None
    except InvalidArgument:
        raise Unusable("this is too long for a node's configuration") from None
    reader = _Reader(text)
    blocks = {name: list(_blocks(body, name)) for name in ("listener", "storage", "seal", "telemetry")}
    listener = _only(reader, blocks["listener"], "listener", "tcp")
    storage = _only(reader, blocks["storage"], "storage", "raft")
    reader.end()
    top = _Block("", "", Body(tuple(item for item in body.items if item.key not in blocks)), 0)
    settings = reader.settings(top, *_TOP)
    for telemetry in blocks["telemetry"]:
        reader.settings(telemetry, "prometheus_retention_time", "disable_hostname")
    config = _node(reader, settings, listener, storage)
    config["seal"] = {**(_seal(reader, blocks["seal"]) or {}), **_grace(config["raft"])}
    reader.end()
    return {name: value for name, value in config.items() if value not in (None, "", {})}


def _node(reader: _Reader, found: dict[str, Any], listener: _Block, storage: _Block) -> dict[str, Any]:
    joins = list(_blocks(storage.body, "retry_join"))
    body = Body(tuple(item for item in storage.body.items if item.key != "retry_join"))
    raft = reader.settings(storage._replace(body=body), "path", "node_id", "trailing_logs", "performance_multiplier")
    tcp = reader.settings(listener, "address", "cluster_address", "tls_min_version", *_TLS)
    for block, settings, needed in (
        (listener, tcp, ("tls_cert_file", "tls_key_file")),
        (storage, raft, ("node_id", "path")),
    ):
        for name in needed:
            if not settings.get(name):
                reader.refuse(block.at, f"{block.name}.{name}: missing")
    if tcp.get("tls_min_version", "tls12") != "tls12":
        reader.refuse(listener.at, "listener.tls_min_version: clients may use TLS 1.2 and 1.3: leave it out")
    ttl = found.get("max_lease_ttl", _DEFAULT_TTL)
    if found.get("default_lease_ttl", ttl) != ttl:
        reader.refuse(0, f"default_lease_ttl: {_INSTEAD['default_lease_ttl']}")
    bind = str(tcp.get("address", "127.0.0.1:8200"))
    api = _advertised_address(reader, found, "api_addr", bind)
    cluster = _advertised_address(reader, found, "cluster_addr", _next_port(api))
    if joins and cluster != _next_port(api):
        reader.refuse(
            storage.at,
            "cluster_addr: with retry_join it must be api_addr with the next port, because other nodes derive it"
            " that way",
        )
    others = [(join, reader.settings(join, *_JOIN)) for join in joins]
    tls = {ours: tcp.get(theirs, "") for theirs, ours in _TLS.items()}
    tls["ca_file"] = tls["ca_file"] or next((other[_CA] for _, other in others if other.get(_CA)), "")
    if not tls["ca_file"]:
        reader.refuse(listener.at, "listener.tls_client_ca_file: missing; nodes authenticate each other with this CA")
    lock = found.get("disable_mlock")
    level, form = str(found.get("log_level", "info")).lower(), str(found.get("log_format", "json"))
    return {
        "node_id": raft.get("node_id", ""),
        "data_dir": raft.get("path", ""),
        "cluster_name": found.get("cluster_name"),
        "api": {"bind": bind, "advertise": api, "tls": tls},
        "cluster": {
            "bind": str(tcp.get("cluster_address", _next_port(bind))),
            "advertise": cluster,
            "tls": tls,
            "initial_members": _members(
                reader, {str(raft.get("node_id", "")): (cluster, api)}, others, tls["cert_file"]
            ),
        },
        "max_lease_ttl": ttl,
        "memory_lock": None if lock is None else "off" if lock in (True, 1, "true", "1") else "on",
        "raft": _raft(reader, storage, raft),
        "log": {"level": _LOG_LEVELS.get(level, level), "format": _LOG_FORMATS.get(form, form)},
    }


def _raft(reader: _Reader, storage: _Block, settings: dict[str, Any]) -> dict[str, Any]:
    """Return the section `raft`. Vault's election timeout is one second times the multiplier; 0 means the default."""
    section: dict[str, Any] = {}
    if tail := str(settings.get("trailing_logs", "")):
        section["log_tail"] = int(tail) if tail.isdigit() else tail
    multiplier = str(settings.get("performance_multiplier", 0))
    if multiplier not in _MULTIPLIERS:
        reader.refuse(storage.at, f"storage.performance_multiplier: write an integer from 0 to {_MULTIPLIERS[-1]}")
    elif int(multiplier):
        section["election_timeout"] = int(multiplier)
    return section


def _grace(raft: dict[str, Any]) -> dict[str, int]:
    """Return a longer `quorum_loss_grace` if the election timeout needs one: Vault's file has no such setting."""
    grace_s = GRACE_ELECTION_TIMEOUTS * raft.get("election_timeout", 0)
    return {"quorum_loss_grace": grace_s} if grace_s > SealSettings().grace_s else {}


_MULTIPLIERS = [str(number) for number in range(int(ELECTION_TIMEOUT_S_MAX) + 1)]
_TLS = {"tls_cert_file": "cert_file", "tls_key_file": "key_file", "tls_client_ca_file": "ca_file"}
_CA = "leader_ca_cert_file"
_JOIN = ("leader_api_addr", "leader_tls_servername", _CA, "leader_client_cert_file", "leader_client_key_file")


def _members(
    reader: _Reader, members: dict[str, tuple[str, str]], others: list[tuple[_Block, dict[str, Any]]], cert_file: str
) -> list[dict[str, str]]:
    """Return the founding members: this node and its `retry_join` targets. members: this node's addresses, by id."""
    [(_, own)] = members.values()
    for join, other in others:
        address = urlsplit(str(other.get("leader_api_addr", ""))).netloc
        if address == own:
            continue
        name = str(other.get("leader_tls_servername") or address.partition(".")[0].partition(":")[0])
        if not address or name.isdigit():
            reader.refuse(
                join.at, "retry_join: set leader_api_addr, and set leader_tls_servername to that node's node_id"
            )
        if other.get("leader_client_cert_file", cert_file) != cert_file:
            reader.refuse(join.at, "retry_join.leader_client_cert_file: tls_cert_file is used instead: leave it out")
        members[name] = (_next_port(address), address)
    return [
        {"node_id": node_id, "cluster_address": members[node_id][0], "api_address": members[node_id][1]}
        for node_id in sorted(members)
    ]


def _seal(reader: _Reader, seals: list[_Block]) -> dict[str, Any] | None:
    """Return the `seal` section: the provider credentials, and the keys that wrap the root key."""
    providers: dict[str, Any] = {}
    keys: dict[str, Any] = {}
    for seal in seals:
        kind = seal.label
        if kind == "shamir":
            continue
        if kind not in _SEALS:
            reader.refuse(seal.at, f"seal.{kind}: the supported seals are {', '.join(_SEALS)} and key shares")
            continue
        settings = reader.settings(seal, *_SEALS[kind], *_CREDENTIALS[kind], "name")
        name = str(settings.get("name", kind))
        credentials = {ours: settings[theirs] for theirs, ours in _CREDENTIALS[kind].items() if theirs in settings}
        providers[name] = {"type": kind, **credentials}
        keys[name] = {
            ours: str(settings[theirs]).rstrip("/") for theirs, ours in _SEALS[kind].items() if theirs in settings
        }
    return {"on_quorum_return": "auto", "providers": providers, "provider_keys": keys} if providers else None


def _only(reader: _Reader, blocks: list[_Block], name: str, label: str) -> _Block:
    """Return the only block of this name. Record a problem if there is not exactly one, or its label is wrong."""
    for block in blocks:
        if block.label != label:
            reader.refuse(block.at, f'{name}.{block.label}: write {name} "{label}"')
    if len(blocks) != 1:
        reader.refuse(blocks[1].at if blocks else 0, f'{name}: exactly one is required, {name} "{label}"')
    return blocks[0] if blocks else _Block(name, label, Body(()), 0)


def _advertised_address(reader: _Reader, found: dict[str, Any], name: str, otherwise: str) -> str:
    """Return an advertised address as host:port."""
    configured = str(found.get(name, ""))
    parts = urlsplit(configured)
    if configured and parts.scheme != "https":
        reader.refuse(0, f"{name}: write https://HOST:PORT")
    if not configured and otherwise.startswith(("0.0.0.0", "[::]", ":")):  # noqa: S104  (what is refused)
        reader.refuse(0, f"{name}: missing; write the address that others reach this node at, https://HOST:PORT")
    return parts.netloc or otherwise


def _next_port(address: str) -> str:
    host, _, port = address.rpartition(":")
    return f"{host}:{int(port) + 1}" if port.isdigit() else address


def _blocks(body: Body, name: str) -> Iterator[_Block]:
    """Yield the blocks with this name, in HCL form (labelled) or JSON form (nested by label, optionally in a list)."""
    for item in body.items:
        if item.key != name:
            continue
        if item.labels:
            assert isinstance(item.value.value, Body)
            yield _Block(name, item.labels[0], item.value.value, item.at)
            continue
        for value in item.value.value if isinstance(item.value.value, list) else [item.value]:
            if not isinstance(value.value, Body):
                continue
            inner = [child for child in value.value.items if isinstance(child.value.value, Body | list)]
            if name in ("retry_join", "telemetry") or not inner:
                yield _Block(name, "", value.value, item.at)
                continue
            for child in value.value.items:
                for labelled in child.value.value if isinstance(child.value.value, list) else [child.value]:
                    if isinstance(labelled.value, Body):
                        yield _Block(name, child.key, labelled.value, child.at)


def _plain(value: Value) -> Any:
    if isinstance(value.value, Body):
        return {item.key: _plain(item.value) for item in value.value.items}
    return [_plain(element) for element in value.value] if isinstance(value.value, list) else value.value
