"""`holdfast notification`: sends change events, and what needs attention, to HTTPS endpoints."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import IO, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.formats import pairs, table
from holdfast.client.local_errors import LocalError
from holdfast.client.notifications import Notifications
from holdfast.common.text_files import decode_text
from holdfast.proto.errors import InvalidArgument

_SHOWN_ONCE = "Give this signing secret to the receiver. It cannot be read again."


@click.group(cls=Group, context_settings=SETTINGS)
def notification() -> None:
    """Send changes and expiry warnings to webhooks and chats.

    A subscription sends events, such as a KV write or a static role's rotation, and the items that enter or leave
    `operator attention`. A message never contains a secret's value.

    \b
    Examples:
      holdfast notification allow -host=deploy.example.com
      holdfast notification write deploy -url=@url.txt -path='secret/shop/*'
      holdfast notification test deploy
    """


@notification.command(cls=Command, context_settings=SETTINGS)
@click.option("--host", "hosts", multiple=True, metavar="HOST[:PORT]", help="Host to allow. Can be repeated.")
@click.option(
    "--proxied-host",
    "proxied_hosts",
    multiple=True,
    metavar="HOST[:PORT]",
    help="Host to allow, and to reach through outbound_proxy. Can be repeated.",
)
@click.option("--network", "networks", multiple=True, metavar="CIDR", help="Private network to allow. Can be repeated.")
@pass_app
def allow(app: App, hosts: tuple[str, ...], proxied_hosts: tuple[str, ...], networks: tuple[str, ...]) -> None:
    """Replace the destinations that subscriptions may use.

    A URL needs an allowed host, and that must resolve to a public address or into an allowed network. The name of a
    proxied host is left to the proxy. -host='' allows nothing. Needs sudo in the root namespace.

    \b
    Examples:
      holdfast notification allow -host=hooks.slack.com -host='*.example.com:8443' -network=10.20.0.0/16
      holdfast notification allow -proxied-host=hooks.slack.com
    """
    if not (hosts or proxied_hosts):
        raise click.UsageError("Missing option '--host' or '--proxied-host'.")
    with _connect(app) as notifications:
        data = notifications.allow(list(hosts), list(networks), proxied_hosts=list(proxied_hosts))
    app.show(data, lambda: pairs(data))


@notification.command(cls=Command, context_settings=SETTINGS)
@pass_app
def destinations(app: App) -> None:
    """Show the destinations that subscriptions may use.

    \b
    Example:
      holdfast notification destinations
    """
    with _connect(app) as notifications:
        data = notifications.read_destinations()
    app.show(data, lambda: pairs(data))


@notification.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@click.option("--url", metavar="URL", help="The receiver's HTTPS URL, @FILE, or - for standard input.")
@click.option("--receiver-ca", type=click.File("rb"), metavar="FILE", help="The receiver's CA (PEM). Needs -url.")
@click.option(
    "--authorization",
    metavar="VALUE",
    help="The Authorization header's value, @FILE, or - for standard input. Needs -url.",
)
@click.option("--remove-authorization", is_flag=True, help="Send no Authorization header any more. Needs -url.")
@click.option("--message-format", type=click.Choice(["standard", "slack"]), help="The form of the messages.")
@click.option("--type", "types", multiple=True, metavar="PATTERN", help="Type to send. Can be repeated.")
@click.option("--path", "paths", multiple=True, metavar="PATTERN", help="Path to report on. Can be repeated.")
@click.option("--paused", type=bool, metavar="true|false", help="Whether messages wait instead of being sent.")
@pass_app
def write(
    app: App,
    name: str,
    url: str | None,
    receiver_ca: IO[bytes] | None,
    authorization: str | None,
    remove_authorization: bool,  # noqa: FBT001
    message_format: str | None,
    types: tuple[str, ...],
    paths: tuple[str, ...],
    paused: bool | None,  # noqa: FBT001
) -> None:
    """Create a subscription, or change the given settings.

    By default, a new one selects all paths, and the types of KV and attention, as * does. Name the other types, as in
    -type='database/*'. The signing secret is printed once. The caller who sets the URL becomes the owner, and
    messages name only what the owner may see.

    \b
    Examples:
      holdfast notification write deploy -url=@url.txt -type='kv-v2/data-*' -path='secret/shop/*'
      holdfast notification write owners -url=- -message-format=slack -type='attention/*' -type='expiry/*'
      holdfast notification write deploy -paused=false
    """
    if remove_authorization and authorization is not None:
        raise click.UsageError("Pass either -authorization or -remove-authorization.")
    credentials = _read_credentials(app, url=url, authorization=authorization)
    if credentials.get("url") == "":
        raise InvalidArgument("-url is empty: give the receiver's HTTPS URL", field="url")
    if credentials.get("authorization") == "":
        raise InvalidArgument(
            "-authorization is empty: give the header's value, or pass -remove-authorization", field="authorization"
        )
    ca_cert = None if receiver_ca is None else decode_text(receiver_ca.read(), receiver_ca.name, LocalError)
    with _connect(app) as notifications:
        secret = notifications.write(
            name,
            url=credentials.get("url"),
            ca_cert=ca_cert,
            authorization=credentials.get("authorization"),
            remove_authorization=remove_authorization,
            message_format=message_format,
            types=list(types) or None,
            paths=list(paths) or None,
            paused=paused,
        )
    if secret is None:
        app.print_message(f"The subscription {name} is updated.")
    else:
        _show_secret(app, secret)


@notification.command("list", cls=Command, context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the subscriptions with their state.

    \b
    Example:
      holdfast notification list
    """
    with _connect(app) as notifications:
        found = notifications.list()
    rows = [
        [name, one["state"], one["waiting"], one.get("host", "-"), _name_owner(one), _find_problem(one) or "-"]
        for name, one in found.items()
    ]
    headings = ["Name", "State", "Waiting", "Host", "Owner", "Last Error"]
    app.show(found, lambda: table(headings, rows) if rows else "There are no subscriptions.")


@notification.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@pass_app
def read(app: App, name: str) -> None:
    """Show a subscription and its state.

    \b
    Example:
      holdfast notification read deploy
    """
    with _connect(app) as notifications:
        data = notifications.read(name)
    app.show(data, lambda: _describe(data))


@notification.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@pass_app
def test(app: App, name: str) -> int:
    """Send a test message.

    The exit code is 2 if the receiver did not accept it.

    \b
    Example:
      holdfast notification test deploy
    """
    with _connect(app) as notifications:
        data = notifications.test(name)
    app.show(data, lambda: "Delivered." if data["delivered"] else f"Not delivered: {data['error']}.")
    return 0 if data["delivered"] else EXIT_REMOTE


@notification.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@pass_app
def skip(app: App, name: str) -> None:
    """Skip the message that blocks a failing subscription.

    The receiver gets a gap instead, and then the other waiting messages.

    \b
    Example:
      holdfast notification skip deploy
    """
    with _connect(app) as notifications:
        notifications.skip(name)
    app.print_message("The first waiting message is skipped. The receiver gets a gap instead.")


@notification.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@click.option("--overlap", metavar="DURATION", help="How long the previous secret also signs.  [default: 24h]")
@pass_app
def rotate(app: App, name: str, overlap: str | None) -> None:
    """Replace a subscription's signing secret.

    \b
    Example:
      holdfast notification rotate deploy -overlap=1h
    """
    with _connect(app) as notifications:
        _show_secret(app, notifications.rotate(name, overlap=overlap))


@notification.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@ignored_yes_option
@pass_app
def delete(app: App, name: str) -> None:
    """Delete a subscription and its waiting messages.

    \b
    Example:
      holdfast notification delete deploy
    """
    with _connect(app) as notifications:
        notifications.delete(name)
    app.print_message("Deleted.")


@contextmanager
def _connect(app: App) -> Iterator[Notifications]:
    with app.grpc_client() as client:
        yield Notifications(client)


def _read_credentials(app: App, **options: str | None) -> dict[str, str]:
    """Return the values of the given options, each of which may name a file or standard input."""
    arguments = tuple(f"{name}={value}" for name, value in options.items() if value is not None)
    return {name: str(value).strip() for name, value in app.data(arguments).fields.items()}


def _name_owner(subscription: Mapping[str, Any]) -> str:
    return str(subscription.get("owner_name") or subscription["owner"])


def _find_problem(subscription: Mapping[str, Any]) -> str:
    return subscription["last_error"] or ("has warnings: see `read`" if subscription.get("warnings") else "")


def _describe(subscription: Mapping[str, Any]) -> str:
    shown = {
        **subscription,
        "types": subscription["types"] or ["*"],
        "paths": subscription["paths"] or ["*"],
        "ca_cert": "set" if subscription["ca_cert"] else "",
    }
    warnings = [f"Warning: {text}" for text in shown.pop("warnings", ())]
    return "\n\n".join([pairs(shown), *warnings])


def _show_secret(app: App, secret: str) -> None:
    data = {"signing_secret": secret}
    app.show(data, lambda: f"{pairs(data)}\n\n{_SHOWN_ONCE}")
