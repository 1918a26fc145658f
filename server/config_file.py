"""Parses and validates node.yaml.

Unknown fields and duplicate keys are rejected, so that a misspelt setting is never silently ignored. Every error names
the file and the field.
"""

import copy
import os
import re
import sys
from collections.abc import Callable, Hashable, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, get_args

import msgspec
import yaml

from holdfast.cluster.seal.providers import credentials as provider_credentials
from holdfast.cluster.seal.providers.contract import NAME_PATTERN, NAME_RULE
from holdfast.common.empty_settings import EMPTY_SETTING, RESTRICTING_SETTINGS, find_empty_settings
from holdfast.common.file_kinds import is_directory, is_file
from holdfast.common.insecure import FORBIDDEN
from holdfast.common.text_files import decode_text
from holdfast.common.yaml_loader import BoundedLoader, load_yaml
from holdfast.gateways.http import settings as listener_settings
from holdfast.server import vault_config
from holdfast.server.config import (
    CHECK_INTERVAL_S_MAX,
    CHECK_INTERVAL_S_MIN,
    ELECTION_TIMEOUT_S_MAX,
    ELECTION_TIMEOUT_S_MIN,
    GENERATED_SECRET,
    GRACE_ELECTION_TIMEOUTS,
    GRACE_S_MAX,
    GRACE_S_MIN,
    LOG_TAIL_MAX,
    LOG_TAIL_MIN,
    LONGEST_TTL_S_MAX,
    LONGEST_TTL_S_MIN,
    NO_TLS_FILES,
    NODE_ID_PATTERN,
    NODE_ID_RULE,
    SELF_SEALING_NOTICE,
    SHUTDOWN_DELAY_S_MAX,
    ClusterConfig,
    ConfigError,
    ListenerConfig,
    LogFormat,
    LogLevel,
    NodeConfig,
    SealSettings,
    TlsFiles,
    binds,
    cache_bytes,
    client_listeners,
    default_ttl_s,
    disk_reserve_bytes,
    election_timeout_limit_s,
    election_timeout_s,
    longest_ttl_s,
    outbound_proxy,
    parse_address,
    shutdown_delay_s,
)
from holdfast.server.configuration.risks import node_risks
from holdfast.server.initialization import settings as initialize_settings
from holdfast.server.initialization.scalars import keep_text
from holdfast.server.snapshots import snapshot_config
from holdfast.server.vault_config.reader import Note, Severity

CONFIG_BYTES_MAX = 1024 * 1024
"""The maximum size of node.yaml in bytes."""


_CHOICES = {
    "log.level": get_args(LogLevel),
    "log.format": get_args(LogFormat),
    "memory_lock": ("auto", "on", "off"),
    "insecure_settings": ("warn", "forbid"),
    "seal.providers[...].type": tuple(provider_credentials.KINDS),
}


def load(path: Path, *, warn: Callable[[str], None] = lambda _: None) -> NodeConfig:
    """Read and validate a node.yaml, or Vault's configuration in a file or a folder.

    warn: receives a message for each ignored or insecure setting.
    Raises ConfigError, with one line for each problem.
    """
    return _load_files(path, _read_files(path), warn)


def parse(text: str, path: Path, *, warn: Callable[[str], None] = lambda _: None) -> NodeConfig:
    """Like `load`, for a file's contents. `path` appears in errors and is the base for relative paths."""
    return _load_files(path, {path: text}, warn)


def convert(path: Path, *, data_dir: str = "") -> tuple[dict[str, Any], list[str]]:
    """Return the node.yaml document for Vault's configuration, and an explanation of each change.

    data_dir: replaces the path in the storage block, if set. Raises ConfigError.
    """
    files = _read_files(path)
    translation = vault_config.translate(path, files, os.environ, converting=True, data_dir=data_dir)
    config = _validate_translation(translation, path, _folder_of(files))
    changes = [*map(str, translation.notes), *_list_warnings(config, path)]
    if config.seal.needs_key_holders_after_outage:
        changes.append(f"{path}: seal: {SELF_SEALING_NOTICE}")
    return translation.document, changes


class Review(NamedTuple):
    """What `convert` would do with Vault's configuration. document: empty if its settings are invalid."""

    document: dict[str, Any]
    notes: list[Note]


def review(path: Path) -> Review:
    """Like `convert`, but return errors as notes. Raises ConfigError only if the files cannot be read."""
    files = _read_files(path)
    document, notes = vault_config.translate(path, files, os.environ, converting=True)
    if not document:
        return Review({}, notes)
    try:
        config = _validate(copy.deepcopy(document), path, _folder_of(files))
    except ConfigError as error:
        problems = (line.removeprefix(f"{path}: ").partition(": ") for line in str(error).splitlines())
        return Review({}, [*notes, *(Note(path, 0, field, text, Severity.ERROR) for field, _, text in problems)])
    risks = (Note(path, 0, risk.field, str(risk), Severity.WARNING) for risk in node_risks(config))
    return Review(document, [*notes, *risks])


def load_vault_seal(path: Path, seal_type: str) -> tuple[dict[str, str], provider_credentials.Credentials]:
    """Return the key parameters and the credentials of the first seal of a type in Vault's configuration.

    Raises ConfigError.
    """
    translation = vault_config.translate_seals(path, _read_files(path), os.environ)
    if translation.errors:
        raise ConfigError("\n".join(map(str, translation.errors)))
    for name, entry in translation.document.get("providers", {}).items():
        if entry["type"] == seal_type:
            return translation.document["provider_keys"][name], msgspec.convert(entry, provider_credentials.Credentials)
    raise ConfigError(f'{path}: has no enabled seal "{seal_type}" stanza, which the snapshot needs')


def _read_files(path: Path) -> dict[Path, str]:
    """Read a file or, as Vault does, a folder's .hcl and .json files in alphabetical order."""
    try:
        if not is_directory(path):
            return {path: _read_text(path)}
        names = sorted(file for file in path.iterdir() if file.suffix in (".hcl", ".json") and is_file(file))
        files = {file: _read_text(file) for file in names if not file.name.startswith((".", "#"))}
    except OSError as error:
        raise ConfigError(f"{error.filename or path}: cannot be read: {error.strerror or error}") from error
    if not files:
        raise ConfigError(f"{path}: is a folder without .hcl or .json files; name the configuration file")
    return files


def _read_text(path: Path) -> str:
    if path.stat().st_size > CONFIG_BYTES_MAX:
        raise ConfigError(f"{path}: larger than {CONFIG_BYTES_MAX} bytes, so it is not a node configuration")
    return decode_text(path.read_bytes(), path, ConfigError)


def _folder_of(files: Mapping[Path, str]) -> Path:
    return next(iter(files)).resolve().parent


def _load_files(path: Path, files: Mapping[Path, str], warn: Callable[[str], None]) -> NodeConfig:
    if path not in files or vault_config.is_vault_config(path, files[path]):
        translation = vault_config.translate(path, files, os.environ)
        config = _validate_translation(translation, path, _folder_of(files))
        warnings = [str(note) for note in translation.warnings]
    else:
        document = _parse_yaml(files[path], path)
        config = _validate(document, path, _folder_of(files))
        warnings = _check_empty_settings(document, path)
    for warning in (*warnings, *_list_warnings(config, path)):
        warn(warning)
    return config


def _check_empty_settings(document: object, path: Path) -> list[str]:
    """Return a warning for each empty setting. Raises ConfigError for those that restrict something."""
    messages = {field: f"{path}: {field}: {EMPTY_SETTING}" for field in find_empty_settings(document)}
    if errors := [text for field, text in messages.items() if field.rpartition(".")[2] in RESTRICTING_SETTINGS]:
        raise ConfigError("\n".join(errors))
    return list(messages.values())


def _list_warnings(config: NodeConfig, path: Path) -> list[str]:
    warnings = [f"{path}: {risk.field}: {risk}" for risk in node_risks(config)]
    listeners = {"api": config.api} | {f"api.listeners[{at}]": one for at, one in enumerate(config.api.listeners)}
    for section, listener in listeners.items():
        warnings += [f"{path}: {section}.{field}: {text}" for field, text in listener_settings.find_warnings(listener)]
    if config.initialize is not None and not config.seal.is_declared:  # no error: an existing cluster ignores it
        warnings.append(f"{path}: initialize: {initialize_settings.NEEDS_SEAL}")
    return warnings


def _validate_translation(translation: vault_config.Translation, path: Path, folder: Path) -> NodeConfig:
    """Validate a translated document. The error lists the problems of both the translation and the document."""
    errors = [str(note) for note in translation.errors]
    if translation.document:
        try:
            config = _validate(copy.deepcopy(translation.document), path, folder)
            if not errors:
                return config
        except ConfigError as error:
            errors.append(str(error))
    raise ConfigError("\n".join(errors))


def _parse_yaml(text: str, path: Path) -> dict[str, Any]:
    try:
        document = load_yaml(text, _StrictLoader)
    except yaml.YAMLError as error:
        raise ConfigError(f"{path}: not valid YAML: {_yaml_problem(error)}") from error
    if not isinstance(document, dict):
        raise ConfigError(f"{path}: must be a mapping with node_id, data_dir, api and cluster")
    document.pop("strict_requests", None)  # 0.9.0 wrote it into new files
    _fill_from_environment(document)
    if isinstance(lock := document.get("memory_lock"), bool):  # YAML reads on and off as booleans
        document["memory_lock"] = "on" if lock else "off"
    return document


def _validate(document: dict[str, Any], path: Path, folder: Path) -> NodeConfig:
    """Convert and complete a document. An invalid setting is removed from it, so that the next problem is found too."""
    problems: dict[str, str] = {}
    given = None
    while given is None:
        try:
            given = msgspec.convert(document, NodeConfig)
        except msgspec.ValidationError as error:
            field, problem = _validation_problem(str(error))
            problems.setdefault(field, problem)
            if not _remove_setting(document, field):
                raise _config_error(path, problems.items()) from error
    config = _complete(given, folder)
    found = [*problems.items(), *(entry for entry in _problems(given, config) if entry[0] not in problems)]
    if not found and config.insecure_settings == "forbid":
        found = [(risk.field, f"{FORBIDDEN}; {risk}") for risk in node_risks(config)]
    if found:
        raise _config_error(path, found)
    return config


def _remove_setting(document: dict[str, Any], field: str) -> bool:
    """Remove the setting at a path such as `api.listeners[0].bind`. Return whether it was found."""
    *parents, last = re.findall(r"[^.\[\]]+", field)
    section: Any = document
    try:
        for key in parents:
            section = section[int(key) if isinstance(section, list) else key]
        del section[last]  # fails for an entry of a list, whose removal would shift the positions in later messages
    except LookupError, TypeError, ValueError:
        return False
    return True


def _config_error(path: Path, problems: Iterable[tuple[str, str]]) -> ConfigError:
    return ConfigError("\n".join(f"{path}: {field}: {problem}" for field, problem in problems))


def _fill_from_environment(document: dict[str, Any]) -> None:
    """Fill in the omitted settings that differ between nodes, so that one file can serve a whole cluster."""
    for section, key, variable in (
        (document, "node_id", "HOLDFAST_NODE_ID"),
        (document.get("api"), "advertise", "HOLDFAST_API_ADVERTISE"),
        (document.get("cluster"), "advertise", "HOLDFAST_CLUSTER_ADVERTISE"),
    ):
        if isinstance(section, dict) and (value := os.environ.get(variable)):
            section.setdefault(key, value)


_NUMBER_TAGS = ("tag:yaml.org,2002:int", "tag:yaml.org,2002:float")
_OCTAL_OR_BASE_60 = re.compile(r"[-+]?0[0-9_]+|.*:.*")
"""YAML 1.1 reads 010 as 8, and 23:00 as 1380. Here they are text, which a setting that needs a number rejects."""


class _StrictLoader(BoundedLoader):
    """A safe YAML loader that rejects duplicate keys in a mapping. A key may replace one that `<<` merges in."""

    def compose_mapping_node(self, anchor: Any) -> yaml.MappingNode:
        node = super().compose_mapping_node(anchor)
        seen: set[Hashable] = set()
        for key_node, _ in node.value:
            key = "<<" if key_node.tag == "tag:yaml.org,2002:merge" else self.construct_object(key_node, deep=True)
            if isinstance(key, Hashable):
                if key in seen:
                    raise yaml.constructor.ConstructorError(None, None, f"'{key}' is given twice", key_node.start_mark)
                seen.add(key)
        return node

    def construct_document(self, node: yaml.Node) -> Any:
        return super().construct_document(keep_text(node))

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:  # noqa: FBT001
        if node.tag in _NUMBER_TAGS and isinstance(node.value, str) and _OCTAL_OR_BASE_60.fullmatch(node.value):
            return node.value
        return super().construct_object(node, deep=deep)


def _yaml_problem(error: yaml.YAMLError) -> str:
    if isinstance(error, yaml.MarkedYAMLError) and error.problem_mark is not None:
        mark = error.problem_mark
        return f"{error.problem} (line {mark.line + 1}, column {mark.column + 1})"
    return str(error)


_AT = re.compile(r" - at `(key in )?\$([^`]*)`$")


_FIELD = re.compile(r"^Object (?:missing required|contains unknown) field `([^`]*)`")


def _validation_problem(message: str) -> tuple[str, str]:
    """Split a msgspec error into the field's path, such as `api.tls.cert_file`, and the problem."""
    at = _AT.search(message)
    path = at.group(2).lstrip(".") if at else ""
    problem = _AT.sub("", message)
    if named := _FIELD.match(problem):
        path = f"{path}.{named.group(1)}".lstrip(".")
        problem = "missing" if "missing" in problem else "unknown field; check its spelling and indentation"
    elif choices := _CHOICES.get(path):
        problem = f"must be one of {', '.join(choices)}"
    return path or "the document", problem


def _complete(config: NodeConfig, folder: Path) -> NodeConfig:
    """Fill in derived defaults, and resolve paths against `folder`."""
    cluster, api_tls = _complete_cluster(config.cluster, folder, folder / config.data_dir), config.api.tls
    api = msgspec.structs.replace(
        config.api,
        advertise=config.api.advertise or config.api.bind,
        tls=cluster.tls if api_tls is NO_TLS_FILES else _absolute(api_tls, folder, api_tls.cert_file),
        tls_client_ca_file=config.api.tls_client_ca_file and str(folder / config.api.tls_client_ca_file),
        listeners=tuple(_resolve_listener_paths(listener, folder) for listener in config.api.listeners),
    )
    providers = {
        name: provider_credentials.with_paths_from(entry, folder) for name, entry in config.seal.providers.items()
    }
    return msgspec.structs.replace(
        config,
        api=api,
        cluster=cluster,
        seal=msgspec.structs.replace(config.seal, providers=providers),
        snapshots=snapshot_config.resolve_paths(config.snapshots, folder),
        hsm=config.hsm and provider_credentials.with_paths_from(config.hsm, folder),
        data_dir=str(folder / config.data_dir),
        plugin_directory=config.plugin_directory and str(folder / config.plugin_directory),
        plugin_tmpdir=config.plugin_tmpdir and str(folder / config.plugin_tmpdir),
    )


def _complete_cluster(cluster: ClusterConfig, folder: Path, data_dir: Path) -> ClusterConfig:
    """Fill in the defaults of the `cluster` section, which depend on whether it names a certificate."""
    secret_file = cluster.secret_file and str(folder / cluster.secret_file)
    tls, join_ids = _absolute(cluster.tls, folder), cluster.join_ids
    if cluster.tls is NO_TLS_FILES:
        from_environment = os.environ.get("HOLDFAST_CLUSTER_SECRET_FILE")
        secret_file = secret_file or str(Path(from_environment or data_dir / GENERATED_SECRET).absolute())
        pem_file = str(data_dir / "peer.pem")
        tls = TlsFiles(cert_file=pem_file, key_file=pem_file, ca_file=str(data_dir / "peer-ca.crt"))
        join_ids = ("*",) if join_ids is None else join_ids
    return msgspec.structs.replace(
        cluster, advertise=cluster.advertise or cluster.bind, tls=tls, secret_file=secret_file, join_ids=join_ids or ()
    )


def _absolute(tls: TlsFiles, folder: Path, default_ca_file: str = "") -> TlsFiles:
    """Resolve the paths against `folder`. Empty paths stay empty, so that validation can report them."""

    def place(name: str) -> str:
        return str(folder / name) if name else ""

    return TlsFiles(
        cert_file=place(tls.cert_file), key_file=place(tls.key_file), ca_file=place(tls.ca_file or default_ca_file)
    )


def _resolve_listener_paths(listener: ListenerConfig, folder: Path) -> ListenerConfig:
    files = ("tls_cert_file", "tls_key_file", "tls_client_ca_file")
    paths = {field: str(folder / name) for field in files if (name := getattr(listener, field))}
    if listener.socket_path:
        paths["bind"] = f"{listener_settings.UNIX_PREFIX}{folder / listener.socket_path}"
    return msgspec.structs.replace(listener, **paths)


def _listener_problems(config: NodeConfig) -> list[tuple[str, str]]:
    problems = [(f"api.{field}", problem) for field, problem in listener_settings.find_problems(config.api)]
    if config.api.socket_path is not None:
        problems.append(("api.bind", "must be host:port; add a Unix socket to api.listeners"))
    for index, listener in enumerate(config.api.listeners):
        where = f"api.listeners[{index}]"
        problems += [(f"{where}.{field}", problem) for field, problem in listener_settings.find_problems(listener)]
        if bool(listener.tls_cert_file) != bool(listener.tls_key_file):
            problems.append((where, "set both tls_cert_file and tls_key_file, or neither to use those in api.tls"))
    return problems


def _plugin_problems(config: NodeConfig) -> list[tuple[str, str]]:
    problems = []
    if config.plugin_directory and sys.platform != "linux":
        problems.append(("plugin_directory", "binary plug-ins require Linux"))
    if config.plugin_directory and bool(config.plugin_user) == config.plugin_allow_node_user:
        advice = "name a separate user for plug-ins, or else set plugin_allow_node_user to let them read its secrets"
        problems.append(("plugin_user", f"{advice}; set exactly one of the two"))
    for index, name in enumerate(config.plugin_allowed_env):
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
            problems.append((f"plugin_allowed_env[{index}]", "must be the name of a variable"))
        elif name.startswith(("LD_", "PLUGIN_")) or name in ("GCONV_PATH", "GLIBC_TUNABLES"):
            problems.append((f"plugin_allowed_env[{index}]", f"{name} controls how a plug-in is loaded; remove it"))
    return problems


def _problems(given: NodeConfig, config: NodeConfig) -> list[tuple[str, str]]:
    """Return (field, problem) for every validation failure."""
    problems: list[tuple[str, str]] = []
    if not NODE_ID_PATTERN.fullmatch(config.node_id):
        problems.append(("node_id", NODE_ID_RULE))
    if not 1 <= len(config.cluster_name) <= 64 or not config.cluster_name.isprintable():
        problems.append(("cluster_name", "must be 1 to 64 printable characters"))
    if not given.data_dir:
        problems.append(("data_dir", "must not be empty"))
    for section, tls in (("api", config.api.tls), ("cluster", config.cluster.tls)):
        problems += [(f"{section}.tls.{name}", "must not be empty") for name, value in _items(tls) if not value]
    if any(listener.uses_tls and not listener.tls_cert_file for listener in client_listeners(given).values()):
        problems.append(("api.tls", "missing; name the certificate and its key, or set tls_disable"))
    if given.cluster.secret_file and given.cluster.tls is not NO_TLS_FILES:
        problems.append(("cluster.secret_file", "cannot be combined with cluster.tls; remove one of the two"))
    problems += _seal_problems(config.seal)
    problems += _plugin_problems(config)
    if config.initialize is not None:
        problems += initialize_settings.find_problems(config.initialize)
    problems += snapshot_config.problems(config.snapshots)
    if config.hsm is not None:
        problems += [(f"hsm.{field}", text) for field, text in provider_credentials.problems(config.hsm)]
        if not config.hsm.token:
            problems.append(("hsm.token", "must not be empty"))
    try:
        cache_bytes(config)
    except ValueError as error:
        problems.append(("cache_size", str(error)))
    if config.workers and sys.platform != "linux":
        problems.append(("workers", "worker processes require Linux"))
    try:
        disk_reserve_bytes(config)
    except ValueError as error:
        problems.append(("disk_reserve", f"{error}, or auto"))
    try:
        if not config.telemetry.usage_interval_s >= 0:
            problems.append(("telemetry.usage_interval", "must be a positive duration, or 0 for no usage gauges"))
    except ValueError as error:
        problems.append(("telemetry.usage_interval", str(error)))
    try:
        if not LONGEST_TTL_S_MIN <= longest_ttl_s(config) <= LONGEST_TTL_S_MAX:
            problems.append(("max_lease_ttl", "must be from 1m to 87600h"))
    except ValueError as error:
        problems.append(("max_lease_ttl", str(error)))
    try:
        default_s = default_ttl_s(config)
        if all(field != "max_lease_ttl" for field, _ in problems) and not 0 <= default_s <= longest_ttl_s(config):
            problems.append(("default_lease_ttl", "must be from 0 to max_lease_ttl"))
    except ValueError as error:
        problems.append(("default_lease_ttl", str(error)))
    try:
        if not 0 <= shutdown_delay_s(config) <= SHUTDOWN_DELAY_S_MAX:
            problems.append(("shutdown_delay", "must be from 0 to 5m"))
    except ValueError as error:
        problems.append(("shutdown_delay", str(error)))
    try:
        if config.outbound_proxy is not None:
            outbound_proxy(config)
    except ValueError as error:
        problems.append(("outbound_proxy", str(error)))
    if not LOG_TAIL_MIN <= config.raft.log_tail <= LOG_TAIL_MAX:
        problems.append(("raft.log_tail", f"must be from {LOG_TAIL_MIN} to {LOG_TAIL_MAX} entries"))
    if all(field != "seal.quorum_loss_grace" for field, _ in problems):
        problems += [("raft.election_timeout", problem) for problem in _election_timeout_problems(config)]
    problems += _listener_problems(config)
    problems += _address_problems(config)
    return problems + _member_problems(config)


def _election_timeout_problems(config: NodeConfig) -> list[str]:
    try:
        timeout_s = election_timeout_s(config)
    except ValueError as error:
        return [str(error)]
    if not ELECTION_TIMEOUT_S_MIN <= timeout_s <= ELECTION_TIMEOUT_S_MAX:
        return [f"must be from {ELECTION_TIMEOUT_S_MIN:g}s to {ELECTION_TIMEOUT_S_MAX:g}s"]
    if timeout_s > election_timeout_limit_s(config.seal):
        grace_s = GRACE_ELECTION_TIMEOUTS * timeout_s
        return [f"a failover could seal this node: lower it, or raise seal.quorum_loss_grace to {grace_s:g}s"]
    return []


def _seal_problems(seal: SealSettings) -> list[tuple[str, str]]:
    problems: list[tuple[str, str]] = []
    try:
        if not GRACE_S_MIN <= seal.grace_s <= GRACE_S_MAX:
            problems.append(
                ("seal.quorum_loss_grace", "must be from 1s to 24h; to disable sealing, set seal_on_quorum_loss: false")
            )
    except ValueError as error:
        problems.append(("seal.quorum_loss_grace", str(error)))
    try:
        if not CHECK_INTERVAL_S_MIN <= seal.check_interval_s <= CHECK_INTERVAL_S_MAX:
            problems.append(("seal.provider_check_interval", "must be from 1s to 1h"))
    except ValueError as error:
        problems.append(("seal.provider_check_interval", str(error)))
    if seal.on_quorum_return == "auto" and not seal.providers:
        problem = "auto needs this node's credentials for an unseal provider: add the provider to seal.providers"
        problems.append(("seal.on_quorum_return", problem))
    problems += [
        (f"seal.provider_keys.{name}", "needs this node's credentials: add the provider to seal.providers too")
        for name in seal.provider_keys
        if name not in seal.providers
    ]
    for name, entry in seal.providers.items():
        if not NAME_PATTERN.fullmatch(name):
            problems.append(("seal.providers", f"a provider's name is {NAME_RULE}"))
        problems += [(f"seal.providers.{name}.{field}", text) for field, text in provider_credentials.problems(entry)]
    return problems


def _address_problems(config: NodeConfig) -> list[tuple[str, str]]:
    problems: list[tuple[str, str]] = []
    listening = [*binds(config).items()]
    dialled = [("api.advertise", config.api.advertise), ("cluster.advertise", config.cluster.advertise)]
    dialled += [(f"cluster.retry_join[{index}]", text) for index, text in enumerate(config.cluster.retry_join)]
    for index, member in enumerate(config.cluster.initial_members):
        where = f"cluster.initial_members[{index}]"
        dialled += [
            (f"{where}.cluster_address", member.cluster_address),
            (f"{where}.api_address", member.api_address),
        ]
    seen: dict[str, str] = {}
    for field, text in listening + dialled:
        try:
            address = parse_address(text)
        except ValueError as error:
            problems.append((field, str(error)))
            continue
        if (field, text) in dialled and address.unspecified:
            problems.append(
                (field, f"'{text}' cannot be dialled; use the address at which other machines reach this node")
            )
        elif (field, text) in listening:
            if text in seen:
                problems.append((field, f"'{text}' is already the address of {seen[text]}"))
            seen[text] = field
    return problems


def _member_problems(config: NodeConfig) -> list[tuple[str, str]]:
    problems: list[tuple[str, str]] = []
    members = config.cluster.initial_members
    if not members:
        return problems
    seen: set[str] = set()
    for index, member in enumerate(members):
        where = f"cluster.initial_members[{index}]"
        if not NODE_ID_PATTERN.fullmatch(member.node_id):
            problems.append((f"{where}.node_id", NODE_ID_RULE))
        for value in (member.node_id, member.cluster_address, member.api_address):
            if value in seen:
                problems.append((where, f"'{value}' is given twice"))
            seen.add(value)
    own = next((m for m in members if m.node_id == config.node_id), None)
    if own is None and config.cluster.retry_join:
        return problems  # the node joins the founders
    if own is None:
        problems.append(
            (
                "cluster.initial_members",
                f"does not list this node, '{config.node_id}'; leave it empty on a node that joins",
            )
        )
    elif own.cluster_address != config.cluster.advertise:
        problem = f"gives this node as {own.cluster_address}, cluster.advertise as {config.cluster.advertise}"
        problems.append(("cluster.initial_members", problem))
    elif own.api_address != config.api.advertise:
        problem = f"gives this node as {own.api_address}, api.advertise as {config.api.advertise}"
        problems.append(("cluster.initial_members", problem))
    return problems


def _items(tls: TlsFiles) -> list[tuple[str, str]]:
    return [("cert_file", tls.cert_file), ("key_file", tls.key_file), ("ca_file", tls.ca_file)]
