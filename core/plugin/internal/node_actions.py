"""Actions: operations of the core's own engines that do more than change stored state.

Examples are membership changes, sealing and key ceremony steps. A handler runs in a transaction and may be repeated; an
action runs once, outside any transaction, on the leader or on the node that received the request.
`pipeline/node_operations.py` runs them.
"""

import enum
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from holdfast.core.plugin.internal.context import Caller
from holdfast.core.plugin.internal.layout import Lookup
from holdfast.core.request import Operation, Request, Response
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction

OPERATION_TOKEN = "dr_operation_token"  # noqa: S105 - a parameter's name
"""The parameter that holds an operation token, the credential that the key holders generate for a recovery."""


class Guard(enum.Enum):
    """How an action is authorized.

    TOKEN: by a token and its policies.
    SHARES: by the key shares that the action itself verifies. No token is required or recorded, and clients are
    rate-limited.
    RECOVERY: like SHARES, by key shares or an operation token, but it also runs if no audit device records it. The
    action keeps its own record.
    NOTHING: not at all. The action works on a sealed node and is not audited, since a sealed node cannot audit.
    """

    TOKEN = "token"  # noqa: S105 - a word, not a token
    SHARES = "shares"
    RECOVERY = "recovery"
    NOTHING = "nothing"


ReadAsCaller = Callable[[Lookup, Transaction | None], Awaitable[Response]]


async def _deny_read(_lookup: Lookup, _state: Transaction | None) -> Response:
    raise PermissionDenied("permission denied: this operation has no caller")


@dataclass(frozen=True)
class ActionContext:
    """The context passed to a node operation, such as sealing.

    request: the original request.
    fields, data, caller: as in HandlerContext.
    """

    request: Request = field(repr=False)
    fields: Mapping[str, str] = field(repr=False)
    data: Mapping[str, Any] = field(repr=False)
    caller: Caller = field(default_factory=Caller)
    read_as_caller: ReadAsCaller = field(default=_deny_read, repr=False)
    """Authorizes, runs and audits a read as the caller's. Takes the state to read, or None for the present one."""

    @property
    def timeout_s(self) -> float:
        """The request's timeout in seconds."""
        return self.request.timeout_s


Run = Callable[[ActionContext], Awaitable[Response]]


def _never(response: Response) -> bool:  # noqa: ARG001
    return False


@dataclass(frozen=True)
class OutageAccess:
    """Lets a read that helps to diagnose an outage continue briefly during one."""

    stale_s: float
    """For how long the node's own state authorizes it, once the node cannot confirm that this state is current."""
    end_reader: Callable[[Request], bool]
    """Forgets the sender of a failed request. Returns whether it continued one that was authorized moments ago."""
    finish: Run
    """Responds to such a request, without an audit entry, if the node can no longer authorize or audit it."""


@dataclass(frozen=True)
class Action:
    """Declares a node operation, such as sealing, that runs once and outside any transaction.

    on_leader: run it on the leader instead of on the node that received the request.
    alone: authorize it from the node's local state, so that it works without a quorum.
    allowed_as: the operation and path to authorize instead of the request's own.
    alias_of: the canonical path, if this path is an alias. A policy that denies that path also denies this one.
    must_arrive: returns whether a response must be sent even if its audit entry fails, because it holds data that
        exists nowhere else.
    without_cluster: awaited first on a node that has no cluster, and so no leader. It may found a cluster.
    after_forwarding: awaited on a follower after the leader's success, with the loop time at which it must return.
    recover: replaces `run`, under the RECOVERY guard, for a request with an operation token. It verifies that token.
    """

    run: Run
    guard: Guard = Guard.TOKEN
    on_leader: bool = True
    alone: bool = False
    allowed_as: tuple[Operation, str] | None = None
    alias_of: str = ""
    must_arrive: Callable[[Response], bool] = _never
    without_cluster: Callable[[], Awaitable[None]] | None = None
    recover: Run | None = None
    after_forwarding: Callable[[float], Awaitable[None]] | None = None
    in_outage: OutageAccess | None = None

    def select(self, request: Request) -> Action:
        """Return the form of this action that matches the request's credential."""
        if self.recover is None or not request.data.get(OPERATION_TOKEN):
            return self
        return replace(self, run=self.recover, guard=Guard.RECOVERY, recover=None)
