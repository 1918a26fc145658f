"""`sys/events/subscribe`: the route of a subscription, and which events its parameters select."""

from collections.abc import Awaitable, Callable

from holdfast.common.globs import matches_glob
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.presentation import NO_FORM
from holdfast.core.watch.event_filter import FILTER_BYTES_MAX, Predicate, parse_filter
from holdfast.core.watch.events import Event, matches_type
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.storage.redacted import Redacted

EVENTS_MOUNT = "sys/events/"

EVENT_STREAM = "event subscriptions"
"""The label of the route (`PathSpec.serves`)."""

PATTERNS_MAX = 256
"""The number of rules by which a subscriber is indexed. One with more is a candidate for every event."""

_GLOBS_MAX = 32
_GLOB_CHARS_MAX = 256

_HELP = "A stream of the changes to secrets, over a WebSocket."


class Selection(Redacted, frozen=True, kw_only=True):
    """The events that a subscriber has asked for."""

    event_type: str
    """A glob."""
    namespace: str
    """The full path of the request's namespace."""
    descendants: tuple[str, ...]
    """Globs for namespaces below it, relative to it and without the final "/"."""
    filter: Predicate

    def includes(self, event: Event) -> bool:
        """Return whether the subscriber wants an event."""
        return self.includes_type(event.type) and self.includes_namespace(event.namespace) and self.filter(event)

    def includes_type(self, event_type: str) -> bool:
        """Return whether the subscriber wants the events of a type."""
        return matches_type(event_type, self.event_type)

    def includes_namespace(self, path: str) -> bool:
        """Return whether the subscriber wants the events of a namespace."""
        if path == self.namespace:
            return True
        relative = path[len(self.namespace) : -1]
        return path.startswith(self.namespace) and any(matches_glob(relative, glob) for glob in self.descendants)


class Subscription(Redacted, frozen=True, kw_only=True):
    """An authorized subscription."""

    selection: Selection
    patterns: frozenset[str]
    """Policy patterns, from the root namespace, that cover every event that the token may receive."""
    allows: Callable[[Event], Awaitable[bool]]
    """Decides on the current state whether the token may receive an event."""


def parse_selection(ctx: HandlerContext) -> Selection:
    """Parse a request to the route. Raises InvalidArgument."""
    if not ctx.data["json"]:
        raise InvalidArgument("events are sent only as JSON, not as protobuf: add json=true to the query", field="json")
    descendants = tuple(glob.strip("/") for glob in ctx.data["namespaces"])
    if any(len(glob) > _GLOB_CHARS_MAX for glob in (ctx.fields["path"], *descendants)):
        raise InvalidArgument(f"the event type and each namespace pattern may have {_GLOB_CHARS_MAX} characters")
    return Selection(
        event_type=ctx.fields["path"],
        namespace=ctx.scope.path,
        descendants=descendants,
        filter=parse_filter(ctx.data["filter"]),
    )


async def _reject_plain_read(_ctx: HandlerContext, _view: StorageView) -> Response:
    raise FailedPrecondition(
        "this path needs a WebSocket upgrade over HTTP/1.1: use `holdfast events subscribe` or a WebSocket client,"
        " and let each proxy pass the Upgrade and Connection headers on"
    )


def events_mount() -> SystemMount:
    """Return the system mount. A gateway passes an upgraded request to `Watches.subscribe` instead of the handler."""
    parameters = {
        "json": Boolean("Must be true: events are sent as JSON."),
        "namespaces": Texts(
            "Patterns of descendant namespaces to include, such as `*`.", count_max=_GLOBS_MAX, if_empty=IfEmpty.NOTHING
        ),
        "filter": Text("A condition, such as `data_path == secret/data/app`.", bytes_max=FILTER_BYTES_MAX),
    }
    read = OperationSpec(_reject_plain_read, "Subscribe to events.", parameters, presentation=NO_FORM)
    captures = {"path": "The event type, in which `*` matches anything, such as `kv*`."}
    route = PathSpec("subscribe/{path...}", {Operation.READ: read}, _HELP, captures=captures, serves=EVENT_STREAM)
    return SystemMount(EVENTS_MOUNT, Paths("events", _HELP, (route,), sole_routes=(route.pattern,)), Scope.shared)
