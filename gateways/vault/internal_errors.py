"""The failures that Vault reports as internal errors. In Vault mode they get status 500 and keep their text. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping

from holdfast.core.pipeline.failures import FAILED_IN
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NotFound,
    Unavailable,
)

_USES_BACKEND: Mapping[str, str] = {
    "aws": r".+/(?:config/rotate-root|static-roles/[^/]+)",
    "database": r".+/(?:creds|rotate-root|rotate-role|static-roles)/[^/]+",
    "gcp": r".+/config/rotate-root",
    "github": ".+",
    "kerberos": ".+",
    "kubernetes": r".+/creds/[^/]+",
    "ldap": ".+",
    "rabbitmq": ".+",
}
"""By mount type, the paths at which an unavailable external system is an internal error."""

_BLAMES_REQUEST: Mapping[str, str] = {
    "aws": r".+/(?:creds|sts|role)/[^/]+",
    "database": r".+/config/[^/]+",
    "gcp": r".+/(?:(?:roleset|impersonated-account)/[^/]+|login)",
}
"""By mount type, the paths at which an unavailable external system is an invalid request (status 400)."""

_NEEDS_CONFIGURATION = ("github", "kerberos", "ldap")
"""The auth methods for which a login without a configuration is an internal error."""

_TOKEN_ACTIONS = re.compile(r"(?:.+/)?auth/token/[^/]+")
"""The paths at which Vault takes a `token` that is null for an invalid token."""

_REJECTIONS: Mapping[str, str] = {
    # Something that the request depends on is missing.
    r".+/(?:creds|static-creds|static-roles)/[^/]+": "not an allowed role",
    r".+/(?:creds|reset|rotate-root)/[^/]+": "the connection does not exist",
    r".+/rotate-root": "the auth method has no key to rotate|no credentials are configured|no directory is configured",
    r".+/(?:backup|byok-export)/.+": "encryption key not found",
    r".+/(?:cert/(?:delta-)?crl|issuer/[^/]+/(?:revoke|sign-intermediate|sign-verbatim)|root/sign-intermediate"
    r"|sign-verbatim(?:/[^/]+)?|(?:issue|sign)/[^/]+)": "no default issuer currently|unable to find PKI issuer",
    r".+/static-role/.+": "queue is empty",
    r".+/key/[^/]+": "key_ref names an issuer or key that does not exist",
    r"(?:.+/)?sys/plugins/reload/backend": "cannot fetch mount entry",
    # The request itself is invalid.
    r".+/keys/[^/]+/import(?:_version)?": "a key with this name already exists|this key's latest version was generated",
    r"(?:.+/)?auth/.+/roletag-(?:black|deny)list/.+": "role_tag is neither",
    r"(?:.+/)?auth/.+/login": "role_id is missing|token is missing: GitHub",
    r"(?:.+/)?auth/.+/login/.+": "password is missing: the user's password in the directory",
    r"(?:.+/)?sys/capabilities": "token is missing",
    r"(?:.+/)?sys/decode-token": "encoded_token is missing|otp is missing|error xoring token",
    r"(?:.+/)?auth/.+/config": "tenant_id is missing",
    r".+/config": "binddn is missing",
    r".+/static-roles/[^/]+": "unsupported credential_type",
    r".+/role/[^/]+": "creation_ldif is missing",
    r"(?:.+/)?cubbyhole/.+": "the data is empty",
    r".+/issue/[^/]+": "key_type must not be null",
    # The transit engine.
    r".+/keys/[^/]+": r"key_size is missing|a key of type \S+ does not support key derivation",
    r".+/keys/[^/]+/import": "send the wrapped key|ciphertext (?:must be base64|cannot be decrypted)|public_key must",
    r".+/(?:keys|encrypt)/[^/]+": "managed keys are not supported",
    r".+/keys/[^/]+/import_version": "encryption key not found",
    r".+/(?:encrypt|decrypt|rewrap|sign)/.+": "batch_input must be a list",
    r".+/encrypt/[^/]+": r"an rsa-\d+ key encrypts at most|associated_data must be base64",
    r".+/(?:decrypt|rewrap)/[^/]+": "cipher: message authentication failed: the RSA ciphertext",
    r".+/datakey/.+": "nonce is not supported",
    r".+/sign/.+": "key_version (?:is greater|is less|must be 0)|with prehashed, input must|salt_length is too long",
    r".+/(?:sign|verify)/.+": "missing 'context' for key derivation|signature_algorithm must be one of",
    r".+/export/.+": r"a key of type \S+ has no public-key|a requested version has no certificate chain",
    r".+/byok-export/.+": "the destination must be an RSA key|no key with this name exists",
    r".+/backup/[^/]+": "this key cannot be backed up",
    r".+/restore(?:/[^/]+)?": "backup cannot be parsed|a key with this name already exists",
}
"""By path, the beginnings of the messages of the rejections that are internal errors."""


def failure_status(error: HoldfastError, path: str) -> int | None:
    """Return Vault's status for a failure of a plug-in, or None if the usual status applies.

    A failure of the cluster itself keeps its status, which tells clients whether a write may have been committed.
    """
    paths = _BLAMES_REQUEST.get(error.details.get(FAILED_IN, ""))
    if paths and isinstance(error, Unavailable) and re.fullmatch(paths, path):
        return 400
    if _TOKEN_ACTIONS.fullmatch(path) and error.message.startswith("token must not be null"):
        return 403
    return 500 if _is_internal(error, path) else None


def _is_internal(error: HoldfastError, path: str) -> bool:
    mount_type = error.details.get(FAILED_IN, "")
    if isinstance(error, Unavailable):
        return mount_type in _USES_BACKEND and bool(re.fullmatch(_USES_BACKEND[mount_type], path))
    if error.details.get("kind") == "unverifiable":  # an EC2 login
        return True
    if mount_type in _NEEDS_CONFIGURATION and error.message.startswith("the auth method is not configured"):
        return True
    return isinstance(error, AlreadyExists | FailedPrecondition | InvalidArgument | NotFound) and any(
        re.match(beginning, error.message) and re.fullmatch(paths, path) for paths, beginning in _REJECTIONS.items()
    )
