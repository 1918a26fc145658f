"""`holdfast agent` and `holdfast proxy`: keep a token and files with secrets up to date, and run a program."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.groups import SETTINGS, Command, Group, begin_command
from holdfast.client.config import ClientConfig, lookup, read_ca_directory
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.client.system import require_unix
from holdfast.common.file_kinds import is_directory
from holdfast.common.text_files import decode_text

if TYPE_CHECKING:
    from holdfast.client.agent.settings import AgentSettings, LogSettings


_VARIABLES = {
    "addresses": ("ADDR",),
    "ca_file": ("CACERT",),
    "ca_data": ("CACERT", "CACERT_BYTES", "CAPATH"),
    "ca_directory": ("CACERT", "CACERT_BYTES", "CAPATH"),
    "client_cert_file": ("CLIENT_CERT",),
    "client_key_file": ("CLIENT_KEY",),
    "tls_server_name": ("TLS_SERVER_NAME",),
    "namespace": ("NAMESPACE",),
}
"""The environment variables that compete with each setting of the `vault` block."""

_PORTLESS_URL = re.compile(r"(http(s?)://(?:\[.+\]|[^:/,]+))/?")
"""Such a URL has its scheme's port, except in HOLDFAST_ADDR, which means the same to every command."""

_OPTIONS = (
    click.option(
        "--config",
        multiple=True,
        type=click.Path(path_type=Path),
        metavar="PATH",
        help="Configuration file in Vault Agent's format, or a directory of .hcl and .json files. Can be repeated.",
    ),
    click.option("--exit-after-auth", is_flag=True, help="Log in, render all files once, and exit."),
    click.option("--check", is_flag=True, help="Validate the configuration and exit."),
    click.option("--log-level", metavar="LEVEL", help="trace, debug, info, warn or error.  [default: info]"),
    click.option("--log-format", metavar="FORMAT", help="standard or json.  [default: standard]"),
    click.option("--log-file", metavar="PATH", help="Also write the log to this file."),
    click.option("--log-rotate-bytes", type=int, metavar="SIZE", help="Rotate the log file at this size."),
    click.option("--log-rotate-duration", metavar="DURATION", help="Rotate the log file at this age.  [default: 24h]"),
    click.option(
        "--log-rotate-max-files", type=int, metavar="COUNT", help="Rotated files to keep: 0 for all, -1 for none."
    ),
)


def _options[F: Callable[..., Any]](command: F) -> F:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@click.group(cls=Group, context_settings=SETTINGS, invoke_without_command=True)
@_options
@pass_app
def agent(app: App, /, **flags: Any) -> int:
    """Log in, render secrets to files, and run a program.

    The configuration has Vault Agent's format, in HCL or JSON. Unsupported restrictions are rejected by name, and other
    unknown settings cause warnings.

    \b
    Examples:
      holdfast agent -config=agent.hcl -check
      holdfast agent -config=agent.hcl
      holdfast agent -config=agent.hcl -exit-after-auth
    """
    if click.get_current_context().invoked_subcommand:
        return 0
    begin_command(app, click.get_current_context())
    require_unix("`holdfast agent`")
    return _run(app, _read_settings(flags["config"]), flags, "agent.log")


agent.add_later({"generate-config": "holdfast.client.cli.commands.agent_config:generate_config"})


@click.command(cls=Command, context_settings=SETTINGS)
@_options
@pass_app
def proxy(app: App, /, **flags: Any) -> int:
    """Log in, and serve Vault's API to local programs.

    This is the agent without templates and without a program, for a configuration of Vault Proxy.

    \b
    Example:
      holdfast proxy -config=proxy.hcl
    """
    require_unix("`holdfast proxy`")
    settings = _read_settings(flags["config"])
    if settings.templates or settings.program:
        warnings = [*settings.warnings, "templates and exec are ignored: run `holdfast agent` for them"]
        settings = replace(settings, templates=(), program=None, warnings=warnings)
    return _run(app, settings, flags, "proxy.log")


def _read_settings(paths: Sequence[Path]) -> AgentSettings:
    from holdfast.client.agent.settings import parse_files

    if not paths:
        raise click.UsageError("Missing option '--config'.", click.get_current_context())
    return parse_files({str(file): _read(file) for path in paths for file in _files(path)})


def _run(app: App, settings: AgentSettings, flags: Mapping[str, Any], log_name: str) -> int:
    from holdfast.client.agent import log_output
    from holdfast.client.agent.agent import Agent, log
    from holdfast.client.cli import tls_skip_verify

    log_settings = _log_settings(app, settings.log, flags)
    log_output.configure(log_settings, log_name)
    skip_verify = app.skips_verification(default=settings.skip_verify)
    for warning in (*settings.warnings, *[tls_skip_verify.WARNING] * skip_verify):
        (log.warning if log_settings.is_json else app.caution)(warning)
    problems = list(settings.problems)
    try:
        client = _client_config(app, settings)
    except LocalError as error:
        problems.append(error.message)
        client = ClientConfig(token="unused")  # noqa: S106  (it only lets the rest be checked too)
    once = settings.once or flags["exit_after_auth"]
    settings = replace(settings, once=once, skip_verify=skip_verify, problems=problems)
    instance = Agent(settings, client, app.environment)
    if flags["check"]:
        app.print_message("The configuration is valid.")
        return 0
    log_output.capture_uncaught_exceptions()
    return instance.run()


def _log_settings(app: App, configured: LogSettings, flags: Mapping[str, Any]) -> LogSettings:
    """Return the log's settings. Flags override the environment, which overrides the file."""
    age = flags["log_rotate_duration"]
    given: dict[str, Any] = {
        "level": flags["log_level"] or lookup(app.variables, "LOG_LEVEL") or None,
        "format": flags["log_format"] or lookup(app.variables, "LOG_FORMAT") or None,
        "file": "" if flags["check"] else flags["log_file"],
        "rotate_bytes": flags["log_rotate_bytes"],
        "rotate_s": parse_duration(age, field="-log-rotate-duration").total_seconds() if age else None,
        "max_files": flags["log_rotate_max_files"],
    }
    return replace(configured, **{name: value for name, value in given.items() if value is not None})


def _files(path: Path) -> list[Path]:
    """Return a file, or the configuration files in a directory."""
    if not is_directory(path):
        return [path]
    return sorted(file for file in path.iterdir() if file.suffix in (".hcl", ".json") and not file.name.startswith("."))


def _read(path: Path) -> str:
    try:
        return decode_text(path.read_bytes(), path, LocalError)
    except OSError as error:
        raise LocalError(f"cannot read {path}: {error.strerror}.", field="config") from None


def _client_config(app: App, settings: AgentSettings) -> ClientConfig:
    """Return the connection settings, as Vault Agent reads them.

    Flags override the environment, which overrides the `vault` block. A context replaces the environment, and the
    block overrides it.
    """
    configured: dict[str, Any] = {
        name: Path(value) if name.endswith("_file") else value for name, value in settings.client.items()
    }
    if settings.ca_directory and "ca_file" not in configured:
        configured["ca_data"] = read_ca_directory(Path(settings.ca_directory))
        configured["ca_directory"] = Path(settings.ca_directory)
    flags = {name for name, value in app.settings.items() if value is not None}
    variables = {} if app.context is not None else app.variables
    in_environment = {name for name, names in _VARIABLES.items() if any(lookup(variables, one) for one in names)}
    overrides = {name: value for name, value in configured.items() if name not in flags | in_environment}
    if app.follows(Difference.ADDRESS) and "addresses" not in overrides:
        from holdfast.client.cli.vault.settings import require_plain_address

        require_plain_address(app)
    config = app.config(**overrides)
    written = app.settings.get("addresses") or overrides.get("addresses") or lookup(variables, "ADDR")
    is_own_variable = "addresses" not in flags and variables.get("HOLDFAST_ADDR")
    if not is_own_variable and (portless := _PORTLESS_URL.fullmatch(written.strip())):
        return replace(config, addresses=f"{portless[1]}:{443 if portless[2] else 80}")
    return config
