"""Actions: operations of the core's own engines that do more than change the stored state: a change of the members,
sealing, a step of a ceremony. A handler runs in a transaction and may run again; an action runs once, outside any
transaction, on the leader or on the node that is asked. `pipeline/node_operations.py` carries them out.
"""

from __future__ import annotations

import enum
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from holdfast.core.plugin.context import Caller
from holdfast.core.request import Operation, Request, Response


class Guard(enum.Enum):
    """What stands before an action.

    TOKEN: a token whose policies allow it. SHARES: nothing but the shares of the root key that the action itself asks
    for: no token is needed or recorded, and clients are slowed down. NOTHING: it is open to everybody, on a sealed
    node too, and is not recorded, since a sealed node cannot.
    """

    TOKEN = "token"  # noqa: S105 - a word, not a token
    SHARES = "shares"
    NOTHING = "nothing"


@dataclass(frozen=True)
class ActionContext:
    """What an action is given. fields, data, caller: as a handler's. request: as it came."""

    request: Request = field(repr=False)
    fields: Mapping[str, str] = field(repr=False)
    data: Mapping[str, Any] = field(repr=False)
    caller: Caller = field(default_factory=Caller)

    @property
    def timeout_s(self) -> float:
        """How long the caller waits at most."""
        return self.request.timeout_s


Run = Callable[[ActionContext], Awaitable[Response]]


def _never(response: Response) -> bool:  # noqa: ARG001
    return False


@dataclass(frozen=True)
class Action:
    """on_leader: whether it is done on the leader, wherever it is asked for; else on the node that is asked.
    alone: whether the node decides on what it knows itself, so that it works without a quorum.
    allowed_as: the operation and path that the policies are asked about, where those are not the request's own.
    alias_of: the usual name of the path, where this is another: a policy that denies that one denies this, too.
    must_arrive: whether an answer is given although no audit device recorded the outcome, because what it holds is
        nowhere else.
    """

    run: Run
    guard: Guard = Guard.TOKEN
    on_leader: bool = True
    alone: bool = False
    allowed_as: tuple[Operation, str] | None = None
    alias_of: str = ""
    must_arrive: Callable[[Response], bool] = _never
