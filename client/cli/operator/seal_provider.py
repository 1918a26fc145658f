"""`holdfast operator seal-provider`: manages auto-unseal providers."""

from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.input.data import named_values
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.formats import pairs, table, timestamp
from holdfast.client.local_errors import LocalError
from holdfast.client.seal_provider_results import HEALTHY, SealProvider, SealProviderHealth, SealProviderList

_FOR_DEVELOPMENT = "An age provider's key is stored on the node itself, so it is for development only."


@click.group("seal-provider", cls=Group, context_settings=SETTINGS)
def seal_provider() -> None:
    """Manage auto-unseal providers.

    A provider holds a key that wraps an additional copy of the root key, so that a node with `seal.on_quorum_return:
    auto` unseals automatically. The key shares always work too.

    \b
    Example:
      holdfast operator seal-provider list
    """


@seal_provider.command(context_settings=SETTINGS)
@click.option(
    "--type",
    "kind",
    required=True,
    metavar="TYPE",
    help="Provider type: transit, awskms, azurekeyvault, gcpckms, pkcs11 or age.",
)
@click.option("--name", required=True, metavar="NAME", help="Provider name, matching seal.providers in each node.yaml.")
@click.option(
    "--priority",
    type=click.IntRange(1, 1000),
    default=100,
    show_default=True,
    help="Providers with lower values are tried first.",
)
@click.argument("parameters", nargs=-1, metavar="[KEY=VALUE]...")
@pass_app
def add(app: App, kind: str, name: str, priority: int, parameters: tuple[str, ...]) -> None:
    """Add an auto-unseal provider.

    The leader first checks that the provider can wrap and unwrap the root key. Credentials are not parameters: each
    node has its own, under seal.providers in its node.yaml.

    \b
    transit        address=https://HOST:8200 key=NAME [mount=transit] [namespace=NS]
    awskms         key_id=ID [region=REGION] [endpoint=URL]
    azurekeyvault  vault=NAME key=NAME
    gcpckms        project=ID region=REGION key_ring=NAME crypto_key=NAME
    pkcs11         token=LABEL key=LABEL
    age            [recipient=age1...]           for development only

    \b
    Examples:
      holdfast operator seal-provider add -type=awskms -name=kms -priority=1 key_id=alias/holdfast region=eu-central-1
      holdfast operator seal-provider add -type=pkcs11 -name=hsm -priority=2 token=holdfast key=seal
    """
    values = _parameters(parameters)
    with app.grpc_client() as client:
        provider = client.seal_providers.add(name, type=kind, priority=priority, parameters=values)
    if provider.development:
        app.warn_on_terminal(_FOR_DEVELOPMENT)
    app.show(_facts(provider), lambda: f"{provider.name} was added; every node now checks its health.")


@seal_provider.command(context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.seal_providers)
@ignored_yes_option
@pass_app
def remove(app: App, name: str) -> None:
    """Remove an auto-unseal provider.

    Its key can no longer unseal any node. The key shares still can. If the nodes' files declare the provider, `apply`
    adds it again.

    \b
    Example:
      holdfast operator seal-provider remove kms
    """
    with app.grpc_client() as client:
        client.seal_providers.remove(name)
    app.print_message(f"{name} was removed. If a file declares it, `seal-provider apply` adds it again.")


@seal_provider.command(context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.seal_providers)
@pass_app
def apply(app: App, name: str) -> None:
    """Move a provider to its declared key.

    This confirms a difference between the nodes' files and the cluster that the leader does not apply by itself. A
    provider that no file declares moves to the current version of its key. The old wrap stays until every member has
    verified the new one.

    \b
    Example:
      holdfast operator seal-provider apply kms
    """
    with app.grpc_client() as client:
        client.logical.write(f"sys/seal-provider/{name}/apply", {})
    app.print_message(f"{name} has a new wrap. Keep any old key enabled while `holdfast status` says so.")


@seal_provider.command(context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.seal_providers)
@pass_app
def finish(app: App, name: str) -> None:
    """Drop a provider's old wrap without waiting.

    A member that cannot use the new key then needs another provider or the unseal keys.

    \b
    Example:
      holdfast operator seal-provider finish kms
    """
    with app.grpc_client() as client:
        client.logical.write(f"sys/seal-provider/{name}/finish", {})
    app.print_message(f"{name} has only its newest wrap.")


@seal_provider.command("list", context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the providers and their health on each node.

    \b
    Examples:
      holdfast operator seal-provider list
      holdfast operator seal-provider list -format=json
    """
    with app.grpc_client() as client:
        listing = client.seal_providers.list()
    app.show(_list_facts(listing), lambda: _list_text(listing))


@seal_provider.command(context_settings=SETTINGS)
@click.argument("name", shell_complete=completers.seal_providers)
@pass_app
def test(app: App, name: str) -> None:
    """Check a provider's health from one node.

    -address selects the node. The exit code is 2 if the provider is unhealthy.

    \b
    Example:
      holdfast operator seal-provider test kms -address=10.0.0.2:8200
    """
    with app.grpc_client() as client:
        tested = client.seal_providers.test(name)
    facts = {"node_id": tested.node_id, **health_facts(tested.provider)}
    app.show(facts, lambda: pairs({"Node": tested.node_id, **_health_row(tested.provider)}))
    if tested.provider.health != HEALTHY:
        click.get_current_context().exit(EXIT_REMOTE)


def health_facts(provider: SealProviderHealth) -> dict[str, Any]:
    """Return a provider's health as it appears in JSON output."""
    return {
        "name": provider.name,
        "type": provider.type,
        "priority": provider.priority,
        "health": provider.health,
        "last_check": timestamp(provider.last_check),
        "last_success": timestamp(provider.last_success),
        "duration_seconds": provider.duration.total_seconds(),
        "development": provider.development,
        "message": provider.message or None,
    }


def health_text(provider: SealProviderHealth) -> str:
    """Summarize a provider's health in one line."""
    summary = f"{provider.name} ({provider.type}): {provider.health}"
    return f"{summary}, for development only" if provider.development else summary


def _health_row(provider: SealProviderHealth) -> dict[str, object]:
    return {
        "Provider": provider.name,
        "Type": provider.type,
        "Health": provider.health,
        "Last Check": provider.last_check,
        "Last Success": provider.last_success,
        "Reason": provider.message or "none",
    }


def _facts(provider: SealProvider) -> dict[str, Any]:
    return {
        "name": provider.name,
        "type": provider.type,
        "priority": provider.priority,
        "parameters": dict(provider.parameters),
        "enrolled_time": timestamp(provider.enrolled_time),
        "enrolled_by": provider.enrolled_by,
        "development": provider.development,
    }


def _list_facts(listing: SealProviderList) -> dict[str, Any]:
    members = [
        {
            "node_id": member.node_id,
            "error": member.error or None,
            "providers": [health_facts(provider) for provider in member.providers],
        }
        for member in listing.members
    ]
    return {"data": {"providers": [_facts(provider) for provider in listing.providers], "members": members}}


def _list_text(listing: SealProviderList) -> str:
    if not listing.providers:
        return "No auto-unseal providers are configured; nodes are unsealed with key shares."
    headings = ("Name", "Type", "Priority", "Node", "Health", "Last Check", "Last Success", "Reason")
    rows: list[tuple[object, ...]] = []
    for provider in listing.providers:
        columns: tuple[object, ...] = (provider.name, provider.type, provider.priority)
        for member in listing.members:
            health = next((each for each in member.providers if each.name == provider.name), None)
            if health is None:
                rows.append(
                    (*columns, member.node_id, "unknown", None, None, member.error or "not yet checked by this node")
                )
            else:
                rows.append(
                    (*columns, member.node_id, health.health, health.last_check, health.last_success, health.message)
                )
    text = table(headings, rows)
    return f"{text}\n\n{_FOR_DEVELOPMENT}" if any(provider.development for provider in listing.providers) else text


def _parameters(arguments: tuple[str, ...]) -> dict[str, str]:
    values = named_values(arguments, "a parameter as key=value", field="parameters")
    if len(values) < len(arguments):
        raise LocalError("a parameter is given twice.", field="parameters")
    return values
