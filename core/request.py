"""Request and response types: plain data, shared by all gateways and by request forwarding."""

import enum
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.storage.redacted import Redacted

PATH_BYTES_MAX = 1024
"""The maximum length of a logical path, in UTF-8 bytes."""

BEARER_LOGINS = "logins with a bearer token"
"""The `Request.needs` of a managed identity's login, which another auth method could take for an ordinary one."""


class Operation(enum.StrEnum):
    """The operation of a request, which determines the capability that it requires."""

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
    """The consistency level of a read."""

    LINEARIZABLE = "linearizable"
    STALE = "stale"


class RequestId(msgspec.Struct, frozen=True):
    """Identifies a write, so that retries are idempotent.

    client: 16 random bytes chosen by a client process.
    sequence: a counter of that client's writes.
    age_ms: milliseconds since the first attempt, including time during which the client was suspended.
    """

    client: bytes
    sequence: int
    age_ms: int = 0

    def __repr__(self) -> str:
        return f"<RequestId sequence={self.sequence} age_ms={self.age_ms}>"


class PreparedData(Redacted, frozen=True):
    """Request data that was validated and encoded in advance, in a worker thread. data: the original object."""

    data: dict[str, Any]
    canonical_json: str


AuditedHeader = tuple[str, str, bool]
"""An HTTP header's lower-case name and value, and whether the audit log hashes the value."""

URI_HEADER = ":path"
"""The audited header that holds the request's URI if it has a query. HTTP/2 has the same name for it."""


class Precondition(Redacted, frozen=True, kw_only=True, omit_defaults=True):
    """What a read must return for a write to be applied (`pipeline/preconditions.py`)."""

    path: str
    """The path of the read, in the namespace of the write."""
    data: dict[str, Any] = {}  # noqa: RUF012
    """The parameters of the read."""
    fields: tuple[str, ...] = ()
    """The response fields that count; empty for all."""
    digest: str = ""
    """The digest of those fields; empty if the read must find no object."""


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """One operation on one path.

    path: relative to the namespace and without a leading slash, e.g. `secret/data/myapp/db`. It may begin with child
        namespaces.
    namespace: the target namespace, e.g. `team/eng`; empty for the root namespace.
    data: the request parameters.
    id: identifies the request in the audit log. Assigned by the node that received the request.
    remote_address: the client's address, for the audit log and CIDR bindings.
    wrap_ttl_s: the response-wrapping TTL in seconds; 0 for no wrapping.
    needs: the API that the matched path must declare in `PathSpec.serves`. Set by gateways whose messages target one
        engine type; empty for generic requests. On Vault's API, one of `mounts/read_forms.py`.
    mfa: MFA credentials, each `METHOD:CODE`.
    vault_api: the request came through Vault's HTTP API. Implies `ignore_unknown`, and selects that API's defaults.
    ignore_unknown: ignore undeclared parameters with a warning instead of rejecting them.
    as_stored: the gateway accepts a `StoredJson` in a read response. It must accept a decoded object too.
    certificates: the client's TLS certificate chain as PEM, leaf first. Outside auth method paths, only the leaf, for
        the audit log. The client has proved that it holds the leaf's key, but the chain is not verified.
    headers: the HTTP headers that the audit log records (`http_settings.py`).
    unique_name: reject the write if it would create a name that is stored in another letter case.
    prepared: set by the core for data with many values. It is not forwarded.
    node_retries: this node retries the write across a leader change, and generates a request id if there is none.
    forwarded_by: the id of the node that forwarded the request; empty on the first node. A request is forwarded at most
        once.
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
    vault_api: bool = msgspec.field(default=False, name="lenient")  # the name in forwarded and stored requests
    ignore_unknown: bool = False
    as_stored: bool = False
    mfa: tuple[str, ...] = ()
    certificates: tuple[str, ...] = ()
    headers: tuple[AuditedHeader, ...] = ()
    unique_name: bool = False
    prepared: PreparedData | None = None
    node_retries: bool = False
    forwarded_by: str = ""
    plugin_headers: tuple[tuple[str, str], ...] = ()
    """The HTTP headers that some mount passes through to its binary plugin, with lower-case names."""
    keeps_restrictions: bool = False
    """Reject the write if it would reset a stored restriction that it omits (`pipeline/restriction_guard.py`)."""
    has_final_slash: bool = False
    """The client wrote the path of this write with a final slash (`pipeline/final_slash.py`)."""
    precondition: Precondition | None = None
    """Reject the write unless an object is still as the client saw it."""
    never_waits: bool = False
    """If a policy requires approval, reject the request instead of storing it. The UI then asks its user."""
    is_unattended: bool = False
    """A program sends this login by itself, and so may its replicas (`pipeline/logins.py`)."""

    @property
    def is_retry(self) -> bool:
        """Whether an earlier attempt with the same request id may have taken effect."""
        return self.request_id is not None and self.request_id.age_ms > 0

    def __repr__(self) -> str:
        return f"<Request {self.operation} id={self.id!r}>"  # never log the path, data or token


class NewLease(msgspec.Struct, frozen=True, kw_only=True):
    """An engine's request to attach a lease to the secret that it returns. Durations are in seconds.

    ttl_s: the initial TTL; 0 for the mount or system default.
    max_ttl_s: the limit for renewals; 0 for the mount or system maximum, which it never exceeds.
    private: what the engine needs to renew or revoke the secret, at most 16 KiB of JSON. Only the engine sees it.
    """

    ttl_s: int = 0
    max_ttl_s: int = 0
    renewable: bool = True
    private: dict[str, Any] = {}

    def __repr__(self) -> str:
        return f"<NewLease ttl_s={self.ttl_s}>"


class SideEffect(Redacted, frozen=True, kw_only=True):
    """An external side effect, run at most once by the leader after its intent is committed (`plugin/side_effects.py`).

    do: performs it. It receives a `SideEffectContext`, raises on failure, and may return extra response fields.
    record: stores the result in the engine's view. May be called more than once.
    forget: removes the intent from the view when it is certain that nothing was done. May be called more than once.
    """

    do: Callable[[Any], Awaitable[Mapping[str, Any] | None]]
    record: Callable[[Any], Awaitable[None]] | None = None
    forget: Callable[[Any], Awaitable[None]] | None = None
    lease_private: Callable[[], Mapping[str, Any]] | None = None
    """Returns the lease's private data after `do`, if the external system chooses the name of what it creates."""
    destination: str = ""
    """Names the external system, if the mount has several. Side effects wait only for those with the same name."""
    lifetime_s: Callable[[], int] | None = None
    """Returns the credential's lifetime after `do`, if the external system may shorten it. It limits the lease."""


class TokenType(enum.StrEnum):
    """A service token is stored by the cluster; a batch token is self-contained."""

    SERVICE = "service"
    BATCH = "batch"


class SingleUse(msgspec.Struct, frozen=True):
    """Identifies a pending login. key: an unguessable value. expires: when its auth method stops accepting it (Unix
    time)."""

    key: str
    expires: int

    def __repr__(self) -> str:
        return "<SingleUse>"


class Login(msgspec.Struct, frozen=True, kw_only=True):
    """The token that an auth method requests for an authenticated client. Durations are in seconds; 0 means unset.

    alias: the client's name in this auth method, e.g. the username.
    other_aliases: other names of the same person, preferred first, that may have an entity here. If `alias` has no
        entity, it is added to the first of those entities. The others stay separate, but their disabled state and their
        MFA requirements apply to the login.
    case_insensitive: whether spellings of `alias` that differ in ASCII letter case are the same person. The login then
        uses the spelling that already has an entity, and further spellings count as `other_aliases`.
    single_use: set if the core must reject a second completion of this login.
    display_name: a human-readable name, which the core prefixes with the mount path.
    claimed_name: what the identity provider calls the person, such as an email address. Reports show it beside the
        entity's ID, and it decides nothing.
    metadata: shown in token lookups and in the audit log.
    alias_metadata: the metadata to store on the entity alias; None for all of `metadata`.
    alias_custom_metadata: the custom metadata of the entity alias, if the login creates it.
    known: internal data that the method needs at renewal. It is never returned to clients.
    groups: the client's external group names, which replace its memberships in the mount's external groups. None
        ends their grants but not their denials at a login, and changes nothing at a renewal.
    ttl_s: the initial TTL; 0 for the mount or system default.
    max_ttl_s: the limit for renewals; 0 for the system maximum.
    explicit_max_ttl_s: a hard limit on the token's lifetime.
    period_s: makes the token periodic: each renewal resets the TTL to this value.
    num_uses: the maximum number of uses.
    bound_cidrs: the networks from which the token may be used.
    type: the token type; None for the mount's setting.
    policies: the token's policies. "default" is added unless `no_default_policy` is set.
    """

    alias: str
    other_aliases: tuple[str, ...] = ()
    case_insensitive: bool = False
    single_use: SingleUse | None = None
    groups: tuple[str, ...] | None = None
    policies: tuple[str, ...] = ()
    display_name: str = ""
    claimed_name: str | msgspec.UnsetType = msgspec.UNSET
    metadata: dict[str, str] = {}
    alias_metadata: dict[str, str] | None = None
    alias_custom_metadata: dict[str, str] = {}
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
    """A response that is not a JSON object, such as Prometheus metrics or a certificate. HTTP sends it unchanged.

    headers: additional HTTP headers, as (name, value) pairs.
    """

    content_type: str
    body: bytes
    status: int = 200
    headers: tuple[tuple[str, str], ...] = ()

    def __repr__(self) -> str:
        return f"<RawBody {self.content_type}>"


class StoredJson:
    """A JSON object in its stored encoding, used as a response field so that it need not be parsed.

    `text` is UTF-8 from `json_codec.encode`. Engines return this type only if `HandlerContext.as_stored` is set.
    """

    __slots__ = ("text",)

    def __init__(self, text: bytes) -> None:
        self.text = text

    def __eq__(self, other: object) -> bool:
        return isinstance(other, StoredJson) and other.text == self.text

    def __hash__(self) -> int:
        return hash(self.text)


class StoredField(Redacted, frozen=True):
    """The location of a response's `StoredJson` field. Plugins may still set it, but it has no effect."""

    name: str
    path: str
    ends: datetime | None = None


class Response(msgspec.Struct, frozen=True, kw_only=True):
    """The response to a request.

    data: the response fields; None for an empty response.
    auth: a token that was created or renewed, in Vault's format.
    lease: requests a lease. `pipeline/postprocess.py` replaces it with `lease_id`, `lease_duration_s` and `renewable`.
    wrap_info: describes the wrapping token that replaces a wrapped response.
    login: requests a token, which `auth` then describes.
    login_at: the origin of a login that began in an earlier request (`LoginOrigin`). For system engines only.
    resume: requests that the core run an approved request (`ApprovedRequest`). For system engines only.
    granted: an approved action (an encoded `PendingRequest`), for the node that will run it.
    refusal: an error to return after the handler's writes are committed, e.g. after counting a wrong code. The rest of
        the response is then ignored. The error is PermissionDenied, or FailedPrecondition if `status` is set.
    raw: replaces `data`. It is a separate field so that stored user data can never be mistaken for a raw body.
    mount_type: the type of the serving mount, which Vault clients expect. Set for requests of Vault's API.
    derived: a cache, supplied by an engine that will return the same response again. The core and the gateways store
        derived values in it, such as audit hashes, but never the data.
    stored_data: replaces `data` if that is a stored object with many values. Only with `HandlerContext.as_stored`.
    stored: has no effect.
    status: the HTTP status of a response that reports failures or queued work; 0 for a normal response.
    act: an external side effect to run before responding. The operation must declare `writes`.
    follow_up: further writes before responding (`follow_up.py`). For system engines only.
    audit_as_one_hash: the audit log records one hash of `data`. For large reports, whose values need no separate hash.
    auth_entry: the `TokenEntry` that `auth` describes, for the audit log. It is not sent. For system engines only.
    acme_identifiers: the (type, value) pairs of a finalized ACME order, which count as one client. They are not sent.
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
    stored_data: StoredJson | None = None
    stored: StoredField | None = None
    status: int = 0
    act: SideEffect | None = None
    audit_as_one_hash: bool = False
    auth_entry: Any = None
    follow_up: Any = None
    acme_identifiers: tuple[tuple[str, str], ...] = ()
    used_undeclared: bool = False
    """The handler used its `OtherParameters`, so no warning calls them ignored."""
    headers: tuple[tuple[str, str], ...] = ()
    """The HTTP headers of a binary plugin's response, unless it is raw."""
    for_plugin: bool = False
    """The mount's binary plugin has yet to run the request (`pipeline/binary_requests.py`)."""

    def __repr__(self) -> str:
        return f"<Response data={'none' if self.data is None else 'hidden'} warnings={len(self.warnings)}>"
