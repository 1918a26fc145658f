"""Holdfast's error hierarchy, and the mapping from errors to gRPC and HTTP status codes.

    HoldfastError
    ├── InvalidArgument        invalid request; nothing changed             INVALID_ARGUMENT     400
    ├── Unauthenticated        missing or invalid token                     UNAUTHENTICATED      401
    ├── PermissionDenied       the token's policies deny the request        PERMISSION_DENIED    403
    ├── NotFound               nothing exists at the path                   NOT_FOUND            404
    ├── AlreadyExists          the name is already in use                   ALREADY_EXISTS       409
    ├── Conflict               a check-and-set did not match                ABORTED              409
    ├── FailedPrecondition     the node or object is in the wrong state     FAILED_PRECONDITION  412
    │   ├── AlreadyInitialized the cluster is already initialized
    │   ├── ShareRejected      a key share is invalid or a duplicate
    │   └── NamespaceLocked    the namespace is locked                                           503
    ├── Unimplemented          this build does not support the operation    UNIMPLEMENTED        501
    ├── Unavailable            retry, on this node or another               UNAVAILABLE          503
    │   ├── Uninitialized      the cluster is not initialized
    │   ├── Sealed             this node is sealed
    │   ├── NoLeader           no leader is currently known
    │   ├── NotLeader          another node is the leader (internal)
    │   ├── AuditFailed        no audit device recorded the entry
    │   ├── Unreachable        another server is down, fails or throttles
    │   ├── Rejected           it refused the call, or its response is unusable
    │   ├── NotAttempted       this node could not make the call
    │   └── Cancelled          the caller stopped waiting
    ├── Overloaded             a queue is full or a limit is reached        RESOURCE_EXHAUSTED   429
    │   └── NoSpace            not enough disk space                                             507
    ├── OutcomeUnknown         a write may or may not have been applied     DEADLINE_EXCEEDED    504
    ├── Inconsistent           a stored record cannot be used               INTERNAL             500
    └── Fatal                  untrustworthy state: the process must exit   INTERNAL             500
        ├── Corruption         stored data is corrupt
        ├── Diverged           a replica's history differs from the leader's
        └── StorageFailed      a disk write or sync failed

The last four subclasses of Unavailable share its wire reason, so another process receives a plain Unavailable.

A message says what happened, why, and what to do next. It never contains a secret, a secret's name, a token, a key
share or a key. Handle errors by class, not by message text.
"""

from collections.abc import Mapping
from typing import ClassVar

DOMAIN = "holdfast"
"""The `domain` of every google.rpc.ErrorInfo that Holdfast sends."""


class HoldfastError(Exception):
    """The base class of every error that reaches a caller.

    reason: the stable upper-case error name on the wire (ErrorInfo.reason).
    grpc_code: the name of the gRPC status code.
    http_status: the HTTP status code.
    retryable: whether the same request may succeed later.
    retry_after_ms: the suggested retry delay, or None if unknown.
    field: the invalid request field, for InvalidArgument.
    details: short machine-readable values (ErrorInfo.metadata); never a secret.
    """

    reason: ClassVar[str] = "INTERNAL"
    grpc_code: ClassVar[str] = "INTERNAL"
    http_status: ClassVar[int] = 500
    retryable: ClassVar[bool] = False
    default_retry_after_ms: ClassVar[int | None] = None

    def __init__(
        self,
        message: str,
        *,
        field: str = "",
        retry_after_ms: int | None = None,
        details: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.field = field
        self.retry_after_ms = retry_after_ms if retry_after_ms is not None else self.default_retry_after_ms
        self.details = dict(details or {})


class InvalidArgument(HoldfastError):
    """The request is malformed or exceeds a limit. Nothing was changed; correct `field` and retry."""

    reason = "INVALID_ARGUMENT"
    grpc_code = "INVALID_ARGUMENT"
    http_status = 400


class Unauthenticated(HoldfastError):
    """The token is missing, unknown, expired or revoked. Log in again."""

    reason = "UNAUTHENTICATED"
    grpc_code = "UNAUTHENTICATED"
    http_status = 401


class PermissionDenied(HoldfastError):
    """The token is valid, but its policies do not allow the request."""

    reason = "PERMISSION_DENIED"
    grpc_code = "PERMISSION_DENIED"
    http_status = 403


class NotFound(HoldfastError):
    """Nothing exists at this path, or no mount serves it."""

    reason = "NOT_FOUND"
    grpc_code = "NOT_FOUND"
    http_status = 404


class AlreadyExists(HoldfastError):
    """The name is already in use. Choose another name, or update the existing object."""

    reason = "ALREADY_EXISTS"
    grpc_code = "ALREADY_EXISTS"
    http_status = 409


class Conflict(HoldfastError):
    """A check-and-set did not match, or concurrent writes kept conflicting. Read the current value and retry."""

    reason = "CONFLICT"
    grpc_code = "ABORTED"
    http_status = 409


class FailedPrecondition(HoldfastError):
    """The node or object is in the wrong state for this request. The message says which state is required."""

    reason = "FAILED_PRECONDITION"
    grpc_code = "FAILED_PRECONDITION"
    http_status = 412


class AlreadyInitialized(FailedPrecondition):
    """The cluster is already initialized. Unseal it with the key shares from its initialization."""

    reason = "ALREADY_INITIALIZED"


class ShareRejected(FailedPrecondition):
    """A key share is mistyped, from another set or a duplicate, or the shares do not decrypt the root key."""

    reason = "SHARE_REJECTED"


class NamespaceLocked(FailedPrecondition):
    """The namespace or one of its ancestors is locked. It serves no requests until it is unlocked."""

    reason = "NAMESPACE_LOCKED"
    http_status = 503


class Unimplemented(HoldfastError):
    """This build does not support the operation."""

    reason = "UNIMPLEMENTED"
    grpc_code = "UNIMPLEMENTED"
    http_status = 501


class Unavailable(HoldfastError):
    """The node cannot serve the request now. Retry, on this node or another."""

    reason = "UNAVAILABLE"
    grpc_code = "UNAVAILABLE"
    http_status = 503
    retryable = True
    default_retry_after_ms: ClassVar[int | None] = 250


class Uninitialized(Unavailable):
    """The cluster is not initialized. Run `holdfast operator init`."""

    reason = "UNINITIALIZED"
    retryable = False
    default_retry_after_ms = None


class Sealed(Unavailable):
    """This node is sealed. Use another node, or unseal this one with `holdfast operator unseal`."""

    reason = "SEALED"
    default_retry_after_ms = 1000


class NoLeader(Unavailable):
    """No leader is known, because of an election or quorum loss. Retry after `retry_after_ms`."""

    reason = "NO_LEADER"


class NotLeader(Unavailable):
    """The node is not the leader. Used only between nodes; `details["leader_id"]` names the leader if known."""

    reason = "NOT_LEADER"


class AuditFailed(Unavailable):
    """No audit device recorded the request in time, so it was not served. Check the audit devices."""

    reason = "AUDIT_FAILED"
    default_retry_after_ms = 1000


class Unreachable(Unavailable):
    """Another server did not respond, reported its own failure or throttled the call, or its circuit breaker is open.

    This is the error that may start a fallback.
    """


class Rejected(Unavailable):
    """Another server refused the call or its credentials, or its response or certificate cannot be accepted."""


class NotAttempted(Unavailable):
    """This node could not make a call, for example without a library or credentials. The server may be healthy."""


class Cancelled(Unavailable):
    """The wait for a result ended early, for example at the request's deadline. The server may be healthy."""


class Overloaded(HoldfastError):
    """A queue is full or a limit is reached; nothing was changed. Back off for at least `retry_after_ms`."""

    reason = "RESOURCE_EXHAUSTED"
    grpc_code = "RESOURCE_EXHAUSTED"
    http_status = 429
    retryable = True
    default_retry_after_ms: ClassVar[int | None] = 500


class NoSpace(Overloaded):
    """Too many nodes are below their disk space reserve. No more data is stored until space is freed."""

    reason = "NO_SPACE"
    http_status = 507
    retryable = False
    default_retry_after_ms = None


class OutcomeUnknown(HoldfastError):
    """The write was sent, but its outcome is unknown. Retrying with the same request ID is idempotent."""

    reason = "OUTCOME_UNKNOWN"
    grpc_code = "DEADLINE_EXCEEDED"
    http_status = 504
    retryable = True
    default_retry_after_ms: ClassVar[int | None] = 250


class Inconsistent(HoldfastError):
    """A stored record that the request needs is missing or cannot be decoded. Run `holdfast operator diagnose`."""

    reason = "INCONSISTENT"


class Fatal(HoldfastError):
    """The node's state cannot be trusted, so the process exits with this message (fail-stop)."""

    reason = "FATAL"


class Corruption(Fatal):
    """Stored data is corrupt: a checksum failed, the log has a gap, or a record does not decrypt."""

    reason = "CORRUPTION"


class Diverged(Fatal):
    """This replica's history differs from the leader's. Keep its data, which may be the only copy."""

    reason = "DIVERGED"


class StorageFailed(Fatal):
    """A disk write or sync failed. The on-disk state is unknown until the node restarts and reads it."""

    reason = "STORAGE_FAILED"


FENCED = "fenced"
"""The detail of an Unavailable from a fenced primary. A retry within that cluster is futile."""

CONCLUSIVE = InvalidArgument, NotFound, AlreadyExists, Conflict, FailedPrecondition
"""Errors of a retried write that also prove that its earlier attempts had no effect.

The cluster raises these only after it has looked up the request ID and found no earlier attempt that was applied.
Authentication, seal and internal errors prove nothing, because they are raised before that lookup.
"""


def _tree(root: type[HoldfastError]) -> dict[str, type[HoldfastError]]:
    table = {root.reason: root}
    for child in root.__subclasses__():
        if child.reason != root.reason:
            table.update(_tree(child))
    return table


BY_REASON: Mapping[str, type[HoldfastError]] = _tree(HoldfastError)
"""Every error class by its wire reason."""


def from_wire(
    reason: str,
    message: str,
    *,
    field: str = "",
    retry_after_ms: int | None = None,
    details: Mapping[str, str] | None = None,
) -> HoldfastError:
    """Reconstruct an error that another process sent.

    An unknown reason yields a plain HoldfastError, so that an older client still shows a newer node's message.
    """
    cls = BY_REASON.get(reason, HoldfastError)
    return cls(message, field=field, retry_after_ms=retry_after_ms, details=details)


LOGIN_METHOD = "refused_by"
"""The detail that holds the auth method's type when Unauthenticated refers to a login, not to a token."""

NO_LOCKOUT = "no_lockout"
"""The detail of a rejected login whose mount locks nobody out, so that repeating it does no harm."""

ENGINE_FAILURE = "engine_failure"
"""The detail of a renewal that its engine failed, so that the lease remains valid: a reason, or an exception's name."""

DENIED_BY_POLICIES: Mapping[str, str] = {"denied_by": "policies"}
"""The details of a PermissionDenied that another policy would resolve, unlike a lockout or a missing MFA code."""

MOUNT_GONE: Mapping[str, str] = {"kind": "mount_gone"}
"""The details of a FailedPrecondition for a read of secrets that exist, but at another path or in another cluster."""

NO_ROUTE: Mapping[str, str] = {"missing": "route"}
"""The details that distinguish a NotFound for an unknown route from one for missing data."""
