"""Translates errors to the codes, statuses and messages of AWS Secrets Manager. Pure.

Programs such as Terraform's provider match AWS's messages, so a message begins with AWS's sentence where that is known.
"""

import re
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
NOT_FOUND = "ResourceNotFoundException"
VALIDATION = "ValidationException"

_CODES: Mapping[type[HoldfastError], tuple[int, str]] = {
    Unauthenticated: (400, "UnrecognizedClientException"),
    PermissionDenied: (400, "AccessDeniedException"),
    InvalidArgument: (400, INVALID_PARAMETER),
    NotFound: (400, NOT_FOUND),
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
    "encrypt_failed": "EncryptionFailure",
    "decrypt_failed": "DecryptionFailure",
}
"""Maps the specific KV errors that need their own AWS error code, instead of their exception class's, to that code."""


DELETED = "secret_deleted"
MARKED = "You can't perform this operation on the secret because it was marked for deletion. Restore it first."
SCHEDULED = (
    "You can't create this secret because a secret with this name is already scheduled for deletion. Restore that one,"
    " or delete it without recovery."
)
"""Terraform's provider and scripts recognize a deleted secret by the first sentence of these AWS messages."""


NO_SECRET = "Secrets Manager can't find the specified secret."  # noqa: S105

_NO_VERSION = "no_version"


def missing_version_error(selector: str) -> HoldfastError:
    """Return the error for a version that does not exist. Its message is AWS's own."""
    message = f"{NO_SECRET.removesuffix('.')} value for {selector}"
    return InvalidArgument(message, details={_CODE: NOT_FOUND, "kind": _NO_VERSION})


_SENTENCES = {
    "AccessDeniedException": "User is not authorized to perform: secretsmanager:{operation}.",
    "DecryptionFailure": "Secrets Manager can't decrypt the protected secret text using the provided KMS key.",
    "EncryptionFailure": "Secrets Manager can't encrypt the protected secret text using the provided KMS key.",
    "ThrottlingException": "Rate exceeded.",
    "UnrecognizedClientException": "The security token included in the request is invalid.",
    NOT_FOUND: NO_SECRET,
    "version_exists": "You can't use ClientRequestToken because that value is already in use for a version of secret.",
    "versions_differ": "You provided a VersionStage that is not associated to the provided VersionId.",
}
"""AWS's sentence for an error, by the error's `kind` or else by its AWS code."""

_MEMBERS = {
    "after_days": "AutomaticallyAfterDays",
    "block_public": "BlockPublicPolicy",
    "exclude_characters": "ExcludeCharacters",
    "move_to": "MoveToVersionId",
    "remove_from": "RemoveFromVersionId",
    "require_each_included_type": "RequireEachIncludedType",
    "version_id": "VersionId",
    "window_hours": "Duration",
}
"""AWS's names for the KV parameters that the engine's messages mention."""

_PARAMETER = re.compile(rf"\b({'|'.join(_MEMBERS)})\b")


def code_of(error: HoldfastError) -> str:
    """Return the AWS code of an error."""
    return error.details.get(_CODE) or _BY_KIND.get(error.details.get("kind", "")) or _status_and_code(error)[1]


def message_of(error: HoldfastError, operation: str = "") -> str:
    """Return the message of an error for AWS clients. operation: the AWS operation that failed."""
    kind = error.details.get("kind", "")
    if kind == DELETED:
        return MARKED
    if isinstance(error, NotFound) and not error.details:  # with details, the mount or the namespace is missing
        return NO_SECRET
    message = error.message if _CODE in error.details else _PARAMETER.sub(lambda name: _MEMBERS[name[0]], error.message)
    sentence = _SENTENCES.get(kind) or _SENTENCES.get(code_of(error))
    if sentence is None or kind == _NO_VERSION:
        return message
    return f"{sentence.format(operation=operation)} Cause: {message}"


def error_response(error: HoldfastError, operation: str = "") -> AwsResponse:
    """Return the response for an error. operation: the AWS operation that failed."""
    status = 400 if _CODE in error.details else _status_and_code(error)[0]
    retry = () if error.retry_after_ms is None else ((b"retry-after", b"%d" % -(-error.retry_after_ms // 1000)),)
    code = code_of(error)
    # Some clients read "message" and others "Message".
    message = message_of(error, operation)
    body = {"__type": code, "message": message, "Message": message}
    return AwsResponse(body, status, ((b"x-amzn-errortype", code.encode()), *retry))


def _status_and_code(error: HoldfastError) -> tuple[int, str]:
    return next((_CODES[cls] for cls in type(error).__mro__ if cls in _CODES), (500, "InternalServiceError"))
