"""`holdfast azure-vault`: manages the mounts, roles and network rules of an Azure vault together."""

import ipaddress
import re
from collections.abc import Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.azure_vault.output import describe_change, format_changes, format_vault
from holdfast.client.cli.azure_vault.plan import Change, VaultSettings, plan_changes
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.output.errors import Declined
from holdfast.client.cli.output.formats import Format
from holdfast.client.local_errors import LocalError
from holdfast.common.azure_vault import PATH, RETENTION_DAYS_MAX, RETENTION_DAYS_MIN, ROLE_PREFIX, VaultState
from holdfast.proto.errors import HoldfastError, NotFound

if TYPE_CHECKING:
    from holdfast.client.sync import Client


@click.group("azure-vault", cls=Group, context_settings=SETTINGS)
def azure_vault() -> None:
    """Create, adopt and inspect the vaults of the Azure Key Vault API.

    Each namespace has one vault. NAME selects a child of the current namespace, whose host name is NAME under the
    `azure.domain` of node.yaml.

    \b
    Examples:
      holdfast azure-vault apply -purge-protection production-kv
      holdfast azure-vault show production-kv
    """


@azure_vault.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", required=False)
@click.option(
    "--retention-days",
    type=click.IntRange(RETENTION_DAYS_MIN, RETENTION_DAYS_MAX),
    metavar="DAYS",
    help="How long deleted objects can be recovered; 90 in a new vault.",
)
@click.option("--purge-protection", is_flag=True, help="Forbid purging before the retention ends. Irreversible.")
@click.option(
    "--cidr",
    "cidrs",
    multiple=True,
    metavar="NETWORK",
    help="Network to allow. Can be repeated. The list replaces the previous one, and is only staged without -enforce.",
)
@click.option(
    "--enforce/--no-enforce",
    default=None,
    help="Deny addresses outside the given or staged networks, or stop denying them and keep the list staged.",
)
@click.option(
    "--managed-identity-role",
    "roles",
    multiple=True,
    metavar="ROLE",
    help="JWT role whose tokens are accepted as bearer tokens. Can be repeated. Replaces the list; '' clears it.",
)
@click.option(
    "--add-managed-identity-role",
    "added_roles",
    multiple=True,
    metavar="ROLE",
    help="JWT role to append to the list for managed identities, which keeps its other roles. Can be repeated.",
)
@click.option("--dry-run", is_flag=True, help="Show the changes without making them.")
@yes_option
@pass_app
def apply(
    app: App,
    name: str | None,
    *,
    retention_days: int | None,
    purge_protection: bool,
    cidrs: tuple[str, ...],
    enforce: bool | None,
    roles: tuple[str, ...],
    added_roles: tuple[str, ...],
    dry_run: bool,
    yes: bool,
) -> None:
    """Create, adopt or update a vault.

    Creates the namespace and the mounts that are missing, writes Azure's built-in roles as policies, and applies each
    setting to secrets, keys and certificates. An omitted setting stays as it is. If the command is interrupted, run it
    again.

    The changes are listed first. Adopting existing mounts, or replacing an edited role, needs a confirmation or -yes.

    \b
    Examples:
      holdfast azure-vault apply -dry-run
      holdfast azure-vault apply -retention-days=30 -purge-protection -cidr=10.1.0.0/24 -enforce production-kv
    """
    settings = VaultSettings(
        retention_days=retention_days,
        purge_protection=purge_protection,
        cidrs=_parse_networks(cidrs),
        enforce=enforce,
        managed_identity_roles=[role.lower() for role in roles if role] if roles else None,
        added_managed_identity_roles=[role.lower() for role in added_roles if role],
    )
    prefix = _to_prefix(name)
    with app.quiet_client() as client:
        state, creation = _read_or_plan_namespace(client, name)
        changes = plan_changes(state, settings)
        preview = [describe_change(change) for change in (*creation, *changes)]
        if name and not state.domain:
            app.caution("Azure's clients cannot reach a namespace until azure.domain is set in node.yaml.")
        if preview:
            click.echo(format_changes(preview), err=app.format is not Format.TABLE)
        if preview and dry_run:
            app.show({"changes": preview, "applied": False}, lambda: "Nothing was changed.")
            return
        _confirm(app, changes, yes=yes)
        _send(app, client, "", creation)
        _send(app, client, prefix, changes)
        state = _read(client, prefix)
    for problem in state.problems:
        app.caution(problem)
    if enforce is False and (state.has_parent_rules or any(mount.broader_cidrs for mount in state.mounts)):
        app.caution("a broader network rule still applies: see `holdfast network-rule list` here and in the parents.")
    summary = "The changes were applied." if preview else "There is nothing to change."
    app.show({"changes": preview, "applied": not dry_run}, lambda: summary)


@azure_vault.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", required=False)
@pass_app
def show(app: App, name: str | None) -> None:
    """Show a vault's settings, and what they leave uncovered.

    The token needs read and sudo on sys/azure-vault.

    \b
    Example:
      holdfast azure-vault show production-kv
    """
    with app.grpc_client() as client:
        state = _read(client, _to_prefix(name))
    app.show(asdict(state), lambda: format_vault(state))


@azure_vault.command(cls=Command, context_settings=SETTINGS)
@click.argument("role")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@pass_app
def policy(app: App, role: str, names: tuple[str, ...]) -> None:
    """Print a policy that grants a built-in role in several vaults.

    It is for an application that logs in at their parent namespace.

    \b
    Example:
      holdfast azure-vault policy key-vault-secrets-user shop billing
    """
    with app.grpc_client() as client:
        policies = {known.name: known.policy for known in _read(client, "").roles}
    document = policies.get(ROLE_PREFIX + role.removeprefix(ROLE_PREFIX))
    if document is None:
        raise LocalError(f"there is no such role. Use one of {', '.join(policies)}.")
    _header, _, rules = document.partition("\n")
    text = "".join(rules.replace('path "', f'path "{_to_prefix(name)}') for name in names)
    app.show({"policy": text}, text.rstrip)


def _to_prefix(name: str | None) -> str:
    if name is None:
        return ""
    if not re.fullmatch(r"[a-z0-9_-]{1,63}", name):
        raise LocalError("a vault's name is part of its host name. Use up to 63 lowercase letters, digits and hyphens.")
    return f"{name}/"


def _parse_networks(cidrs: Sequence[str]) -> list[str]:
    """Return the networks as the cluster stores them."""
    try:
        return [str(ipaddress.ip_network(text.strip(), strict=False)) for flag in cidrs for text in flag.split(",")]
    except ValueError:
        raise LocalError("-cidr must be a network, such as 10.1.0.0/24, or an address.", field="cidr") from None


def _read(client: Client, prefix: str) -> VaultState:
    try:
        return VaultState.parse(client.logical.read(prefix + PATH).data or {})
    except NotFound as error:
        raise NotFound(
            "the vault's namespace does not exist in this cluster, or the node is older than this command: see"
            " `holdfast namespace list` and `holdfast status`"
        ) from error


def _read_or_plan_namespace(client: Client, name: str | None) -> tuple[VaultState, list[Change]]:
    """Return a vault's state and, if its namespace is missing, the change in the parent that creates it."""
    try:
        return _read(client, _to_prefix(name)), []
    except NotFound:
        if name is None:
            raise
    return _read(client, "").of_new_namespace(), [Change(f"create the namespace {name}", f"sys/namespaces/{name}", {})]


def _confirm(app: App, changes: Sequence[Change], *, yes: bool) -> None:
    needs_consent = any(change.needs_consent for change in changes)
    if needs_consent and not yes and not app.interactive:
        raise Declined("Nothing was changed, because existing mounts or policies are affected. To proceed, add -yes.")
    if needs_consent or any(change.is_irreversible for change in changes):
        app.confirm("Apply these changes?", yes=yes)


def _send(app: App, client: Client, prefix: str, changes: Sequence[Change]) -> None:
    for change in changes:
        try:
            if change.data is None:
                client.logical.delete(prefix + change.path)
            else:
                client.logical.write(prefix + change.path, change.data)
        except HoldfastError:
            app.caution(f"stopped at {prefix}{change.path}. Earlier changes remain, and repeating the command resumes.")
            raise
