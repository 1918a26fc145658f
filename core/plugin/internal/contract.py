"""The engine contract: an engine declares its paths and, for each, the operations and their handlers.

A handler sees only its context (`context.py`) and its storage view. Its writes commit as one batch. It may run more
than once per request, after a conflict, so it must have no effects outside its view.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NoReturn, Protocol

from holdfast.core.plugin.effects import RouteEffect
from holdfast.core.plugin.fields import Field
from holdfast.core.plugin.internal.batch_reads import BatchHandler
from holdfast.core.plugin.internal.context import (
    Caller,
    Compute,
    Handler,
    HandlerContext,
    MakePassword,
    StorageView,
    Subrequest,
    inline,
    no_password,
    nobody,
    nothing_allowed,
)
from holdfast.core.plugin.internal.node_actions import Action, ActionContext, Guard, Run
from holdfast.core.plugin.presentation import Presentation
from holdfast.core.request import Login, Operation
from holdfast.proto.errors import Unauthenticated

__all__ = [
    "Action",
    "ActionContext",
    "Caller",
    "Compute",
    "Engine",
    "Guard",
    "Handler",
    "HandlerContext",
    "HasVariants",
    "LoginDenied",
    "MakePassword",
    "OperationSpec",
    "PathSpec",
    "RenewsHolders",
    "RenewsLogins",
    "ResolvesRoles",
    "StorageView",
    "Subrequest",
    "TakesCertificates",
    "TakesOptions",
    "inline",
    "no_password",
    "nobody",
    "node_operation",
    "nothing_allowed",
]


@dataclass(frozen=True)
class OperationSpec:
    """One operation of a path.

    help: a one-sentence description.
    fields: the parameters, by name.
    free_form: accept undeclared parameters unchanged instead of rejecting them.
    writes: this READ or LIST may write or request a lease, so it runs on the leader like a write.
    reads: this UPDATE normally changes nothing, like encryption, so any node serves it as a read. If it does write, it
        is re-evaluated as a write. The same applies to a READ with this flag.
    serialize: serialize requests for the same object (mount and captures). Set it to False if requests rarely touch the
        same record, so that a slow one blocks no others; conflicts are then re-evaluated. It can also be a function
        that returns the lock key from stored state, or "" for no lock.
    alias: for a login, returns the username by which failures (Unauthenticated) are counted, or "". Logins with the
        same name are serialized, and each mount's logins are limited, so they cannot block writes.
    canonical_alias: for a login whose account has several names, resolves the name before the credentials are checked.
        Failures are counted under a non-empty result. It must not write.
    lockout: lock a username out after too many failures.
    optional_lockout: for a login without `alias`, returns the name by which failures are counted on a mount that has a
        `user_lockout_config`. Logins with the same name are not serialized, because many machines may share it.
    calls_external: its `compute` calls wait for another server. They use outbound threads, so a slow server does not
        delay password hashing or signing.
    frees: this write frees space or needs almost none, so it is allowed when the disks are nearly full.
    action: runs instead of the handler (`node_actions.py`). For the core's own engines only.
    effects: what the operation does to its objects; set by `effects.with_effects`. An operation without effects is
        authorized by its own path alone.
    coalesces: has no effect.
    imports: the operation stores data from a Vault snapshot that the public API cannot set, such as IDs or password
        hashes. It requires a root token, works only between `sys/import/begin` and `sys/import/activate`, and is left
        out of help and OpenAPI. It must be idempotent, because an interrupted import is run again.
    delegates: the handler acts through `HandlerContext.delegate`, which authorizes each step, so the path needs no
        grant. A rule that denies or grants the path still applies. For the core's own engines only.
    """

    handler: Handler
    help: str
    fields: Mapping[str, Field] = field(default_factory=dict)
    free_form: bool = False
    writes: bool = False
    reads: bool = False
    serialize: bool | Callable[[HandlerContext, StorageView], Awaitable[str]] = True
    alias: Callable[[HandlerContext], str] | None = None
    lockout: bool = True
    calls_external: bool = False
    frees: bool = False
    action: Action | None = None
    canonical_alias: Callable[[HandlerContext, StorageView], Awaitable[str]] | None = None
    effects: tuple[RouteEffect, ...] = ()
    coalesces: bool = False
    imports: bool = False
    delegates: bool = False
    optional_lockout: Callable[[HandlerContext], str] | None = None
    vault_fields: Mapping[str, Field] | None = None
    """Replaces `fields` on Vault's API, where Vault validates the same parameters differently."""
    presentation: Presentation = field(default_factory=Presentation)
    read_batch: BatchHandler | None = None
    """Serves the usual cases of this READ for many clients at once (`batch_reads.py`). For built-in engines only."""
    stored: Handler | None = None
    """For a write whose path has no read: returns the object's settings, so that null cannot replace a limit."""
    filters_list: bool = False
    """This LIST applies `HandlerContext.find_list_filter` itself, because it returns more than keys and `key_info`."""


@dataclass(frozen=True)
class PathSpec:
    """A path pattern and its operations.

    pattern: segments separated by "/", or "" for the mount itself. `{name}` captures one segment. `{name...}`
        captures the rest, and only literals may follow it. At the end it may be empty, but only for LIST. The router
        rejects paths with an empty segment, ".", ".." or a control character.
    operations: if only one of CREATE and UPDATE is declared, it serves both.
    captures: the help for each capture. A `presentation.Capture` also declares its values.
    sudo: the path also requires the "sudo" capability.
    caseless: captures are case-insensitive. A restriction on the lowercase path applies too, so that another spelling
        cannot bypass a rule.
    exists: returns whether the target exists. A write then requires "update" if it does and "create" if not. Without
        this function a write always requires "update", as in Vault.
    tree: handlers receive the whole storage tree instead of a view. For the core's own engines only.
    unauthenticated: the path requires no token, like a login. Policies are not checked, but requests are audited.
    own: handlers receive the calling token's private storage. For the core's own engines only.
    every_token: every valid token may use the path, and a read consumes no token use; the handler filters what it
        returns. For the core's own engines only.
    serves: names the API that the path implements. A request from a typed service is rejected unless its `needs`
        matches.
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
    token_optional: bool = False
    """In Vault mode, a request without a token is served as on an `unauthenticated` path. Only with `every_token`."""
    null_clears: bool = False
    """On Vault's API, null in a write clears what restricts nothing. Set it on the path of a stored object."""
    label: str = ""
    """The title of a list or a setting, if the one that `labels.path_label` derives from the pattern is not clear."""


class Engine(Protocol):
    """A secrets engine or an auth method.

    Each also has `help`, a one-sentence description. An auth method also has `kind = "auth"`.
    """

    @property
    def type(self) -> str:
        """The type name with which the engine is enabled, such as "kv"."""
        ...

    def paths(self) -> Sequence[PathSpec]:
        """Return all paths. The first matching pattern serves a request."""
        ...


class LoginDenied(Unauthenticated):
    """A rejected login. The client sees only the message; `why` goes to the node's log and must not contain secrets.

    counts: the failure counts toward the user lockout.
    """

    def __init__(self, message: str, *, why: str, counts: bool = True) -> None:
        super().__init__(message)
        self.why = why
        self.counts = counts


class RenewsLogins(Protocol):
    """An auth method that re-checks a login when its token is renewed.

    Without this hook, tokens can be renewed up to their own limits. Notifications reuse its result until a record that
    it read changes, so it should only read the view.
    """

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Return the login that the token's holder would get now, or None if it would be rejected.

        metadata: the token's metadata, merged with the `known` data of its login.
        """
        ...


class IdentifiesUsers(Protocol):
    """An auth method that can tell a user from a later one with the same name.

    A token is renewed only while its user has the ID of the login. With this hook and `RenewsLogins.login_now`, a
    notification subscription outlives its owner's token.
    """

    async def login_user_id(self, metadata: Mapping[str, str], view: StorageView) -> str | None:
        """Return an ID that no other user has had or will have, or None if the user does not exist.

        It is called at each login and renewal, and should only read the view. metadata: as for `login_now`.
        """
        ...


class RenewsHolders(Protocol):
    """An auth method whose renewal check needs the request, for example its client certificate.

    A renewal calls this hook instead of `RenewsLogins.login_now`.
    """

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Return the login that the token's holder would get now, or None. ctx: the context of the renewal request."""
        ...


class ResolvesRoles(Protocol):
    """An auth method whose logins need not name their role. Rate limits on one role use this hook."""

    async def login_role(self, ctx: HandlerContext, view: StorageView) -> str:
        """Return the role that a login would use, or "". It must not write or call another server.

        ctx.data: the request's scalar parameters as text, without validation or defaults.
        """
        ...


class TakesCertificates(Protocol):
    """An auth method that authenticates TLS client certificates."""

    async def authorities(self, view: StorageView) -> Sequence[str]:
        """Return the PEM CA certificates that the method trusts.

        A plug-in finds a client certificate in `ctx.certificates` only if it chains to one of these. A built-in
        method gets the certificate unverified.
        """
        ...


class TakesOptions(Protocol):
    """An engine whose mounts accept options. Otherwise Vault's API only stores them, and gRPC rejects them."""

    def check_options(self, options: Mapping[str, str]) -> None:
        """Raise InvalidArgument for the field "options" if the options are invalid."""
        ...

    def check_change(self, before: Mapping[str, str], after: Mapping[str, str]) -> None:
        """Raise InvalidArgument for the field "options" if a mount cannot make this change. Optional."""
        ...


class HasVariants(Protocol):
    """An engine whose paths depend on a mount's options."""

    def variant(self, options: Mapping[str, str]) -> Engine:
        """Return the engine for a mount with these options. It must be one of a few reused instances."""
        ...


def node_operation(
    run: Run,
    help: str,  # noqa: A002
    fields: Mapping[str, Field] | None = None,
    *,
    presentation: Presentation | None = None,
    **how: Any,
) -> OperationSpec:
    """Declare an operation that runs once outside any transaction, such as sealing. how: the other fields of Action."""
    return OperationSpec(
        _in_a_transaction, help, fields or {}, action=Action(run, **how), presentation=presentation or Presentation()
    )


async def _in_a_transaction(ctx: HandlerContext, view: StorageView) -> NoReturn:  # noqa: ARG001
    raise AssertionError("a node operation was run as a handler, but it must run outside a transaction")
