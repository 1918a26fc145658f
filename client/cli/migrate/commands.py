"""`holdfast migrate`: secrets, and who may read them, copied from another store by its API."""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields, replace
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, pass_app
from holdfast.client.cli.errors import EXIT_REMOTE

if TYPE_CHECKING:
    from holdfast.client.cli.migrate.output import ProgressLine
    from holdfast.client.migration.cloud import Names
    from holdfast.client.migration.model import Source

TIMEOUT_S = 120.0
"""How long the target may be away, as while its leader changes."""

_VAULTS = ("VAULT_", "BAO_")


@click.group(cls=Group, context_settings=SETTINGS)
def migrate() -> None:
    """Copy secrets from another store into the cluster, by its API.

    The source is only read. What the target has already is compared and left as it is, so that a run that was
    interrupted goes on when it is started again.

    Exit codes: 0 everything that was selected is in the target; 1 a mistake on this side; 2 something is not, see the
    report.

    \b
    Examples:
      holdfast migrate vault -dry-run
      holdfast migrate aws -region=eu-central-1 -to=secret/aws
      holdfast migrate azure -source=https://myapp.vault.azure.net
    """


@dataclass(frozen=True)
class How:
    """What the flags of every source say."""

    path: str
    to: str
    exclude: tuple[str, ...]
    dry_run: bool
    resume: bool
    overwrite: bool
    concurrency: int


def _options(command: Callable[..., Any]) -> Callable[..., Any]:
    """The flags of every source, given to the command as one `How`."""

    @functools.wraps(command)
    def gathered(*args: Any, **given: Any) -> Any:
        how = How(**{one.name: given.pop(one.name) for one in fields(How)})
        return command(*args, how=how, **given)

    for option in reversed(
        (
            click.option("--path", "--prefix", default="", metavar="PATH", help="Only what begins with this."),
            click.option("--to", default="", metavar="PATH", help="Where in the cluster it goes."),
            click.option("--exclude", multiple=True, metavar="PATTERN", help="Leave out, e.g. 'secret/old/*'."),
            click.option("--dry-run", is_flag=True, help="Change nothing, and show what would be done."),
            click.option("--resume", is_flag=True, help="Take versions with the same number and time for copied."),
            click.option("--overwrite", is_flag=True, help="Put the source's data over what differs."),
            click.option(
                "--concurrency",
                type=click.IntRange(1, 64),
                default=8,
                show_default=True,
                metavar="NUMBER",
                help="How many secrets are copied at once.",
            ),
        )
    ):
        gathered = option(gathered)
    return gathered


_text_field = click.option(
    "--text-field", default="value", show_default=True, metavar="NAME", help="The member for what is no JSON object."
)


@migrate.command(cls=Command, context_settings=SETTINGS)
@click.option("--source", default="", metavar="URL", help="The source.  [default: VAULT_ADDR]")
@_options
@pass_app
def vault(app: App, source: str, how: How) -> int:
    """Copy from HashiCorp Vault or OpenBao.

    VAULT_ADDR, VAULT_TOKEN (or `vault login`), VAULT_NAMESPACE, VAULT_CACERT, VAULT_CLIENT_CERT, VAULT_CLIENT_KEY and
    VAULT_SKIP_VERIFY describe the source here; HOLDFAST_* and the flags of every command the target.

    Without -path and -to everything is copied that Holdfast has too: mounts, secrets with their versions, policies,
    users, roles and namespaces. With them only secrets are.

    \b
    Examples:
      holdfast migrate vault -dry-run
      holdfast migrate vault -source=https://vault.example:8200
      holdfast migrate vault -path=secret/team -to=team/kv -exclude='secret/team/old/*'
    """
    from holdfast.client.cli.migrate.output import ProgressLine
    from holdfast.client.cli.migrate.sources import vault_api
    from holdfast.client.migration.selection import Selection
    from holdfast.client.migration.vault import VaultSource

    own = {name: value for name, value in app.environment.items() if not name.startswith(_VAULTS)}
    line = ProgressLine()
    with vault_api(app, source, line.say) as api:
        return _run(
            replace(app, environment=own), VaultSource(api, Selection(how.path, how.to, how.exclude)), how, line
        )


@migrate.command(cls=Command, context_settings=SETTINGS)
@click.option("--source", default="", metavar="URL", help="Another endpoint than AWS's own.")
@click.option("--region", default="", metavar="REGION", help="Of the secrets.  [default: AWS_REGION, or the profile's]")
@click.option("--profile", default="", metavar="NAME", help="Of ~/.aws/config.  [default: AWS_PROFILE]")
@_text_field
@_options
@pass_app
def aws(app: App, source: str, region: str, profile: str, text_field: str, how: How) -> int:
    """Copy from AWS Secrets Manager.

    Credentials come from where the AWS command finds them. A secret that is a JSON object becomes its members, any
    other text the member that -text-field names, and binary data the same with _base64 after it. Tags, description and
    stages become custom metadata. -path is what the names begin with.

    \b
    Examples:
      holdfast migrate aws -region=eu-central-1 -dry-run
      holdfast migrate aws -region=eu-central-1 -prefix=prod/ -to=secret/aws
    """
    from holdfast.client.cli.migrate.sources import aws_client
    from holdfast.client.migration.aws import AwsSource

    return _run(app, AwsSource(aws_client(source, region, profile), _names(how, text_field)), how)


@migrate.command(cls=Command, context_settings=SETTINGS)
@click.option("--source", required=True, metavar="URL", help="The vault, https://NAME.vault.azure.net.")
@_text_field
@_options
@pass_app
def azure(app: App, source: str, text_field: str, how: How) -> int:
    """Copy from Azure Key Vault: its secrets.

    The identity is the one of `az login`, of the machine, or of AZURE_CLIENT_ID, AZURE_TENANT_ID and
    AZURE_CLIENT_SECRET. A secret that is a JSON object becomes its members, any other text the member that -text-field
    names. Tags, content type and times become custom metadata. -path is what the names begin with.

    \b
    Examples:
      holdfast migrate azure -source=https://shop.vault.azure.net -dry-run
      holdfast migrate azure -source=https://shop.vault.azure.net -to=secret/azure
    """
    from holdfast.client.cli.migrate.sources import azure_client

    with azure_client(source) as client:
        from holdfast.client.migration.azure import AzureSource

        return _run(app, AzureSource(client, _names(how, text_field)), how)


def _names(how: How, text_field: str) -> Names:
    from holdfast.client.migration.cloud import Names

    return Names(how.path, how.to or "secret", how.exclude, text_field)


def _run(app: App, source: Source, how: How, line: ProgressLine | None = None) -> int:
    from holdfast.client.cli.migrate.output import ProgressLine, as_json, as_text
    from holdfast.client.migration.run import migrate as carry_out
    from holdfast.client.migration.target import Target

    line = line or ProgressLine()
    timeout: Mapping[str, Any] = {} if app.settings.get("timeout_s") else {"timeout_s": TIMEOUT_S}
    with app.quiet_client(**timeout) as client:
        target = Target(client, write=not how.dry_run, overwrite=how.overwrite, trust_times=how.resume)
        try:
            report = carry_out(source, target, concurrency=how.concurrency, write=not how.dry_run, progress=line.show)
        finally:
            line.end()
    app.show(as_json(report), lambda: as_text(report))
    return 0 if report.complete else EXIT_REMOTE
