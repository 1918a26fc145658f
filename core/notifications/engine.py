"""`sys/notifications`: a namespace's subscriptions, and the destinations that the root namespace allows."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any

from msgspec.structs import replace

from holdfast.cluster.runtime import Runtime
from holdfast.core.identity.names import find_names
from holdfast.core.imports.state import check_activated
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.notifications import destinations, payloads, receivers, transport
from holdfast.core.notifications.messages import ITEM_TYPES, TEST, Format, Message
from holdfast.core.notifications.ownership import ENDS_WITH_TOKEN, Ownership, check_owners_rights
from holdfast.core.notifications.records import (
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
from holdfast.core.notifications.retries import Result
from holdfast.core.notifications.rights import OwnerRights
from holdfast.core.plugin import (
    Boolean,
    Duration,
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
    records,
)
from holdfast.core.plugin.effects import Check, Effect
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import all_names
from holdfast.core.plugin.requester import requester_of
from holdfast.core.watch.events import matches_type
from holdfast.proto.errors import (
    Conflict,
    FailedPrecondition,
    Inconsistent,
    InvalidArgument,
    NotFound,
    PermissionDenied,
)
from holdfast.storage.transaction import Transaction

PER_NAMESPACE_MAX = 100
PER_CLUSTER_MAX = 500

TEST_TIMEOUT_S = 5.0
"""Shorter than a client's usual deadline."""

TEST_TIMED_OUT = (
    f"{transport.TIMED_OUT}: a test waits {TEST_TIMEOUT_S:.0f} seconds, and other messages {transport.TIMEOUT_S:.0f}"
)

_GLOBS_MAX = 32
_GLOB_CHARS_MAX = 256

_WRITE = Effect("subscription.write", "update subscriptions/{name}")

_NAME = Text("", pattern=r"[\w.-]{1,64}", rule="up to 64 letters, digits, dots, underscores and hyphens")
_CAPTURES = {"name": "Name of the subscription."}

_SUBSCRIPTION: Mapping[str, Field] = {
    **receivers.RECEIVER_FIELDS,
    "format": Text("The form of the messages.", choices=tuple(one.value for one in Format)),
    "types": Texts(
        "Patterns of the types to send. * selects those of KV and attention; name the others, as in database/*.",
        default=None,
        count_max=_GLOBS_MAX,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "paths": Texts(
        "Patterns of the paths to report on, or * for all.",
        default=None,
        count_max=_GLOBS_MAX,
        if_empty=IfEmpty.EVERYTHING,
    ),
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
        "subscriptions/{name}/skip",
        "subscriptions/{name}/test",
    )

    def __init__(
        self,
        event_types: Sequence[str],
        prepare: Callable[[Transaction], Awaitable[Position]],
        check_side_effects: Callable[[], None],
        rights: Callable[[], OwnerRights],
        runtime: Runtime,
        cluster_name: str,
    ) -> None:
        self._ownership = Ownership(event_types, rights)
        self._rights = rights
        self._event_types = event_types
        self._prepare = prepare
        self._check_side_effects = check_side_effects
        self._runtime = runtime
        self._cluster_name = cluster_name

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount."""
        return [SystemMount(MOUNT, self, Scope.shared)]

    def paths(self) -> Sequence[PathSpec]:
        config = {
            Operation.READ: OperationSpec(receivers.read_destinations, "Read the allowed destinations."),
            Operation.UPDATE: OperationSpec(
                receivers.write_destinations, "Set the allowed destinations.", receivers.DESTINATION_FIELDS
            ),
        }
        listing = {Operation.LIST: OperationSpec(_list, "List the subscriptions with their state.")}
        subscription = {
            Operation.READ: OperationSpec(self._read, "Read a subscription and its state."),
            Operation.UPDATE: OperationSpec(self._write, "Create or update a subscription.", _SUBSCRIPTION),
            Operation.DELETE: OperationSpec(_delete, "Delete a subscription and its waiting messages."),
        }
        rotate = {Operation.UPDATE: OperationSpec(_rotate, "Replace the signing secret, and return it.", _ROTATE)}
        skip = {Operation.UPDATE: OperationSpec(_skip, "Replace the message that keeps failing with a gap.")}
        test = {Operation.UPDATE: OperationSpec(self._test, "Send a test message.", calls_external=True)}
        return (
            PathSpec("config", config, "The destinations that all namespaces may send to.", sudo=True, tree=True),
            PathSpec("subscriptions", listing, "The subscriptions of this namespace.", tree=True),
            PathSpec(
                "subscriptions/{name}", subscription, "A subscription.", captures=_CAPTURES, exists=_exists, tree=True
            ),
            PathSpec("subscriptions/{name}/rotate", rotate, "Its signing secret.", captures=_CAPTURES, tree=True),
            PathSpec("subscriptions/{name}/skip", skip, "Its first waiting message.", captures=_CAPTURES, tree=True),
            PathSpec("subscriptions/{name}/test", test, "A test of its receiver.", captures=_CAPTURES, tree=True),
        )

    async def _read(self, ctx: HandlerContext, tree: StorageView) -> Response:
        subscription = await _get(ctx, tree)
        data = await _to_response(ctx, tree, subscription)
        with suppress(Conflict, Inconsistent):  # the last survey's warnings remain
            data["warnings"] = list(await self._rights().list_warnings(subscription))
        return Response(data=data)

    async def _write(self, ctx: HandlerContext, tree: StorageView) -> Response:
        assert isinstance(tree, Transaction)
        await _check_named(ctx)
        before = await _find(ctx, tree)
        subscription = self._apply_settings(ctx, before or await self._create(ctx, tree))
        subscription = await receivers.apply_receiver(ctx, tree, subscription)
        if ctx.data["url"]:  # no receiver gets messages under another user's rights
            subscription = await self._ownership.assign(ctx, tree, subscription)
        elif before is not None and (before.types, before.paths) != (subscription.types, subscription.paths):
            check_owners_rights(ctx, before.owner)
        _save(ctx, tree, subscription)
        has_filter = ctx.data["types"] is not None or ctx.data["paths"] is not None
        warnings = await self._ownership.list_warnings(subscription) if ctx.data["url"] or has_filter else ()
        if ctx.data["url"] and subscription.needs_token:  # only then is the caller's token the owner's
            warnings = (ENDS_WITH_TOKEN, *warnings)
        if before is None:
            return Response(data={"signing_secret": payloads.encode_secret(subscription.key)}, warnings=warnings)
        if before.authorization and not subscription.authorization and not ctx.data["remove_authorization"]:
            warnings = (*warnings, receivers.AUTHORIZATION_DROPPED)
        return Response(warnings=warnings)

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
                if not globs:
                    raise InvalidArgument(
                        f"an empty filter would select all {field}: name them, or write * for all", field=field
                    )
                if any(len(glob) > _GLOB_CHARS_MAX for glob in globs):
                    raise InvalidArgument(f"each of {field} may have {_GLOB_CHARS_MAX} characters", field=field)
                subscription = replace(subscription, **{field: globs})
        known = (*self._event_types, *ITEM_TYPES)
        if not all(any(matches_type(one, glob) for one in known) for glob in subscription.types):
            raise InvalidArgument(
                f"each of types must match one of {', '.join(known)}. A pattern for a rotation, a renewal or a reminder"
                ' must spell out the part before the "/", as in database/*',
                field="types",
            )
        if any(glob.startswith("/") or glob.endswith("/") for glob in subscription.paths):
            raise InvalidArgument('a path must not begin or end with "/": write a folder as FOLDER/*', field="paths")
        if ctx.data["format"]:
            subscription = replace(subscription, message_format=Format(ctx.data["format"]))
        if ctx.data["paused"] is not None:
            subscription = replace(subscription, is_paused=ctx.data["paused"], is_restored=False, is_gone=False)
        elif ctx.data["url"] and subscription.is_gone:
            subscription = replace(subscription, is_paused=False, is_gone=False)
        return subscription

    async def _test(self, ctx: HandlerContext, tree: StorageView) -> Response:
        assert isinstance(tree, Transaction)
        await _check_named(ctx)
        subscription = await _get(ctx, tree)
        await check_activated(tree)
        self._check_side_effects()
        hashable = replace(subscription, login=None)  # a login's metadata is a dict, and sending does not need it
        result = await ctx.compute(self._post_test, hashable, await receivers.load_destinations(tree))
        error = TEST_TIMED_OUT if result.error == transport.TIMED_OUT else result.error
        return Response(data={"delivered": not error, "error": error})

    def _post_test(self, subscription: Subscription, allowed: Destinations) -> Result:
        now = self._runtime.now()
        message = Message(id=self._runtime.random_bytes(16).hex(), type=TEST, time=now)
        return transport.post(subscription, allowed, message, self._cluster_name, now, TEST_TIMEOUT_S)


async def _list(ctx: HandlerContext, tree: StorageView) -> Response:
    found = {}
    for name in await _list_names(ctx, tree):
        if (
            subscription := await records.find(tree, subscription_path(ctx.scope.uuid, name), Subscription)
        ) is not None:
            found[name] = await _to_response(ctx, tree, subscription)
    if not found:
        raise NotFound("this namespace has no subscriptions: see `holdfast notification write`")
    return Response(data={"keys": list(found), "key_info": found})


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
    _save(ctx, tree, rotated)
    return Response(data={"signing_secret": payloads.encode_secret(rotated.key)})


async def _skip(ctx: HandlerContext, tree: StorageView) -> Response:
    """The request names a place in the queue, so that it skips no other message if the first has arrived meanwhile."""
    await _check_named(ctx)
    subscription = await _get(ctx, tree)
    progress = await _load_progress(tree, subscription)
    if not (progress.error and progress.waiting):
        raise FailedPrecondition("no waiting message has failed, so none was skipped: see `holdfast notification read`")
    _save(ctx, tree, replace(subscription, skip_after=progress.done))
    return Response()


async def _check_named(ctx: HandlerContext) -> None:
    if not await ctx.permits(_WRITE, ctx.fields, Check.NAMED):
        raise PermissionDenied(
            "permission denied: only a wildcard grants this request. Ask an administrator for a rule that names"
            f" {MOUNT}subscriptions/"
        )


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


def _save(ctx: HandlerContext, tree: StorageView, subscription: Subscription) -> None:
    records.save(tree, subscription.storage_path, replace(subscription, updated=ctx.now))


async def _load_progress(tree: StorageView, subscription: Subscription) -> Progress:
    assert isinstance(tree, Transaction)
    return await tree.unchecked(records.find(tree, f"{PROGRESS}/{subscription.id}", Progress)) or Progress()


async def _to_response(ctx: HandlerContext, tree: StorageView, subscription: Subscription) -> dict[str, Any]:
    assert isinstance(tree, Transaction)
    progress = await _load_progress(tree, subscription)
    entity_id = subscription.owner.entity_id
    names = await find_names(tree, ctx.caller.scope, ctx.scope, [entity_id])
    return {
        "name": subscription.name,
        "host": destinations.host_of(subscription.url),
        "has_authorization": bool(subscription.authorization),
        "format": subscription.message_format.value,
        "types": list(subscription.types),
        "paths": list(subscription.paths),
        "ca_cert": subscription.ca_cert,
        "paused": subscription.is_paused,
        "owner": subscription.owner.display_name,
        "owner_name": names.get(entity_id, ""),
        "created_time": rfc3339(subscription.created),
        "updated_time": _format_time(subscription.updated),
        "state": state_of(subscription, progress).value,
        "waiting": progress.waiting,
        "last_delivery_time": _format_time(progress.delivered),
        "failing_since": _format_time(progress.failing_since),
        "last_error": progress.error,
        "warnings": list(progress.warnings),
    }


def _format_time(moment: datetime | None) -> str:
    return "" if moment is None else rfc3339(moment)
