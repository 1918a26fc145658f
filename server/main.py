"""The `holdfastd` command: runs a node, checks its configuration, issues certificates and starts a dev server.

Each command imports its heavy dependencies lazily, so that `--help`, `--version` and usage errors are fast.
"""

import gc
import os
import re
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

import holdfast
from holdfast.common import insecure, proxy, standard_output
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.server.configuration.convert import config_commands
from holdfast.server.diagnose.command import diagnose
from holdfast.server.join.command import join
from holdfast.server.process.exits import EXIT_ERROR, EXIT_FATAL
from holdfast.server.quorum_recovery.command import recover
from holdfast.server.rollback.command import rollback, rollback_forecast
from holdfast.server.seal.vault_seal import unwrap_vault_key
from holdfast.server.upgrade.command import upgrade_review

if TYPE_CHECKING:
    from holdfast.server.config import LogConfig, NodeConfig

DEV_ADDRESS = "127.0.0.1:8200"

_FOLDER = click.Path(file_okay=False, path_type=Path)
_CONFIG = click.Path(path_type=Path)
_CONFIG_HELP = "The node's configuration: node.yaml, a vault.hcl, or a folder of Vault's configuration files."
_LOG_LEVELS = ("trace", "debug", "info", "notice", "warn", "warning", "err", "error")


@click.group(invoke_without_command=True, context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--config", type=_CONFIG, metavar="FILE", help=_CONFIG_HELP)
@click.option(
    "--check-config", is_flag=True, help="Check the configuration and the files that it refers to, then exit."
)
@click.version_option(holdfast.__version__, prog_name="holdfastd", message="%(prog)s %(version)s")
@click.pass_context
def cli(context: click.Context, config: Path | None, *, check_config: bool) -> None:
    """Run a node of a Holdfast cluster.

    \b
    Examples:
      holdfastd --config /etc/holdfast/node.yaml
      holdfastd --config /etc/holdfast/node.yaml --check-config
      holdfastd diagnose --config /etc/holdfast/node.yaml
      holdfastd config convert vault.hcl --output node.yaml
      holdfastd dev
    """
    if context.invoked_subcommand is not None:
        if context.invoked_subcommand != "server":
            proxy.export(None)  # only a node's configuration can select the proxy variables
        if config is not None or check_config:
            raise click.UsageError(f"--config and --check-config cannot be used with '{context.invoked_subcommand}'.")
        return
    if config is None:
        raise click.UsageError("A configuration file is required: holdfastd --config node.yaml. See holdfastd --help.")
    if not check_config:
        context.exit(_run(config))
    _load(config, lambda warning: click.echo(f"warning: {warning}", err=True))
    click.echo(f"{config}: good")
    gc.freeze()  # the collections at exit would scan every imported object


@cli.group()
def certs() -> None:
    """Create the cluster CA and the nodes' TLS certificates.

    \b
    Example:
      holdfastd certs create-ca ./certs
      holdfastd certs issue ./certs node-1 --dns node-1.example.net --ip 10.0.0.1
    """


@certs.command("create-ca")
@click.argument("directory", type=_FOLDER)
@click.option("--name", default="holdfast", show_default=True, help="The cluster's name, shown in the certificate.")
def create_ca_command(directory: Path, name: str) -> None:
    """Create the cluster CA: DIRECTORY/ca.crt and DIRECTORY/ca.key.

    Keep ca.key away from the nodes: anyone who has it can impersonate a member.

    \b
    Example:
      holdfastd certs create-ca ./certs
    """
    from holdfast.server.certificates.pki import create_ca

    files = create_ca(directory, name)
    click.echo(f"CA certificate  {files.cert_file}\nCA key          {files.key_file}")


@certs.command("issue")
@click.argument("directory", type=_FOLDER)
@click.argument("node_id")
@click.option("--dns", multiple=True, metavar="NAME", help="A host name that clients connect to. May be repeated.")
@click.option("--ip", multiple=True, metavar="ADDRESS", help="An IP address that clients connect to. May be repeated.")
@click.option(
    "--days", type=click.IntRange(1, 3650), default=None, help="The certificate's validity in days.  [default: 397]"
)
def issue_command(directory: Path, node_id: str, dns: tuple[str, ...], ip: tuple[str, ...], days: int | None) -> None:
    """Issue a node's certificate with the CA in DIRECTORY.

    \b
    Example:
      holdfastd certs issue ./certs node-1 --dns node-1.example.net --ip 10.0.0.1
    """
    from holdfast.server.certificates.pki import NODE_DAYS, issue_node

    files = issue_node(directory, node_id, dns, ip, days or NODE_DAYS)
    names = ", ".join(dict.fromkeys([node_id, *dns, *ip]))
    click.echo(f"certificate  {files.cert_file}\nkey          {files.key_file}\nvalid for    {names}")


@certs.command("renew")
@click.argument("directory", type=_FOLDER)
@click.argument("node_id")
@click.option("--dns", multiple=True, metavar="NAME", help="A host name to add. May be repeated.")
@click.option("--ip", multiple=True, metavar="ADDRESS", help="An IP address to add. May be repeated.")
@click.option(
    "--days", type=click.IntRange(1, 3650), default=None, help="The certificate's validity in days.  [default: 397]"
)
def renew_command(directory: Path, node_id: str, dns: tuple[str, ...], ip: tuple[str, ...], days: int | None) -> None:
    """Renew NODE_ID.crt in DIRECTORY, with the same key and names.

    DIRECTORY must contain ca.crt and ca.key; the node's key is not needed.

    Install the new file on the node and send it SIGHUP. No restart is needed.

    \b
    Examples:
      holdfastd certs renew ./certs node-1
      holdfastd certs renew ./certs node-1 --dns vault.example.net --ip 10.0.0.1
    """
    from holdfast.server.certificates.pki import NODE_DAYS, describe_expiry, renew_node

    files = renew_node(directory, node_id, days or NODE_DAYS, dns_names=dns, ip_addresses=ip)
    click.echo(f"certificate  {files.cert_file}")
    click.echo(describe_expiry(files.cert_file), err=True)


@cli.command()
@click.option("--port", type=click.IntRange(1, 65535), default=None, help="The API port.  [default: a free port]")
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="warning",
    show_default=True,
    help="The level of the log on standard error.",
)
@click.option("--root-token-id", default="", metavar="TOKEN", help="The root token to use instead of a random one.")
@click.option(
    "--listen-address", default="", metavar="HOST:PORT", help="The API address to listen on, instead of --port."
)
def dev(port: int | None, log_level: str, root_token_id: str, listen_address: str) -> None:
    """Run a one-node development cluster, initialized and unsealed. Ctrl-C deletes it.

    Data is stored in /dev/shm if available, and the root token is printed. Never store real secrets in it.

    \b
    Example:
      holdfastd dev --port 8200
    """
    log = {"level": log_level, "format": "console"}
    _run_dev(log, port=port, root_token_id=root_token_id, listen_address=listen_address)


_ON_BY_DEFAULT: dict[str, Any] = {"type": bool, "is_flag": False, "flag_value": "true", "default": None}
"""For `-flag` and `-flag=false`. An omitted flag leaves the choice to `initial_mode`."""


def _vault_option(name: str, **settings: Any) -> Callable[[Any], Any]:
    """Declare an option of `vault server`, with one or two dashes."""
    return click.option(f"-{name}", f"--{name}", name.replace("-", "_"), **settings)


def _variables(name: str) -> list[str]:
    return [f"{prefix}_{name}" for prefix in ("HOLDFAST", "VAULT", "BAO")]


@cli.command()
@_vault_option("config", type=_CONFIG, multiple=True, metavar="FILE", help=_CONFIG_HELP)
@_vault_option(
    "log-level",
    type=click.Choice(_LOG_LEVELS, case_sensitive=False),
    metavar="LEVEL",
    help="The level of the log: debug, info, warn or error. Overrides the configuration.",
)
@_vault_option("log-format", type=click.Choice(["standard", "json"]), help="The format of the log.")
@_vault_option("dev", is_flag=True, help="Run a one-node development cluster that accepts plain HTTP and TLS.")
@_vault_option(
    "dev-root-token-id",
    default="",
    envvar=_variables("DEV_ROOT_TOKEN_ID"),
    metavar="TOKEN",
    help="With -dev: the root token. Defaults to VAULT_DEV_ROOT_TOKEN_ID, or a random token.",
)
@_vault_option(
    "dev-listen-address",
    default=DEV_ADDRESS,
    envvar=_variables("DEV_LISTEN_ADDRESS"),
    metavar="HOST:PORT",
    help=f"With -dev: the API address. Defaults to VAULT_DEV_LISTEN_ADDRESS, or {DEV_ADDRESS}.",
)
@_vault_option("dev-no-store-token", is_flag=True, help="With -dev: do not write ~/.vault-token and ~/.holdfast-token.")
@_vault_option("dev-kv-v1", is_flag=True, help="Like -dev, with version 1 of the key/value engine at secret/.")
@_vault_option("dev-vault-mode", **_ON_BY_DEFAULT, help="With -dev: =false turns Vault mode off.")
@_vault_option("dev-strict-rules", **_ON_BY_DEFAULT, help="With -dev: =false selects Vault's rules for lists.")
@_vault_option("dev-tls", is_flag=True, help="Like -dev, but accept only TLS.")
@_vault_option(
    "dev-tls-cert-dir",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="With -dev: a folder to write vault-ca.pem, vault-cert.pem and vault-key.pem to.",
)
@_vault_option(
    "dev-tls-san", multiple=True, metavar="HOST", help="With -dev: another name for the certificate. May be repeated."
)
@click.pass_context
def server(context: click.Context, /, config: tuple[Path, ...], **flags: Any) -> None:
    """Run a node, with Vault's flags. Flags accept one or two dashes.

    \b
    Examples:
      holdfastd server -dev
      holdfastd server -dev -dev-root-token-id=root -dev-listen-address=127.0.0.1:8200
      holdfastd server -config=/etc/vault.d/vault.hcl
    """
    if any(flags[name] for name in ("dev", "dev_tls", "dev_kv_v1")) == bool(config):
        raise click.UsageError("Use -dev for a development node, or -config=FILE for a production node.")
    if len(config) > 1:
        raise click.UsageError("Use -config once. To combine several files, name the folder that contains them.")
    log = {name: flags[f"log_{name}"] for name in ("level", "format") if flags[f"log_{name}"]}
    if config:
        context.exit(_run(config[0], log))
    proxy.export(None)
    _run_dev(
        {"level": os.environ.get("VAULT_LOG_LEVEL", "").lower() or "warning", "format": "console", **log},
        listen_address=flags["dev_listen_address"],
        root_token_id=flags["dev_root_token_id"],
        store_token=not flags["dev_no_store_token"],
        kv_v1=flags["dev_kv_v1"],
        vault_mode=flags["dev_vault_mode"],
        strict_rules=flags["dev_strict_rules"],
        tls_only=flags["dev_tls"],
        cert_dir=flags["dev_tls_cert_dir"],
        extra_hosts=flags["dev_tls_san"],
    )


@cli.command("rehearsal-node", hidden=True)
@click.argument("folder", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.option("--vault-config", type=_CONFIG, metavar="FILE", help="Vault's configuration file or folder.")
@click.option("--plugin-directory", default="", metavar="DIRECTORY", help="The directory with the plugins' files.")
@click.option("--setting", multiple=True, metavar="NAME=VALUE", help="A setting of the cluster that will import.")
@click.pass_context
def rehearsal_node(
    context: click.Context, folder: Path, vault_config: Path | None, plugin_directory: str, setting: tuple[str, ...]
) -> None:
    """Run the throwaway node of `holdfast migrate rehearse` in an empty FOLDER, until standard input closes."""
    _prepare_process()
    from holdfast.server.rehearsal import run_rehearsal_node

    context.exit(run_rehearsal_node(folder, vault_config, plugin_directory, setting))


cli.add_command(recover)
cli.add_command(join)
cli.add_command(diagnose)
cli.add_command(config_commands)
cli.add_command(unwrap_vault_key)
cli.add_command(rollback)
cli.add_command(rollback_forecast)
cli.add_command(upgrade_review)


def _load(path: Path, warn: Callable[[str], None]) -> NodeConfig:
    from datetime import UTC, datetime

    from holdfast.server.config_file import load
    from holdfast.server.configuration.preflight import check

    config = load(path, warn=warn)
    check(config, file=path, now=datetime.now(UTC))
    return config


def _log_config(base: LogConfig, flags: Mapping[str, str]) -> LogConfig:
    """Return the log settings with the values of Vault's flags applied. Raises UsageError."""
    import msgspec

    from holdfast.server.config import LOG_ALIASES, LogConfig

    settings = msgspec.structs.asdict(base) | {name: LOG_ALIASES.get(value, value) for name, value in flags.items()}
    try:
        return msgspec.convert(settings, LogConfig)
    except msgspec.ValidationError:
        raise click.UsageError(f"VAULT_LOG_LEVEL must be one of {', '.join(_LOG_LEVELS)}.") from None


def _run_dev(log_flags: Mapping[str, str], **options: Any) -> NoReturn:
    _prepare_process()
    from holdfast.core.namespaces import cloud_identity
    from holdfast.server.config import LogConfig
    from holdfast.server.dev import DevOptions, run_dev
    from holdfast.server.process.event_loop import run_loop

    insecure.export(forbid=False)
    cloud_identity.export(())
    run = run_dev(DevOptions(log=_log_config(LogConfig(), log_flags), **options), echo=click.echo)
    click.get_current_context().exit(run_loop(run))


def _run(file: Path, log_flags: Mapping[str, str] | None = None) -> int:
    warnings: list[str] = []
    config = _load(file, warnings.append)
    _prepare_process(inspectable=config.chaos.throwaway)
    import msgspec
    import structlog

    from holdfast.common.network.libraries import route_urllib3
    from holdfast.common.network.resolver import NODE_NAMES
    from holdfast.core.namespaces import cloud_identity
    from holdfast.server.config import outbound_proxy
    from holdfast.server.lifecycle import run
    from holdfast.server.process.event_loop import run_process
    from holdfast.server.process.memory import lock_memory, share_one_heap
    from holdfast.server.telemetry.logging import configure

    if not (config.outbound_proxy or config.vault_mode) and any(map(os.environ.get, ("HTTPS_PROXY", "https_proxy"))):
        warnings.append("HTTPS_PROXY is ignored: to use a proxy, set outbound_proxy in the configuration file")
    try:
        proxy.export(outbound_proxy(config))
    except ValueError as error:  # a variable that is meant for other programs must not stop the node
        warnings.append(f"no proxy is used, because of {error}")
        proxy.export(None)
    route_urllib3()
    NODE_NAMES.persist_in(Path(config.data_dir) / "node-addresses.json")
    insecure.export(forbid=config.insecure_settings == "forbid")
    cloud_identity.export(config.cloud_identity_namespaces)
    config = msgspec.structs.replace(config, log=_log_config(config.log, log_flags or {}))
    configure(config.log, node_id=config.node_id)
    for warning in warnings:
        structlog.stdlib.get_logger("holdfast.server.config").warning("configuration_warning", message=warning)
    share_one_heap()
    lock_memory(config.memory_lock)
    return run_process(run(config, config_file=file.resolve()))


def _prepare_process(*, inspectable: bool = False) -> None:
    # Stop gRPC's C core from logging to stderr and installing fork handlers. It reads these variables on import.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    from holdfast.server.process.setup import harden

    harden(inspectable=inspectable)


def main() -> NoReturn:
    """Run the command. Exit codes: 0 after a requested stop, 1 for a startup or usage error, 70 for a fatal error."""
    gc.set_threshold(500_000)  # imports create many objects, none of them garbage; a started node sets its own
    standard_output.ensure_buffered()
    # Accept long options with a single dash, as `holdfast` does.
    arguments = [f"-{argument}" if re.match("-[a-z]{2}", argument) else argument for argument in sys.argv[1:]]
    try:
        code = cli.main(arguments, prog_name="holdfastd", standalone_mode=False)
        sys.exit(code if isinstance(code, int) else 0)
    except click.Abort:
        sys.exit(EXIT_ERROR)
    except click.ClickException as error:
        error.show()
        sys.exit(EXIT_ERROR)
    except Exception as error:
        import logging

        from holdfast.common.systemd import is_journal, with_priority
        from holdfast.server.config import ConfigError

        if not isinstance(error, ConfigError | HoldfastError):
            raise
        text = f"holdfastd: {error}"
        click.echo(with_priority(text, logging.ERROR) if is_journal(sys.stderr) else text, err=True)
        sys.exit(EXIT_FATAL if isinstance(error, Fatal) else EXIT_ERROR)


if __name__ == "__main__":
    main()
