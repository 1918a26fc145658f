"""Validates the fields of the typed gRPC services. An error names its field and never quotes the value, because a path
can be as sensitive as a secret.
"""

import binascii
from collections.abc import Sequence

import msgspec

from holdfast.common.unpadded_base64 import decode_unpadded, encode_unpadded
from holdfast.core.request import PATH_BYTES_MAX
from holdfast.gateways.common.limits import (
    MOUNT_BYTES_MAX,
    PAGE_SIZE_MAX,
    PAGE_TOKEN_BYTES_MAX,
    VERSIONS_PER_CALL_MAX,
)
from holdfast.proto.errors import InvalidArgument

DEFAULT_MOUNT = "secret"
_PAGE_TOKEN_FORMAT = b"\x01"


def check_mount(mount: str) -> str:
    """Validate a mount path and return it, or the default mount if it is empty."""
    if not mount:
        return DEFAULT_MOUNT
    _check_path(mount, "mount", MOUNT_BYTES_MAX)
    return mount


def check_path(path: str) -> str:
    """Validate a non-empty path relative to a mount, and return it."""
    if not path:
        raise InvalidArgument("path must not be empty", field="path")
    _check_path(path, "path", PATH_BYTES_MAX)
    return path


def check_folder(path: str) -> str:
    """Validate a path to list, and return it without its trailing slash. Empty means the root of the mount."""
    folder = path.removesuffix("/")
    if path and not folder:
        raise InvalidArgument("path must not begin with '/'; leave it empty for the top of the mount", field="path")
    if folder:
        _check_path(folder, "path", PATH_BYTES_MAX)
    return folder


def check_logical_path(path: str) -> str:
    """Validate a full path for the logical service, and return it. A trailing slash is allowed, for LIST."""
    if not path:
        raise InvalidArgument("path must not be empty", field="path")
    _check_path(path.removesuffix("/"), "path", PATH_BYTES_MAX)
    return path


def check_versions(versions: Sequence[int], *, empty_ok: bool = False) -> list[int]:
    """Validate version numbers, which start at 1, and return them."""
    if not versions and not empty_ok:
        raise InvalidArgument("versions must name at least one version", field="versions")
    if len(versions) > VERSIONS_PER_CALL_MAX:
        raise InvalidArgument(
            f"versions has {len(versions)} items; at most {VERSIONS_PER_CALL_MAX} are allowed", field="versions"
        )
    if any(not 0 < version < 2**63 for version in versions):
        raise InvalidArgument("version numbers start at 1", field="versions")
    return list(versions)


def check_page_size(page_size: int) -> int:
    """Validate a page size and return it. 0 selects the maximum."""
    if page_size > PAGE_SIZE_MAX:
        raise InvalidArgument(f"page_size must be at most {PAGE_SIZE_MAX}", field="page_size")
    return page_size or PAGE_SIZE_MAX


def encode_page_token(last_name: str) -> str:
    """Return an opaque token that continues a list after `last_name`."""
    return encode_unpadded(_PAGE_TOKEN_FORMAT + last_name.encode())


def decode_page_token(token: str) -> str:
    """Return the name to continue after; empty for the first page."""
    if not token:
        return ""
    try:
        if len(token) > PAGE_TOKEN_BYTES_MAX:
            raise ValueError
        raw = decode_unpadded(token)
        if not raw.startswith(_PAGE_TOKEN_FORMAT) or len(raw) < 2:
            raise ValueError
        name = raw[1:].decode()
    except ValueError, binascii.Error:
        raise InvalidArgument(
            "page_token must be the unchanged next_page_token of the previous page", field="page_token"
        ) from None
    _check_path(name.removesuffix("/"), "page_token", PAGE_TOKEN_BYTES_MAX)
    return name


def _check_path(path: str, field: str, bytes_max: int) -> None:
    framed = f"/{path}/"
    if len(path) <= bytes_max and path.isascii() and path.isprintable() and "//" not in framed and "/." not in framed:
        return  # the fast path
    length = len(path.encode("utf-8", "surrogatepass"))
    if length > bytes_max:
        raise InvalidArgument(f"{field} has {length} bytes; at most {bytes_max} are allowed", field=field)
    if any(character < " " or character == "\x7f" for character in path):
        raise InvalidArgument(f"{field} must not contain control characters", field=field)
    segments = path.split("/")
    if "" in segments:
        raise InvalidArgument(f"{field} must not begin or end with '/' or contain '//'", field=field)
    if "." in segments or ".." in segments:
        raise InvalidArgument(f"{field} must not contain the segments '.' or '..'", field=field)


def describe_validation_error(error: msgspec.ValidationError) -> str:
    """Describe a validation error without quoting any value. msgspec quotes one only for an invalid enum value."""
    text = str(error)
    quotes = text.startswith("Invalid enum value")
    return f"Expected one of the documented values - at {text.rpartition(' - at ')[2]}" if quotes else text
