"""`sys/notifications`: a namespace's subscriptions, and the destinations that the root namespace allows."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from msgspec.structs import replace

from holdfast.cluster.runtime import Runtime
from holdfast.common.globs import matches_glob
from holdfast.core.imports.state import check_activated
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.notifications import destinations, payloads, transport
from holdfast.core.notifications.messages import ADDED, REMOVED, TEST, Format, Message
from holdfast.core.notifications.ownership import Ownership, check_owners_rights
from holdfast.core.notifications.records import (
    DESTINATIONS,
    MOUNT,
    PROGRESS,
    SUBSCRIPTIONS,
    Destinations,
    Position,
    Progress,
    Subscription,
    state_of,
    subscription_path,
)
from holdfast.core.notifications.rights import OwnerRights
from holdfast.core.outbound.tls_contexts import TlsSettings, shared_context
from holdfast.core.plugin import (
    Boolean,
    Duration,
    FeatureLevel,
    Field,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
    presentation,
    records,
)
from holdfast.core.plugin.effects import Check, Effect
from holdfast.core.plugin.forms import Networks
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import all_names
from holdfast.core.plugin.requester import requester_of
from holdfast.core.strict_requests.fields import FilterTexts, without_blank
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unimplemented
from holdfast.storage.transaction import Transaction

PER_NAMESPACE_MAX = 100
PER_CLUSTER_MAX = 500

TEST_TIMEOUT_S = 5.0
"""Shorter than a client's usual deadline."""

_GLOBS_MAX = 32
_GLOB_CHARS_MAX = 256

_WRITE = Effect("subscription.write", "update subscriptions/{name}")

_NAME = Text("", pattern=r"[\w.-]{1,64}", rule="up to 64 letters, digits, dots, underscores and hyphens")
_CAPTURES = {"name": "Name of the subscription."}

_DESTINATIONS: Mapping[str, Field] = {
    "allowed_hosts": Texts(
        "Hosts that URLs may name, such as *.example.com or example.com:8443.",
        default=None,
        count_max=256,
        if_empty=IfEmpty.NOTHING,
    ),
    "allowed_networks": Networks(
        "CIDR blocks that hosts may resolve to, besides public addresses.", default=None, if_empty=IfEmpty.NOTHING
    ),
}

_SUBSCRIPTION: Mapping[str, Field] = {
    "url": Text("The receiver's HTTPS URL. Setting it makes the caller the owner.", secret=True, bytes_max=2048),
    "ca_cert": Text(
        "PEM certificates of the receiver's CA. Only together with url.",
        default=None,
        bytes_max=16384,
        value_format=presentation.Format.MULTILINE,
    ),
    "format": Text("The form of the messages.", choices=tuple(one.value for one in Format)),
    "types": FilterTexts("Patterns of the types to send, or * for all.", default=None, count_max=_GLOBS_MAX),
    "paths": FilterTexts("Patterns of the paths to report on, or * for all.", default=None, count_max=_GLOBS_MAX),
    "paused": Boolean("Whether messages wait instead of being sent."),
}

_ROTATE: Mapping[str, Field] = {
    "overlap": Duration("How long the previous secret also signs.", default=24 * 3600, maximum=30 * 24 * 3600)
}


class NotificationsEngine:
    """Serves `sys/notifications`. prepare: `Notifier.prepare_subscription`. rights: returns the notifier's."""

    type = "notifications"
    help = "Subscriptions that send change events, and what needs attention, to HTTPS endpoints."
    sole_routes = (
        "config",
        "subscriptions",
        "subscriptions/{name}",
        "subscriptions/{name}/rotate",
        "subscriptions/{name}/test",
    )

    def __init__(
        self,
        event_types: Sequence[str],
        prepare: Callable[[Transaction], Awaitable[Position]],
        check_side_effects: Callable[[], None],
        rights: Callable[[], OwnerRights],
        runtime: Runtime,
    ) -> None:
        self._ownership = Ownership(event_types, rights)
        self._event_types = event_types
        self._prepare = prepare
        self._check_side_effects = check_side_effects
        self._runtime = runtime

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount."""
        return [SystemMount(MOUNT, self, Scope.shared)]

    def paths(self) -> Sequence[PathSpec]:
        config = {
            Operation.READ: OperationSpec(_read_destinations, "Read the allowed destinations."),
            Operation.UPDATE: OperationSpec(_write_destinations, "Set the allowed destinations.", _DESTINATIONS),
        }
        listing = {Operation.LIST: OperationSpec(_list, "List the subscriptions with their state.")}
        subscription = {
            Operation.READ: OperationSpec(_read, "Read a subscription and its state."),
            Operation.UPDATE: OperationSpec(self._write, "Create or update a subscription.", _SUBSCRIPTION),
            Operation.DELETE: OperationSpec(_delete, "Delete a subscription and its waiting messages."),
        }
        rotate = {Operation.UPDATE: OperationSpec(_rotate, "Replace the signing secret, and return it.", _ROTATE)}
        test = {Operation.UPDATE: OperationSpec(self._test, "Send a test message.", calls_external=True)}
        return (
            PathSpec("config", config, "The destinations that all namespaces may send to.", sudo=True, tree=True),
            PathSpec("subscriptions", listing, "The subscriptions of this namespace.", tree=True),
            PathSpec(
                "subscriptions/{name}", subscription, "A subscription.", captures=_CAPTURES, exists=_exists, tree=True
            ),
            PathSpec("subscriptions/{name}/rotate", rotate, "Its signing secret.", captures=_CAPTURES, tree=True),
            PathSpec("subscriptions/{name}/test", test, "A test of its receiver.", captures=_CAPTURES, tree=True),
        )

    async def _write(self, ctx: HandlerContext, tree: StorageView) -> Response:
        assert isinstance(tree, Transaction)
        await _check_named(ctx)
        (await tree.feature_level()).require(FeatureLevel.V0_8, "a notification subscription")
        before = await _find(ctx, tree)
        subscription = self._apply_settings(ctx, before or await self._create(ctx, tree))
        if ctx.data["url"]:
            subscription = await self._set_receiver(ctx, tree, subscription)
        elif ctx.data["ca_cert"] not in (None, subscription.ca_cert):
            raise InvalidArgument("ca_cert decides who receives the messages: send url with it", field="ca_cert")
        elif before is not None and (before.types, before.paths) != (subscription.types, subscription.paths):
            check_owners_rights(ctx, before.owner)
        records.save(tree, subscription.storage_path, subscription)
        warnings = await self._ownership.list_warnings(subscription) if ctx.data["url"] else ()
        if before is not None:
            return Response(warnings=warnings)
        return Response(data={"signing_secret": payloads.encode_secret(subscription.key)}, warnings=warnings)

    async def _create(self, ctx: HandlerContext, txn: Transaction) -> Subscription:
        name = _NAME.read(ctx.fields["name"], "name")
        if not ctx.data["url"]:
            raise InvalidArgument("url is missing: a new subscription needs its receiver's HTTPS URL", field="url")
        if len(await _list_names(ctx, txn)) >= PER_NAMESPACE_MAX or await txn.is_full(SUBSCRIPTIONS, PER_CLUSTER_MAX):
            raise FailedPrecondition(
                f"a namespace can have {PER_NAMESPACE_MAX} subscriptions, and a cluster {PER_CLUSTER_MAX}: delete one"
            )
        return Subscription(
            id=ctx.random_bytes(8).hex(),
            name=name,
            namespace=ctx.scope.path,
            namespace_uuid=ctx.scope.uuid,
            created=ctx.now,
            start=await self._prepare(txn),
            owner=requester_of(ctx),
            url=ctx.data["url"],
            key=ctx.random_bytes(payloads.KEY_BYTES),
        )

    def _apply_settings(self, ctx: HandlerContext, subscription: Subscription) -> Subscription:
        for field in ("types", "paths"):
            if (globs := ctx.data[field]) is not None:
                if any(len(glob) > _GLOB_CHARS_MAX for glob in globs):
                    raise InvalidArgument(f"each of {field} may have {_GLOB_CHARS_MAX} characters", field=field)
                subscription = replace(subscription, **{field: without_blank(globs)})
        known = (*self._event_types, ADDED, REMOVED)
        if not all(any(matches_glob(one, glob) for one in known) for glob in subscription.types):
            raise InvalidArgument(f"each of types must match one of {', '.join(known)}", field="types")
        if any(glob.startswith("/") or glob.endswith("/") for glob in subscription.paths):
            raise InvalidArgument('a path must not begin or end with "/": write a folder as FOLDER/*', field="paths")
        if ctx.data["format"]:
            subscription = replace(subscription, message_format=Format(ctx.data["format"]))
        if ctx.data["paused"] is not None:
            subscription = replace(subscription, is_paused=ctx.data["paused"], is_restored=False)
        return subscription

    async def _set_receiver(self, ctx: HandlerContext, tree: Transaction, subscription: Subscription) -> Subscription:
        """Make the caller the owner, so that no receiver gets messages under another user's rights."""
        url = ctx.data["url"]
        destinations.check_url(url)
        if not destinations.allows_url(await _load_destinations(tree), url):
            raise FailedPrecondition(transport.HOST_NOT_ALLOWED)
        ca_cert = subscription.ca_cert if ctx.data["ca_cert"] is None else ctx.data["ca_cert"]
        if ca_cert:
            _check_ca(ca_cert)
        return await self._ownership.assign(ctx, tree, replace(subscription, url=url, ca_cert=ca_cert))

    async def _test(self, ctx: HandlerContext, tree: StorageView) -> Response:
        assert isinstance(tree, Transaction)
        await _check_named(ctx)
        subscription = await _get(ctx, tree)
        await check_activated(tree)
        self._check_side_effects()
        hashable = replace(subscription, login=None)  # a login's metadata is a dict, and sending does not need it
        error = await ctx.compute(self._post_test, hashable, await _load_destinations(tree))
        return Response(data={"delivered": not error, "error": error})

    def _post_test(self, subscription: Subscription, allowed: Destinations) -> str:
        now = self._runtime.now()
        message = Message(id=self._runtime.random_bytes(16).hex(), type=TEST, time=now)
        return transport.post(subscription, allowed, message, now, TEST_TIMEOUT_S)


async def _read_destinations(ctx: HandlerContext, tree: StorageView) -> Response:
    _require_root(ctx)
    stored = await _load_destinations(tree)
    return Response(data={"allowed_hosts": list(stored.hosts), "allowed_networks": list(stored.networks)})


async def _write_destinations(ctx: HandlerContext, tree: StorageView) -> Response:
    _require_root(ctx)
    (await tree.feature_level()).require(FeatureLevel.V0_8, "allowing a notification destination")
    stored = await _load_destinations(tree)
    if ctx.data["allowed_hosts"] is not None:
        stored = replace(stored, hosts=destinations.parse_hosts(ctx.data["allowed_hosts"]))
    if ctx.data["allowed_networks"] is not None:
        stored = replace(stored, networks=tuple(ctx.data["allowed_networks"]))
    records.save(tree, DESTINATIONS, stored)
    return await _read_destinations(ctx, tree)


async def _list(ctx: HandlerContext, tree: StorageView) -> Response:
    found = {}
    for name in await _list_names(ctx, tree):
        if (
            subscription := await records.find(tree, subscription_path(ctx.scope.uuid, name), Subscription)
        ) is not None:
            found[name] = await _to_response(tree, subscription)
    if not found:
        raise NotFound("this namespace has no subscriptions: see `holdfast notification write`")
    return Response(data={"keys": list(found), "key_info": found})


async def _read(ctx: HandlerContext, tree: StorageView) -> Response:
    return Response(data=await _to_response(tree, await _get(ctx, tree)))


async def _delete(ctx: HandlerContext, tree: StorageView) -> Response:
    path = subscription_path(ctx.scope.uuid, ctx.fields["name"])
    if await tree.get(path) is not None:
        tree.delete(path)
    return Response()


async def _rotate(ctx: HandlerContext, tree: StorageView) -> Response:
    await _check_named(ctx)
    before = await _get(ctx, tree)
    overlap = timedelta(seconds=ctx.data["overlap"])
    rotated = replace(
        before,
        key=ctx.random_bytes(payloads.KEY_BYTES),
        previous_key=before.key if overlap else b"",
        previous_key_expires=ctx.now + overlap if overlap else None,
    )
    records.save(tree, rotated.storage_path, rotated)
    return Response(data={"signing_secret": payloads.encode_secret(rotated.key)})


async def _check_named(ctx: HandlerContext) -> None:
    if not await ctx.permits(_WRITE, ctx.fields, Check.NAMED):
        raise PermissionDenied(
            "permission denied: only a wildcard grants this request. Ask an administrator for a rule that names"
            f" {MOUNT}subscriptions/"
        )


def _check_ca(ca_cert: str) -> None:
    try:
        if "PRIVATE KEY" not in ca_cert:
            shared_context(TlsSettings(ca_cert))
            return
    except (OSError, ValueError):
        pass
    raise InvalidArgument("ca_cert must be certificates in PEM format, without a private key", field="ca_cert")


def _require_root(ctx: HandlerContext) -> None:
    if not ctx.scope.is_root:
        raise Unimplemented("the root namespace allows the destinations of all namespaces: send the request there")


async def _load_destinations(tree: StorageView) -> Destinations:
    return await records.find(tree, DESTINATIONS, Destinations) or Destinations()


async def _list_names(ctx: HandlerContext, tree: StorageView) -> list[str]:
    start = subscription_path(ctx.scope.uuid, "").rpartition("/")[2]
    return sorted(name.removeprefix(start) for name in await all_names(tree, SUBSCRIPTIONS) if name.startswith(start))


async def _exists(ctx: HandlerContext, tree: StorageView) -> bool:
    return await tree.get(subscription_path(ctx.scope.uuid, ctx.fields["name"])) is not None


async def _find(ctx: HandlerContext, tree: StorageView) -> Subscription | None:
    return await records.find(tree, subscription_path(ctx.scope.uuid, ctx.fields["name"]), Subscription)


async def _get(ctx: HandlerContext, tree: StorageView) -> Subscription:
    if (subscription := await _find(ctx, tree)) is None:
        raise NotFound("no such subscription: see `holdfast notification list`")
    return subscription


async def _to_response(tree: StorageView, subscription: Subscription) -> dict[str, Any]:
    assert isinstance(tree, Transaction)
    progress = await tree.unchecked(records.find(tree, f"{PROGRESS}/{subscription.id}", Progress)) or Progress()
    return {
        "name": subscription.name,
        "format": subscription.message_format.value,
        "types": list(subscription.types),
        "paths": list(subscription.paths),
        "ca_cert": subscription.ca_cert,
        "paused": subscription.is_paused,
        "owner": subscription.owner.display_name,
        "created_time": rfc3339(subscription.created),
        "state": state_of(subscription, progress).value,
        "waiting": progress.waiting,
        "last_delivery_time": _format_time(progress.delivered),
        "failing_since": _format_time(progress.failing_since),
        "last_error": progress.error,
    }


def _format_time(moment: datetime | None) -> str:
    return "" if moment is None else rfc3339(moment)
