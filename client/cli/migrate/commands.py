"""`holdfast migrate`: copies secrets and access rules from another secret store through its API."""

import functools
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.migrate.cutover import activate, verify
from holdfast.client.cli.migrate.preflight import preflight
from holdfast.client.cli.migrate.rehearse import rehearse
from holdfast.client.cli.migrate.replay import replay
from holdfast.client.cli.migrate.revoke_leases import revoke_leases
from holdfast.client.cli.migrate.rollback import deactivate, rollback
from holdfast.client.cli.migrate.snapshot import vault_snapshot
from holdfast.client.cli.output.errors import EXIT_REMOTE

if TYPE_CHECKING:
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.cloud import CloudSelection
    from holdfast.client.migration.model import Source

TIMEOUT_S = 120.0
"""How long the target may be unavailable, for example during a leader election."""


@click.group(cls=Group, context_settings=SETTINGS)
def migrate() -> None:
    """Copy secrets from another secret store.

    The source is never modified. Data that already exists in the target is compared and left unchanged, so you can
    resume an interrupted migration by running it again.

    Exit codes: 0 everything selected is in the target; 1 local error; 2 something is missing or differs (see the
    report).

    \b
    Examples:
      holdfast migrate rehearse vault.snap audit.log
      holdfast migrate vault -dry-run
      holdfast migrate aws -region=eu-central-1 -to=secret/aws
      holdfast migrate azure -source=https://myapp.vault.azure.net
    """


migrate.add_command(rehearse)
migrate.add_command(preflight)
migrate.add_command(vault_snapshot)
migrate.add_command(verify)
migrate.add_command(replay)
migrate.add_command(activate)
migrate.add_command(deactivate)
migrate.add_command(revoke_leases)
migrate.add_command(rollback)


@dataclass(frozen=True)
class MigrateOptions:
    """The flags that all sources share."""

    path: str
    to: str
    exclude: tuple[str, ...]
    dry_run: bool
    resume: bool
    overwrite: bool
    concurrency: int


def _options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the shared flags, and pass them to the command as one `MigrateOptions`."""

    @functools.wraps(command)
    def gathered(*args: Any, **arguments: Any) -> Any:
        options = MigrateOptions(**{flag.name: arguments.pop(flag.name) for flag in fields(MigrateOptions)})
        return command(*args, options=options, **arguments)

    for option in reversed(
        (
            click.option(
                "--path", "--prefix", default="", metavar="PATH", help="Copy only source paths with this prefix."
            ),
            click.option("--to", default="", metavar="PATH", help="Destination path in the cluster."),
            click.option(
                "--exclude",
                multiple=True,
                metavar="PATTERN",
                help="Skip paths that match this pattern, e.g. 'secret/old/*'.",
            ),
            click.option("--dry-run", is_flag=True, help="Show what would be copied, without changing anything."),
            click.option(
                "--resume", is_flag=True, help="Treat versions with the same number and timestamp as already copied."
            ),
            click.option("--overwrite", is_flag=True, help="Overwrite target data that differs from the source."),
            click.option(
                "--concurrency",
                type=click.IntRange(1, 64),
                default=8,
                show_default=True,
                metavar="NUMBER",
                help="Number of secrets to copy concurrently.",
            ),
        )
    ):
        gathered = option(gathered)
    return gathered


_text_field = click.option(
    "--text-field",
    default="value",
    show_default=True,
    metavar="NAME",
    help="Key under which a value that is not a JSON object is stored.",
)


@migrate.command(cls=Command, context_settings=SETTINGS)
@click.option("--source", default="", metavar="URL", help="URL of the source Vault.  [default: VAULT_ADDR]")
@click.option("--prune", is_flag=True, help="Permanently remove what only the target has. Try it with -dry-run first.")
@_options
@pass_app
def vault(app: App, source: str, options: MigrateOptions, *, prune: bool = False) -> int:
    """Copy from HashiCorp Vault or OpenBao.

    VAULT_ADDR, VAULT_TOKEN (or `vault login`), VAULT_NAMESPACE, VAULT_CACERT, VAULT_CLIENT_CERT, VAULT_CLIENT_KEY and
    VAULT_SKIP_VERIFY configure the source. HOLDFAST_* variables and the global options configure the target.

    By default, the whole store is copied: namespaces, mounts, secrets with their versions, policies, identities, MFA
    enforcement, quotas, audit devices, users and roles. The report names what Vault's API does not return. A user or
    role is withheld if a restriction on it cannot be copied. With -path or -to, only secrets are copied.

    \b
    Examples:
      holdfast migrate vault -dry-run
      holdfast migrate vault -source=https://vault.example:8200
      holdfast migrate vault -path=secret/team -to=team/kv -exclude='secret/team/old/*'
    """
    from holdfast.client.cli.migrate.sources import vault_api
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.selection import Selection
    from holdfast.client.migration.vault import VaultSource

    line = ProgressLine()
    with vault_api(app, source, line.print_message) as api:
        return _run(
            app.without_vault_variables(),
            VaultSource(api, Selection(options.path, options.to, options.exclude)),
            options,
            line,
            prune=prune,
        )


@migrate.command(cls=Command, context_settings=SETTINGS)
@click.option("--source", default="", metavar="URL", help="Custom Secrets Manager endpoint URL.")
@click.option(
    "--region", default="", metavar="REGION", help="AWS region of the secrets.  [default: AWS_REGION, or the profile's]"
)
@click.option("--profile", default="", metavar="NAME", help="AWS profile in ~/.aws/config.  [default: AWS_PROFILE]")
@click.option("--keep-names", is_flag=True, help="Preserve leading, trailing and repeated slashes for the AWS API.")
@_text_field
@_options
@pass_app
def aws(
    app: App, source: str, region: str, profile: str, text_field: str, options: MigrateOptions, *, keep_names: bool
) -> int:
    """Copy from AWS Secrets Manager.

    Credentials are found as the AWS CLI finds them. A secret that is a JSON object keeps its keys. Any other string is
    stored under the -text-field key, and binary data under that key with the suffix _base64. Tags and the description
    become custom metadata. -path filters by name prefix.

    Holdfast's AWS API returns the same version IDs, staging labels and strings. The report names each exception.

    \b
    Examples:
      holdfast migrate aws -region=eu-central-1 -dry-run
      holdfast migrate aws -region=eu-central-1 -prefix=prod/ -to=secret/aws
    """
    from holdfast.client.cli.migrate.sources import aws_client
    from holdfast.client.migration.aws import AwsSource

    return _run(
        app, AwsSource(aws_client(source, region, profile), _names(options, text_field, keep_names=keep_names)), options
    )


@migrate.command(cls=Command, context_settings=SETTINGS)
@click.option("--source", required=True, metavar="URL", help="URL of the key vault: https://NAME.vault.azure.net.")
@click.option("--exact", is_flag=True, help="Preserve strings, version IDs, content types and dates for the Azure API.")
@_text_field
@_options
@pass_app
def azure(app: App, source: str, text_field: str, options: MigrateOptions, *, exact: bool = False) -> int:
    """Copy secrets from Azure Key Vault.

    Credentials come from `az login`, a managed identity, or AZURE_CLIENT_ID, AZURE_TENANT_ID and AZURE_CLIENT_SECRET. A
    secret that is a JSON object keeps its keys. Any other string is stored under the -text-field key. Tags, the content
    type and timestamps become custom metadata. -path filters by name prefix.

    Use -exact if applications keep using Azure's SDKs: they then read each version byte for byte, with its ID,
    attributes and tags. The report names the keys, certificates and deleted objects, which are not copied.

    \b
    Examples:
      holdfast migrate azure -source=https://shop.vault.azure.net -dry-run
      holdfast migrate azure -source=https://shop.vault.azure.net -to=secret/azure
    """
    from holdfast.client.cli.migrate.sources import azure_client

    if exact and text_field != "value":
        raise click.UsageError("-exact stores each string unchanged, so it cannot be combined with -text-field.")
    with azure_client(source) as client:
        from holdfast.client.migration.azure import AzureSource, ExactAzureSource

        source_type = ExactAzureSource if exact else AzureSource
        return _run(app, source_type(client, _names(options, text_field)), options)


def _names(options: MigrateOptions, text_field: str, *, keep_names: bool = False) -> CloudSelection:
    from holdfast.client.migration.cloud import CloudSelection

    return CloudSelection(options.path, options.to or "secret", options.exclude, text_field, keep_names)


def _run(
    app: App, source: Source, options: MigrateOptions, line: ProgressLine | None = None, *, prune: bool = False
) -> int:
    from holdfast.client.cli.migrate.output import as_json, as_text
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.run import migrate as carry_out
    from holdfast.client.migration.target import Target

    line = line or ProgressLine()
    timeout: Mapping[str, Any] = {} if app.settings.get("timeout_s") else {"timeout_s": TIMEOUT_S}
    with app.quiet_client(**timeout) as client:
        target = Target(
            client, write=not options.dry_run, overwrite=options.overwrite, trust_times=options.resume, prune=prune
        )
        try:
            report = carry_out(
                source, target, concurrency=options.concurrency, write=not options.dry_run, progress=line.show
            )
        finally:
            line.end()
    app.print_target()
    app.show(as_json(report), lambda: as_text(report))
    return 0 if report.complete else EXIT_REMOTE
