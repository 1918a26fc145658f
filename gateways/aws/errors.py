"""Translates errors to the codes and statuses of AWS Secrets Manager. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from holdfast.gateways.aws.responses import AwsResponse
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NamespaceLocked,
    NotFound,
    Overloaded,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
    Unimplemented,
)

_CODE = "aws_code"

INVALID_PARAMETER = "InvalidParameterException"
INVALID_REQUEST = "InvalidRequestException"

_CODES: Mapping[type[HoldfastError], tuple[int, str]] = {
    Unauthenticated: (400, "UnrecognizedClientException"),
    PermissionDenied: (400, "AccessDeniedException"),
    InvalidArgument: (400, INVALID_PARAMETER),
    NotFound: (400, "ResourceNotFoundException"),
    AlreadyExists: (400, "ResourceExistsException"),
    NamespaceLocked: (503, "ServiceUnavailableException"),
    FailedPrecondition: (400, INVALID_REQUEST),
    Conflict: (400, INVALID_REQUEST),
    Unimplemented: (400, INVALID_REQUEST),
    Overloaded: (400, "ThrottlingException"),
    Unavailable: (503, "ServiceUnavailableException"),
}


def aws_error(code: str, message: str) -> HoldfastError:
    """Return an error with an AWS code that has no class in Holdfast."""
    return InvalidArgument(message, details={_CODE: code})


_BY_KIND = {
    "no_rotator": INVALID_REQUEST,
    "malformed_policy": "MalformedPolicyDocumentException",
    "public_policy": "PublicPolicyException",
}
"""Maps the specific KV errors that need their own AWS error code, instead of their exception class's, to that code."""


DELETED = "secret_deleted"
MARKED = "You can't perform this operation on the secret because it was marked for deletion. Restore it first."
SCHEDULED = (
    "You can't create this secret because a secret with this name is already scheduled for deletion. Restore that one,"
    " or delete it without recovery."
)
"""Terraform's provider and scripts recognize a deleted secret by the first sentence of these AWS messages."""


def code_of(error: HoldfastError) -> str:
    """Return the AWS code of an error."""
    return error.details.get(_CODE) or _BY_KIND.get(error.details.get("kind", "")) or _status_and_code(error)[1]


def message_of(error: HoldfastError) -> str:
    """Return the message of an error for AWS clients."""
    return MARKED if error.details.get("kind") == DELETED else error.message


def error_response(error: HoldfastError) -> AwsResponse:
    """Return the response for an error."""
    status = 400 if _CODE in error.details else _status_and_code(error)[0]
    retry = () if error.retry_after_ms is None else ((b"retry-after", b"%d" % -(-error.retry_after_ms // 1000)),)
    code = code_of(error)
    # Some clients read "message" and others "Message".
    message = message_of(error)
    body = {"__type": code, "message": message, "Message": message}
    return AwsResponse(body, status, ((b"x-amzn-errortype", code.encode()), *retry))


def _status_and_code(error: HoldfastError) -> tuple[int, str]:
    return next((_CODES[cls] for cls in type(error).__mro__ if cls in _CODES), (500, "InternalServiceError"))
