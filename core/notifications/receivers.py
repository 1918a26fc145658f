"""The API's settings that decide who receives messages: the allowed destinations, and a subscription's receiver."""

from collections.abc import Mapping

from msgspec.structs import replace

from holdfast.core.notifications import destinations, transport
from holdfast.core.notifications.ownership import check_owners_rights
from holdfast.core.notifications.records import DESTINATIONS, Destinations, Subscription
from holdfast.core.outbound.tls_contexts import TlsSettings, shared_context
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    IfEmpty,
    Response,
    StorageView,
    Text,
    Texts,
    presentation,
    records,
)
from holdfast.core.plugin.forms import Networks
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unimplemented

AUTHORIZATION_DROPPED = (
    "the Authorization header was dropped, because the host has changed, or the token's entity or policies are not"
    " those of the previous owner. If the receiver needs it, send authorization with url"
)

DESTINATION_FIELDS: Mapping[str, Field] = {
    "allowed_hosts": Texts(
        "Hosts that URLs may name, such as *.example.com or example.com:8443.",
        default=None,
        count_max=256,
        if_empty=IfEmpty.NOTHING,
    ),
    "allowed_networks": Networks(
        "CIDR blocks that hosts may resolve to, besides public addresses.", default=None, if_empty=IfEmpty.NOTHING
    ),
    "proxied_hosts": Texts(
        "Allowed hosts that are reached through outbound_proxy, which resolves them. No patterns.",
        default=None,
        count_max=256,
        if_empty=IfEmpty.NOTHING,
    ),
}

RECEIVER_FIELDS: Mapping[str, Field] = {
    "url": Text("The receiver's HTTPS URL. Setting it makes the caller the owner.", secret=True, bytes_max=2048),
    "ca_cert": Text(
        "PEM certificates of the receiver's CA. Only together with url.",
        default=None,
        bytes_max=16384,
        value_format=presentation.Format.MULTILINE,
    ),
    "authorization": Text(
        "The value of the Authorization header. Only together with url.",
        default=None,
        secret=True,
        bytes_max=8192,
        pattern=r"[!-~]([ -~]*[!-~])?",
        rule="one line of ASCII without spaces at its ends, such as Bearer TOKEN",
    ),
    "remove_authorization": Boolean("Send no Authorization header any more. Only together with url.", default=False),
}


async def load_destinations(tree: StorageView) -> Destinations:
    """Return where messages may be sent."""
    return await records.find(tree, DESTINATIONS, Destinations) or Destinations()


async def read_destinations(ctx: HandlerContext, tree: StorageView) -> Response:
    """Handle a read of `config`."""
    _require_root(ctx)
    return _to_response(await load_destinations(tree))


async def write_destinations(ctx: HandlerContext, tree: StorageView) -> Response:
    """Handle a write of `config`. A host that is no longer allowed also leaves `proxied_hosts`."""
    _require_root(ctx)
    stored = await load_destinations(tree)
    if ctx.data["allowed_hosts"] is not None:
        stored = replace(stored, hosts=destinations.parse_hosts(ctx.data["allowed_hosts"]))
    if ctx.data["allowed_networks"] is not None:
        stored = replace(stored, networks=tuple(ctx.data["allowed_networks"]))
    if ctx.data["proxied_hosts"] is None:
        proxied = destinations.select_allowed(stored, stored.proxied_hosts)
    else:
        proxied = destinations.parse_proxied_hosts(stored, ctx.data["proxied_hosts"])
    stored = replace(stored, proxied_hosts=proxied)
    records.save(tree, DESTINATIONS, stored)
    return _to_response(stored)


async def apply_receiver(ctx: HandlerContext, tree: StorageView, before: Subscription) -> Subscription:
    """Return a subscription with the request's URL, CA and header. If there is a URL, the caller must become owner."""
    url, authorization = ctx.data["url"], _read_authorization(ctx)
    ca_cert = before.ca_cert if ctx.data["ca_cert"] is None else ctx.data["ca_cert"]
    if not url:
        if ca_cert != before.ca_cert:
            raise InvalidArgument("ca_cert decides who receives the messages: send url with it", field="ca_cert")
        if authorization or (authorization is not None and before.authorization):
            raise InvalidArgument(
                "authorization can decide who receives the messages: send url with it", field="authorization"
            )
        return before
    destinations.check_url(url)
    if not destinations.allows_url(await load_destinations(tree), url):
        raise FailedPrecondition(transport.HOST_NOT_ALLOWED)
    if ca_cert:
        _check_ca(ca_cert)
    after = replace(before, url=url, ca_cert=ca_cert)
    if authorization is None:
        authorization = before.authorization if _keeps_authorization(ctx, before, after) else ""
    return replace(after, authorization=authorization)


def _read_authorization(ctx: HandlerContext) -> str | None:
    """Return the header that a write sets, "" if it removes the header, or None. Raises InvalidArgument."""
    authorization: str | None = ctx.data["authorization"]
    if authorization == "":  # as from an unset variable
        raise InvalidArgument(
            "authorization is empty: send the header's value, or remove_authorization", field="authorization"
        )
    if not ctx.data["remove_authorization"]:
        return authorization
    if authorization is not None:
        raise InvalidArgument("send either authorization or remove_authorization", field="remove_authorization")
    return ""


def _keeps_authorization(ctx: HandlerContext, before: Subscription, after: Subscription) -> bool:
    """A new owner might receive the header at another path of a shared host, after this write or a later one."""
    try:
        check_owners_rights(ctx, before.owner)
    except PermissionDenied:
        return False
    return destinations.host_of(before.url) == destinations.host_of(after.url)


def _to_response(stored: Destinations) -> Response:
    data = {
        "allowed_hosts": list(stored.hosts),
        "allowed_networks": list(stored.networks),
        "proxied_hosts": list(stored.proxied_hosts),
    }
    warnings = tuple(
        f"{host} is contacted directly, because this node has no outbound_proxy, or exempts the host from it"
        for host in stored.proxied_hosts
        if transport.find_proxy(f"https://{host}") is None
    )
    return Response(data=data, warnings=warnings)


def _check_ca(ca_cert: str) -> None:
    try:
        if "PRIVATE KEY" not in ca_cert:
            shared_context(TlsSettings(ca_cert))
            return
    except OSError, ValueError:
        pass
    raise InvalidArgument("ca_cert must be certificates in PEM format, without a private key", field="ca_cert")


def _require_root(ctx: HandlerContext) -> None:
    if not ctx.scope.is_root:
        raise Unimplemented("the root namespace allows the destinations of all namespaces: send the request there")
