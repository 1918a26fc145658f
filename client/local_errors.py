"""Client-side additions to `holdfast.proto.errors`. They can be imported without gRPC."""

from typing import Any, ClassVar

from holdfast.proto import errors


class LocalError(errors.InvalidArgument):
    """A setting, file or argument on the client is invalid. Nothing was sent; correct it and retry."""


class ApprovalRequired(errors.FailedPrecondition):
    """A policy holds the request until other people approve it. It has not run: see `client.approvals`."""

    reason: ClassVar[str] = "APPROVAL_REQUIRED"

    wrap_info: dict[str, Any] | None = None
    """The wrapping token, whose holder can unwrap the approved request. None in an error of `approvals.complete`."""
    is_new = True
    """False if a repeated read continues its earlier request."""

    @property
    def id(self) -> str:
        """The request's ID, which approvers and `client.approvals` take."""
        return str(self.details["id"])

    @property
    def approvers(self) -> str:
        """Whose approvals are missing, such as "2 members of ops or security"."""
        return str(self.details["approvers"])


class TlsFailed(errors.Unavailable):
    """A node was reached, but the TLS handshake failed. Check the CA file, the address and the certificates.

    Another node may work, but retrying this one is pointless until a certificate or a setting changes.
    """

    retryable: ClassVar[bool] = False
    default_retry_after_ms: ClassVar[int | None] = None
