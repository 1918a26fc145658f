"""Parses Vault Agent's configuration file, in HCL or JSON. Does no I/O.

An unsupported restriction is an error, because it would not be enforced. Other unknown settings cause warnings.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from holdfast.client.agent.blocks import (
    Block,
    Blocks,
    boolean,
    duration,
    invalid_configuration,
    mode,
    number,
    string_list,
    strings,
    text,
)
from holdfast.client.agent.proxy.settings import AutoAuthTokenMode, ProxySettings, proxying
from holdfast.client.renewal.schedule import STALE_S


@dataclass(frozen=True)
class Method:
    """The auto-auth method. `config` holds its method-specific settings. Durations are in seconds."""

    type: str
    mount: str
    namespace: str = ""
    config: Mapping[str, Any] = field(default_factory=dict, repr=False)
    min_backoff_s: float = 1.0
    max_backoff_s: float = 300.0
    exits: bool = False


@dataclass(frozen=True)
class Sink:
    """A file that receives the token. `wrap_ttl_s` is the wrapping TTL, or 0 for an unwrapped token."""

    path: str
    mode: int = 0o640
    wrap_ttl_s: float = 0
    user: str = ""
    group: str = ""


@dataclass(frozen=True)
class TemplateSettings:
    """A template and its destination.

    source, contents: the template's file, or its inline text.
    destination, variable: the output file, or the child program's environment variable.
    mode: the file mode. None keeps an existing file's mode, and makes a new file private.
    command: run when the output changes; a string is passed to a shell.
    sandbox: if set, the only directory from which `file` may read.
    denied_functions: patterns of the functions that the template may not call.
    wait_s: the minimum and maximum delay of a changed output, if any.
    error_fatal: whether an error in the template itself can stop the agent.
    """

    source: str = ""
    contents: str = field(default="", repr=False)
    destination: str = ""
    variable: str = ""
    mode: int | None = None
    user: str = ""
    group: str = ""
    command: str | Sequence[str] = ""
    command_s: float = 30.0
    strict: bool = False
    left: str = ""
    right: str = ""
    backup: bool = False
    makes_folders: bool = True
    sandbox: str = ""
    denied_functions: Sequence[str] = ()
    wait_s: tuple[float, float] | None = None
    error_fatal: bool = True

    @property
    def name(self) -> str:
        """The destination or the variable, which identifies the template in messages."""
        return self.destination or self.variable


@dataclass(frozen=True)
class Program:
    """The child program.

    on_change: "restart", "ignore" or the name of a signal.
    grouped: the command is a shell line, so signals go to its whole process group.
    """

    command: Sequence[str]
    on_change: str = "restart"
    stop_signal: str = "SIGTERM"
    grouped: bool = False


@dataclass(frozen=True)
class LogSettings:
    """The log. rotate_bytes, rotate_s: 0 for no limit. max_files: the rotated files to keep; 0 for all, -1 for none."""

    level: str = ""
    format: str = ""
    file: str = ""
    rotate_bytes: int = 0
    rotate_s: float = 86_400.0
    max_files: int = 0

    @property
    def is_json(self) -> bool:
        """Whether each line is a JSON object."""
        return self.format.lower() == "json"


@dataclass(frozen=True)
class AgentSettings:
    """The agent's whole configuration.

    client: the `vault` block, by the field names of ClientConfig.
    interval_s: the polling interval for secrets that have no lease and cannot be watched.
    renew_at: the fraction of its lifetime after which a non-renewable secret or a certificate is replaced.
    stale_s: how long the last good value of a failing secret without an expiry is used.
    vault_timing: the `ttl` of a KV version 1 secret applies, and `timestamp` alone changes no file.
    retries: how often a failed render is retried before the agent exits, if `exits` is set.
    ca_directory, skip_verify: `ca_path` and `tls_skip_verify` of the `vault` block.
    problems, warnings: one message for each invalid setting, and for each ignored or risky setting.
    """

    client: Mapping[str, Any] = field(default_factory=dict)
    method: Method | None = None
    sinks: Sequence[Sink] = ()
    templates: Sequence[TemplateSettings] = ()
    program: Program | None = None
    proxy: ProxySettings = field(default_factory=ProxySettings)
    pid_file: str = ""
    once: bool = False
    log: LogSettings = field(default_factory=LogSettings)
    interval_s: float = 300.0
    renew_at: float = 0.9
    exits: bool = False
    retries: int = 12
    ca_directory: str = ""
    skip_verify: bool = False
    problems: Sequence[str] = ()
    warnings: Sequence[str] = ()
    stale_s: float = STALE_S
    vault_timing: bool = False


_CLIENT = {
    "address": ("addresses", text),
    "ca_cert": ("ca_file", text),
    "client_cert": ("client_cert_file", text),
    "client_key": ("client_key_file", text),
    "tls_server_name": ("tls_server_name", text),
    "namespace": ("namespace", text),
}
_TEMPLATE = {
    "source": ("source", text),
    "contents": ("contents", text),
    "destination": ("destination", text),
    "perms": ("mode", mode),
    "user": ("user", text),
    "group": ("group", text),
    "command": ("command", strings),
    "command_timeout": ("command_s", duration),
    "error_on_missing_key": ("strict", boolean),
    "left_delimiter": ("left", text),
    "right_delimiter": ("right", text),
    "error_fatal": ("error_fatal", boolean),
    "backup": ("backup", boolean),
    "create_dest_dirs": ("makes_folders", boolean),
    "sandbox_path": ("sandbox", text),
    "function_denylist": ("denied_functions", string_list),
    "function_blacklist": ("denied_functions", string_list),
}
_VARIABLE = {
    name: _TEMPLATE[name]
    for name in (
        "contents",
        "source",
        "error_on_missing_key",
        "left_delimiter",
        "right_delimiter",
        "sandbox_path",
        "function_denylist",
    )
}
_METHOD = {
    "type": ("type", text),
    "mount_path": ("mount", text),
    "namespace": ("namespace", text),
    "min_backoff": ("min_backoff_s", duration),
    "max_backoff": ("max_backoff_s", duration),
    "exit_on_err": ("exits", boolean),
}
_SINK = {
    "path": ("path", text),
    "mode": ("mode", mode),
    "owner": ("user", lambda value: str(int(number(value)))),
    "group": ("group", lambda value: str(int(number(value)))),
}
_TOP = {
    "pid_file": ("pid_file", text),
    "exit_after_auth": ("once", boolean),
}
_LOG = {
    "log_level": ("level", text),
    "log_format": ("format", text),
    "log_file": ("file", text),
    "log_rotate_bytes": ("rotate_bytes", lambda value: int(number(value))),
    "log_rotate_duration": ("rotate_s", duration),
    "log_rotate_max_files": ("max_files", lambda value: -1 if str(value) == "-1" else int(number(value))),
}
_SIGNALS = ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2", "SIGKILL")


def read(source: str) -> AgentSettings:
    """Parse a configuration. Raises LocalError with one line per problem."""
    settings = parse_files({"": source})
    if settings.problems:
        raise invalid_configuration(settings.problems)
    return settings


def parse_files(sources: Mapping[str, str]) -> AgentSettings:
    """Parse the texts of configuration files, by their names. Invalid settings are listed in the result's `problems`.

    Raises LocalError for a syntax error."""
    blocks = Blocks(sources)
    top = blocks.top()
    top_values: dict[str, Any] = top.settings(_TOP) | {"log": LogSettings(**top.settings(_LOG))}
    method, sinks = _auto_auth(top)
    program = _program(top)
    templates = [*_templates(top), *_variables(top)]
    client, connection = _client(top)
    more: dict[str, Any] = {}
    for block in top.blocks("template_config", most=1):
        more |= block.settings(
            {
                "exit_on_retry_failure": ("exits", boolean),
                "static_secret_render_interval": ("interval_s", duration),
                "lease_renewal_threshold": ("renew_at", number),
                "stale_secret_limit": ("stale_s", duration),
                "vault_timing": ("vault_timing", boolean),
            }
        )
        block.reject_unread("max_connections_per_host")
    proxy = proxying(top)
    top.reject_unread("disable_idle_connections", "disable_keep_alives")
    settings = AgentSettings(
        client=client,
        method=method,
        sinks=sinks,
        templates=templates,
        program=program,
        proxy=proxy,
        **top_values,
        **more,
        **connection,
    )
    if method is None and sinks:
        blocks.reject(None, "auto_auth.sink needs an auto_auth.method")
    if method is None and proxy.token_mode is not AutoAuthTokenMode.NEVER:
        blocks.reject(None, "use_auto_auth_token needs an auto_auth.method to supply the token")
    if any(template.variable for template in templates) and program is None:
        blocks.reject(None, "env_template needs an exec block, whose program gets the variables")
    if not (sinks or templates or program or proxy.listeners or blocks.problems):
        blocks.reject(None, "there is nothing to do: add a template, an auto_auth.sink, a listener, or an exec block")
    return replace(settings, problems=blocks.problems, warnings=blocks.warnings)


def _auto_auth(top: Block) -> tuple[Method | None, list[Sink]]:
    method, sinks = None, list[Sink]()
    for block in top.blocks("auto_auth", most=1):
        for child in block.blocks("method", most=1, config=True):
            values = child.settings(_METHOD)
            type_ = child.label or values.get("type", "")
            if not type_:
                child.reject("type is missing")
            mount = values.get("mount", "").strip("/").removeprefix("auth/") or type_
            method = Method(**{**values, "type": type_, "mount": mount}, config=child.config())
            child.reject_unread()
        parents = [block, *block.blocks("sinks")]  # JSON configurations have "sinks": [{"sink": {...}}]
        for child in [sink for parent in parents for sink in parent.blocks("sink", config=True)]:
            values = child.settings({"type": ("type", text), "wrap_ttl": ("wrap_ttl_s", duration)})
            if (child.label or values.pop("type", "")) != "file":
                child.reject('type must be "file"')
            values.pop("type", None)
            config = child.inner("config")
            inner = config.settings(_SINK)
            config.reject_unread()
            child.reject_unread()
            if "path" not in inner:
                child.reject("config.path is missing")
            else:
                sinks.append(Sink(**inner, **values))
        for parent in parents:
            parent.reject_unread()
    return method, sinks


def _templates(top: Block) -> list[TemplateSettings]:
    templates: list[TemplateSettings] = []
    for block in top.blocks("template"):
        values = block.settings(_TEMPLATE)
        for exec_block in block.blocks("exec", most=1):
            values |= exec_block.settings({"command": ("command", strings), "timeout": ("command_s", duration)})
            exec_block.reject_unread()
        if not values.get("destination"):
            block.reject("destination is missing")
        values["wait_s"] = _wait(block)
        block.reject_unread()
        if _has_source(block, values):
            templates.append(TemplateSettings(**values))
    return templates


def _wait(template: Block) -> tuple[float, float] | None:
    """Read `wait`, a block or the string MIN:MAX. The maximum defaults to four times the minimum."""
    if template.has_text("wait"):
        parse = lambda value: dict(zip(("min", "max"), map(duration, text(value).split(":")), strict=False))  # noqa: E731
        values = template.settings({"wait": ("wait", parse)}).get("wait", {})
    else:
        block = template.inner("wait")
        values = block.settings({"min": ("min", duration), "max": ("max", duration), "enabled": ("enabled", boolean)})
        block.reject_unread()
    if not values.get("min") or not values.get("enabled", True):
        return None
    return values["min"], values.get("max") or 4 * values["min"]


def _variables(top: Block) -> list[TemplateSettings]:
    templates: list[TemplateSettings] = []
    for block in top.blocks("env_template"):
        values = block.settings(_VARIABLE)
        if not block.label or "=" in block.label or "\0" in block.label:
            block.reject("the variable's name is missing")
        block.reject_unread()
        if _has_source(block, values):
            templates.append(TemplateSettings(**values, variable=block.label))
    return templates


def _has_source(block: Block, values: Mapping[str, Any]) -> bool:
    """Return whether a template has exactly one source of its text, and record an error otherwise."""
    valid = not values.get("contents") if values.get("source") else "contents" in values
    if not valid:
        block.reject("needs either source or contents")
    return valid


def _program(top: Block) -> Program | None:
    for block in top.blocks("exec", most=1):
        values = block.settings(
            {
                "command": ("command", strings),
                "restart_on_secret_changes": ("restarts", text),
                "restart_stop_signal": ("stop_signal", text),
                "signal_on_secret_changes": ("signal", text),
            }
        )
        block.reject_unread()
        command, restarts, sent = values.get("command"), values.get("restarts", "always"), values.get("signal", "")
        stops = values.get("stop_signal", "SIGTERM")
        if not command:
            block.reject("command is missing")
        if restarts not in ("always", "never"):
            block.reject('restart_on_secret_changes must be "always" or "never"')
        if not {stops, sent or stops} <= set(_SIGNALS):
            block.reject(f"the signal must be one of {', '.join(_SIGNALS)}")
        words = ["/bin/sh", "-c", command] if isinstance(command, str) else command or ()
        return Program(
            words, sent or ("restart" if restarts == "always" else "ignore"), stops, isinstance(command, str)
        )
    return None


def _retries(value: Any) -> int:
    """Parse `num_retries`: 0 means the default, and -1 means no retries."""
    return 0 if value == -1 else int(number(value)) or AgentSettings.retries


def _client(top: Block) -> tuple[dict[str, Any], dict[str, Any]]:
    """Read the `vault` block: the fields of ClientConfig, and those of AgentSettings."""
    for block in top.blocks("vault", most=1):
        client = block.settings(_CLIENT)
        connection = block.settings({"ca_path": ("ca_directory", text), "tls_skip_verify": ("skip_verify", boolean)})
        for retry_block in block.blocks("retry", most=1):
            connection |= retry_block.settings({"num_retries": ("retries", _retries)})
            retry_block.reject_unread()
        block.reject_unread()
        return {name: value for name, value in client.items() if value}, connection
    return {}, {}
