"""What travels down the request path and back: plain data, the same for every front end and for forwarding."""

from __future__ import annotations

import enum
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.storage.redacted import Redacted

PATH_BYTES_MAX = 1024
"""The longest logical path, in bytes of UTF-8."""


class Operation(enum.StrEnum):
    """What a request asks for; the capability it needs is derived from it."""

    READ = "read"
    CREATE = "create"
    UPDATE = "update"
    PATCH = "patch"
    DELETE = "delete"
    LIST = "list"

    @property
    def writes(self) -> bool:
        """Whether the operation may change state and therefore runs on the leader."""
        return self not in (Operation.READ, Operation.LIST)


class Consistency(enum.StrEnum):
    """How fresh a read must be."""

    LINEARIZABLE = "linearizable"
    STALE = "stale"


class RequestId(msgspec.Struct, frozen=True):
    """Names a write for exactly-once retries.

    client: 16 random bytes chosen by a client process. sequence: counts that client's writes.
    age_ms: milliseconds since the first attempt, the time in which the client was suspended included.
    """

    client: bytes
    sequence: int
    age_ms: int = 0

    def __repr__(self) -> str:
        return f"<RequestId sequence={self.sequence} age_ms={self.age_ms}>"


class PreparedData(Redacted, frozen=True):
    """See `request_data.prepare`. data: the object that was checked and encoded."""

    data: dict[str, Any]
    canonical_json: str


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """One operation on one path.

    path: without a leading slash, e.g. `secret/data/myapp/db`; relative to the namespace.
    namespace: the namespace that is asked, e.g. `team/eng`; empty for the root. A path may go on with namespaces in it.
    data: the JSON object's members.
    id: chosen by the node that received the request; names it in the audit log.
    remote_address: of the client, for audit and CIDR bindings.
    wrap_ttl_s: how long the answer may be kept wrapped, in seconds; 0 for an answer as it is.
    needs: what the path that serves it must declare that it serves (`PathSpec.serves`), for a front end that means the
        paths of one engine; empty for a call by path.
    mfa: codes of second factors, each `METHOD:CODE`.
    lenient: whether members that the operation does not declare are left out with a warning, and not refused.
    as_stored: whether the front end takes a `StoredJson` in the answer to a read; it must take the object, too.
    certificates: the chain that the client proved to hold, PEM, its own first; for paths of auth methods only.
    leave: whether it is only to be seen to that its codes count and that others approve, because what it asks for is no
        write: an action, or a stream.
    prepared: set by the core, for data with many values. It is not forwarded.
    authenticate_only: whether only the token is to be verified, on this node. A gateway sends this, without data,
        before it parses a large body.
    node_retries: whether this node retries a write across a leader change, under its own request id if there is none.
    forwarded_by: the node id that forwarded the request; empty on the first node. A request is forwarded once.
    """

    operation: Operation
    path: str
    namespace: str = ""
    data: dict[str, Any] = {}
    token: str = ""
    id: str = ""
    request_id: RequestId | None = None
    consistency: Consistency = Consistency.LINEARIZABLE
    remote_address: str = ""
    timeout_s: float = 30.0
    wrap_ttl_s: int = 0
    needs: str = ""
    lenient: bool = False
    as_stored: bool = False
    mfa: tuple[str, ...] = ()
    certificates: tuple[str, ...] = ()
    leave: bool = False
    prepared: PreparedData | None = None
    authenticate_only: bool = False
    node_retries: bool = False
    forwarded_by: str = ""

    def __repr__(self) -> str:
        return f"<Request {self.operation} id={self.id!r}>"  # path, data and token never reach a log


class NewLease(msgspec.Struct, frozen=True, kw_only=True):
    """What an engine asks the core to keep with a secret that it gives away: when to take it back. Durations are in
    seconds.

    ttl_s: how long it lives at first; what the mount or the system says when 0. max_ttl_s: how long it may be renewed;
    what the mount or the system says when 0, and never more. private: what the engine needs to know to renew or revoke
    it, at most 16 KiB of JSON; nobody else is shown it.
    """

    ttl_s: int = 0
    max_ttl_s: int = 0
    renewable: bool = True
    private: dict[str, Any] = {}

    def __repr__(self) -> str:
        return f"<NewLease ttl_s={self.ttl_s}>"


class Act(Redacted, frozen=True, kw_only=True):
    """What is done outside once the write that intends it is committed, by the leader and at most once; see
    `plugin/acting.py`. do: acts, and raises what refuses; it is given an `ActContext`, and may return members that the
    answer's data is to have beside its own. record: puts what came of it into the engine's view. forget: takes the
    intent out of there when surely nothing was done. These two may be called more than once."""

    do: Callable[[Any], Awaitable[Mapping[str, Any] | None]]
    record: Callable[[Any], Awaitable[None]] | None = None
    forget: Callable[[Any], Awaitable[None]] | None = None


class TokenType(enum.StrEnum):
    """What a token is: kept by the cluster, or all of it in its own text."""

    SERVICE = "service"
    BATCH = "batch"


class Login(msgspec.Struct, frozen=True, kw_only=True):
    """What an auth method asks the core to make when it has recognised somebody. Durations are in seconds; 0 for none.

    alias: the name under which the method knows them, e.g. the user's.
    other_aliases: other names of the same person, preferred first, that may have an entity here. If `alias` has
        none, the first of those entities takes it. The others stay separate, but their disabled state and their MFA
        requirements apply to the login.
    display_name: for people; the mount's path stands before it.
    metadata: shown with the token and in the audit log.
    alias_metadata: what of it is kept with the name in the identity store; all when None.
    known: what a renewal has to know beside the metadata; shown to nobody.
    groups: what the method calls the groups that they are in; None when it knows of none.
    ttl_s: how long the token lives at first; the mount's or the system's default when 0.
    max_ttl_s: how long it may be renewed; the system's when 0.
    explicit_max_ttl_s: it never lives longer.
    period_s: a renewal gives this much again.
    num_uses: how often it may be used.
    bound_cidrs: from where.
    type: None for what the mount says.
    policies: "default" is added unless no_default_policy.
    """

    alias: str
    other_aliases: tuple[str, ...] = ()
    groups: tuple[str, ...] | None = None
    policies: tuple[str, ...] = ()
    display_name: str = ""
    metadata: dict[str, str] = {}
    alias_metadata: dict[str, str] | None = None
    known: dict[str, str] = {}
    ttl_s: int = 0
    max_ttl_s: int = 0
    explicit_max_ttl_s: int = 0
    period_s: int = 0
    num_uses: int = 0
    bound_cidrs: tuple[str, ...] = ()
    type: TokenType | None = None
    no_default_policy: bool = False
    renewable: bool = True

    def __repr__(self) -> str:
        return f"<Login policies={len(self.policies)}>"


class RawBody(msgspec.Struct, frozen=True, kw_only=True):
    """An answer that is no JSON object, such as metrics as text or a certificate. HTTP carries it as it is. headers:
    further ones, by name."""

    content_type: str
    body: bytes
    status: int = 200
    headers: tuple[tuple[str, str], ...] = ()

    def __repr__(self) -> str:
        return f"<RawBody {self.content_type}>"


class StoredJson:
    """A JSON object as it is stored, in the place of a member of an answer. `text`: UTF-8, made by `json_codec.encode`.

    Engines give one only where it is asked for (`HandlerContext.as_stored`)."""

    __slots__ = ("text",)

    def __init__(self, text: bytes) -> None:
        self.text = text

    def __eq__(self, other: object) -> bool:
        return isinstance(other, StoredJson) and other.text == self.text

    def __hash__(self) -> int:
        return hash(self.text)


class StoredMember(Redacted, frozen=True):
    """Where the `StoredJson` in an answer to a read stands, in the engine's view.

    The engine promises that all else in the answer follows from the request's path and from records that it read by
    `StorageView.parsed`. Until one of these changes, or until `ends`, the core gives the same answer with what stands
    there by then, and asks the engine no more."""

    name: str
    path: str
    ends: datetime | None = None


class Response(msgspec.Struct, frozen=True, kw_only=True):
    """The answer to a request. `data` is None when the operation answers with nothing.

    `auth`: a token that was made or renewed, in the form of Vault's answers.
    `lease`: asks the core to register one; `pipeline/postprocess.py` puts `lease_id`, `lease_duration_s` (seconds) and
        `renewable` in its place.
    `wrap_info`: stands for a wrapped answer.
    `login`: asks the core to make a token, which `auth` then describes.
    `login_at`: where that login was, when it was in another request; for the core's own engines (`LoginAt`).
    `resume`: asks the core to do a request that has waited for approval; for its own engines (`Waiting`).
    `granted`: an action that has waited and may be done now, for the node that is to do it (`Waiting`, encoded).
    `refusal`: what the caller is refused with once what the handler wrote is committed, such as that a guess was wrong.
        Nothing else of the answer counts then.
    `raw`: stands in place of `data`; a field of its own, so that nothing that somebody stored is ever taken for one.
    mount_type: the type of the mount that answered, where the request is lenient, for Vault's clients.
    derived: given by an engine that will answer so again: there the core and front ends keep what they make of it, such
        as hashes for the audit log, never the data.
    stored: which member of `data` is a `StoredJson`, if the engine need not be asked for it again.
    status: what HTTP calls an answer that reports failures, such as that of a batch; 0 for an ordinary one.
    act: what is to be done outside before anybody is given the answer; the operation declares `writes`.
    """

    data: dict[str, Any] | None = None
    auth: dict[str, Any] | None = None
    warnings: tuple[str, ...] = ()
    lease: NewLease | None = None
    lease_id: str = ""
    lease_duration_s: int = 0
    renewable: bool = False
    wrap_info: dict[str, Any] | None = None
    login: Login | None = None
    login_at: Any = None
    refusal: str = ""
    resume: Any = None
    granted: bytes = b""
    raw: RawBody | None = None
    mount_type: str = ""
    derived: dict[Any, Any] | None = None
    stored: StoredMember | None = None
    status: int = 0
    act: Act | None = None

    def __repr__(self) -> str:
        return f"<Response data={'none' if self.data is None else 'hidden'} warnings={len(self.warnings)}>"
