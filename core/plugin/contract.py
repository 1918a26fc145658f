"""An engine declares its paths and, for each, the operations with their handlers. A handler sees the parsed request and
its context (`context.py`), and nothing else. What it puts into the view becomes one Batch; a handler may run more than
once for one request (after a conflict), so it must not act outside its view.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NoReturn, Protocol

from holdfast.core.plugin.actions import Action, ActionContext, Guard, Run
from holdfast.core.plugin.context import (
    AskElsewhere,
    Caller,
    Compute,
    Handler,
    HandlerContext,
    MakePassword,
    StorageView,
    inline,
    no_password,
    nobody,
    nothing_allowed,
)
from holdfast.core.plugin.fields import Field
from holdfast.core.request import Login, Operation
from holdfast.proto.errors import Unauthenticated

__all__ = [
    "Action",
    "ActionContext",
    "AskElsewhere",
    "Caller",
    "Compute",
    "Engine",
    "Guard",
    "Handler",
    "HandlerContext",
    "HasVariants",
    "LoginRefused",
    "MakePassword",
    "OperationSpec",
    "PathSpec",
    "RenewsHolders",
    "RenewsLogins",
    "StorageView",
    "TakesCertificates",
    "TakesOptions",
    "act",
    "inline",
    "no_password",
    "nobody",
    "nothing_allowed",
]


@dataclass(frozen=True)
class OperationSpec:
    """One operation of a path.

    help: a sentence.
    fields: the members of `data`, by name.
    free_form: whether other members are taken as well, as they come; else they are refused.
    writes: whether a READ or LIST may put something into its view or ask for a lease: it then runs on the leader, as a
        write does.
    reads: whether an UPDATE changes nothing as a rule, such as one that encrypts: every node serves it then, as a read.
        One that puts something into its view all the same is evaluated again, as a write; so is a READ that says this.

    in_turn: whether requests for one object (mount and captures) wait for one another. False for those that seldom meet
        in a record, such as one that gives each caller something of its own: then nobody waits for a slow one, and
        those that do meet are evaluated again. Or, where what is stored decides, a function that names the object;
        empty for none.
    alias: for a login: the name that is tried, by which failed attempts are counted; Unauthenticated counts as one.
        Empty for none. Logins under one name wait for each other, and a mount's are bounded, so that an unauthenticated
        client keeps no write waiting.
    canonical_alias: for a login whose account has several names: resolves the tried name before the credentials are
        checked. Attempts are counted by the result instead, unless it is empty. It must not write.
    lockout: whether a name is locked after too many failed attempts.
    asks_outside: whether its expensive work is waiting for another server: then it keeps no password and no signature
        waiting, however slow that server is.
    frees: whether this write makes room, or needs none to speak of: it goes on when the disks are nearly full.
    action: what is done in place of the handler (`actions.py`). For the core's own engines only.
    """

    handler: Handler
    help: str
    fields: Mapping[str, Field] = field(default_factory=dict)
    free_form: bool = False
    writes: bool = False
    reads: bool = False
    in_turn: bool | Callable[[HandlerContext, StorageView], Awaitable[str]] = True
    alias: Callable[[HandlerContext], str] | None = None
    lockout: bool = True
    asks_outside: bool = False
    frees: bool = False
    action: Action | None = None
    canonical_alias: Callable[[HandlerContext, StorageView], Awaitable[str]] | None = None


@dataclass(frozen=True)
class PathSpec:
    """A pattern and its operations.

    pattern: segments separated by "/", none for the mount itself; `{name}` captures one segment, `{name...}` (last
        only) the rest of the path, which may be empty for LIST and must not be for anything else. Captured values hold
        no empty segment, no "." or "..", and no control character; the router refuses such paths before a handler sees
        them. CREATE and UPDATE fall back to each other when only one is declared.
    captures: help for each captured name.
    sudo: whether the path also needs the capability "sudo".
    caseless: whether upper case in what is captured counts as lower case. The policies must allow the path in lower
        case, too, so that no other spelling passes by a rule.
    exists: whether what a request is about is there: then a write to it needs the capability "update", else "create";
        without it, a write always needs "update", as Vault's.
    tree: whether its handlers are given the whole tree in place of a view. For the core's own engines only.
    unauthenticated: whether it is open to whoever has no token, as a login is. No policy is asked; it is audited.
    own: whether they are given the part of the tree that belongs to the calling token. For the core's own engines only.
    every_token: whether it is open to every valid token whatever its policies, and a read of it takes no use of the
        token: the handler shows what the token may see. For the core's own engines only.
    serves: what it is about, in a few words, where a service with messages of its own is for that: a request of that
        service is refused by every path that does not say the same.
    """

    pattern: str
    operations: Mapping[Operation, OperationSpec]
    help: str = ""
    sudo: bool = False
    captures: Mapping[str, str] = field(default_factory=dict)
    caseless: bool = False
    exists: Callable[[HandlerContext, StorageView], Awaitable[bool]] | None = None
    tree: bool = False
    unauthenticated: bool = False
    own: bool = False
    every_token: bool = False
    serves: str = ""


class Engine(Protocol):
    """A secret engine or auth method. An auth method also has `kind = "auth"`. Each has `help`, a sentence that says
    what it is."""

    @property
    def type(self) -> str:
        """The name used to enable it, e.g. "kv"."""
        ...

    def paths(self) -> Sequence[PathSpec]:
        """All paths; the first whose pattern matches serves the request."""
        ...


class LoginRefused(Unauthenticated):
    """An auth method does not let somebody in. They learn the message and no more; `why` goes to the node's log, and
    quotes no secret."""

    def __init__(self, message: str, *, why: str) -> None:
        super().__init__(message)
        self.why = why


class RenewsLogins(Protocol):
    """An auth method that is asked when a token that came of it is renewed. One that is not of this form lets every
    token be renewed within its own bounds."""

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """What a login would give now to whoever has a token with this metadata, and what else was `known` of its
        login; None when it would be refused."""
        ...


class RenewsHolders(Protocol):
    """An auth method that wants to know who asks for a renewal, too, such as by the certificate that they show. Asked
    in place of `RenewsLogins.login_now`."""

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """See RenewsLogins. ctx: of the renewal."""
        ...


class TakesCertificates(Protocol):
    """An auth method that people and programs show client certificates to."""

    async def authorities(self, view: StorageView) -> Sequence[str]:
        """Whose certificates the port is to take (PEM). Others end in the handshake."""
        ...


class TakesOptions(Protocol):
    """An engine whose mounts have options. One that is not of this form takes none."""

    def check_options(self, options: Mapping[str, str]) -> None:
        """Raise InvalidArgument, with the field "options", for options that the engine does not take."""
        ...

    def check_change(self, before: Mapping[str, str], after: Mapping[str, str]) -> None:
        """Raise InvalidArgument, with the field "options", where a mount cannot go from some options to others. May be
        left out: then it can."""
        ...


class HasVariants(Protocol):
    """An engine whose paths depend on a mount's options."""

    def variant(self, options: Mapping[str, str]) -> Engine:
        """The engine that serves a mount with these options: one of a few, made once."""
        ...


def act(run: Run, help: str, fields: Mapping[str, Field] | None = None, **how: Any) -> OperationSpec:  # noqa: A002
    """An operation that is an action. how: see Action."""
    return OperationSpec(_in_a_transaction, help, fields or {}, action=Action(run, **how))


async def _in_a_transaction(ctx: HandlerContext, view: StorageView) -> NoReturn:  # noqa: ARG001
    raise AssertionError("an action was taken for a handler")
