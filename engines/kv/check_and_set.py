"""Preconditions of KV writes: check-and-set (`options.cas`) and `exists`."""

from collections.abc import Mapping
from typing import Any

from holdfast.common.kv_paths import missing_secret
from holdfast.engines.kv.secret import Secret
from holdfast.proto.errors import AlreadyExists, Conflict, InvalidArgument


def check_exists(wanted: bool | None, secret: Secret | None) -> None:  # noqa: FBT001  (as it was sent)
    """Raise AlreadyExists or NotFound if the secret's existence does not match `wanted`. None skips the check."""
    if wanted is False and secret is not None:
        raise AlreadyExists("a secret already exists at this path: update it, or use another path")
    if wanted and secret is None:
        raise missing_secret()


def check_options(data: Mapping[str, Any], secret: Secret | None, *, required: bool) -> None:
    """Check `options.cas` against the current version (0 if there is none), and check `options.exists`.

    Raise Conflict, AlreadyExists or NotFound on a mismatch, and InvalidArgument if `cas` is required but missing.

    required: whether the mount requires `cas`.
    """
    options = data["options"] or {}
    check_exists(options.get("exists"), secret)
    cas = options.get("cas")
    if cas is None:
        if required or (secret is not None and secret.cas_required):
            raise InvalidArgument(
                "check-and-set parameter required for this call: this secret or its mount requires check-and-set,"
                " so give the current version: -cas=N in a kv command, or options.cas in the API",
                field="options.cas",
            )
    elif cas != (0 if secret is None else secret.current):
        raise Conflict("the check-and-set version is not the current version: read the secret again and retry")
