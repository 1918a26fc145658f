"""Compares the size of a logged request with a node's limits.

A hash hides the length of its string, so a size is exact only if Vault audits the header Content-Length.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from holdfast.client.migration.replay.dry_run import UNKNOWN
from holdfast.common.json_codec import LARGE_PARAMETERS

_ASSUMED_STRING_BYTES = 4096
"""A request's size is in doubt if it would exceed the limit with hashed strings of this length."""


class SizeLimits(NamedTuple):
    """What a node accepts in one request."""

    data_bytes: int
    batch_bytes: int
    """Replaces `data_bytes` for a request with one of `LARGE_PARAMETERS`."""
    batch_items: int
    depth: int


class Excess(NamedTuple):
    """A limit that a request exceeds, or may exceed."""

    detail: str
    is_certain: bool = True


def find_excess(data: Mapping[str, Any], headers: Mapping[str, Any], limits: SizeLimits) -> Excess | None:
    """Return the first limit that a request's logged parameters and headers exceed."""
    batch = data.get("batch_input")
    if isinstance(batch, list) and len(batch) > limits.batch_items:
        return Excess(f"batch_input has more than {limits.batch_items:,} items")
    size, hashes, depth = _measure(data)
    if depth > limits.depth:
        return Excess(f"the JSON is more than {limits.depth} levels deep")
    match headers.get("content-length"):
        case [str(length)] if length.isdecimal():
            size = int(length)
            hashes = 0
    limit = limits.batch_bytes if any(map(data.get, LARGE_PARAMETERS)) else limits.data_bytes
    if size > limit:
        return Excess(f"the request is larger than {limit:,} bytes")
    if size + hashes * _ASSUMED_STRING_BYTES > limit:
        return Excess(f"the request has so many hashed values that it may exceed {limit:,} bytes", is_certain=False)
    return None


def _measure(data: Mapping[str, Any]) -> tuple[int, int, int]:
    """Return a lower bound of the JSON's size, the number of hashed strings, and the depth."""
    size = hashes = depth = 0
    containers: list[Any] = [data]
    while containers:
        depth += 1
        values: list[Any] = []
        for container in containers:
            values += [*container, *container.values()] if isinstance(container, dict) else container
        containers = [value for value in values if isinstance(value, dict | list)]
        texts = [value for value in values if isinstance(value, str)]
        plain = [text for text in texts if not text.startswith(UNKNOWN)]
        hashes += len(texts) - len(plain)
        size += 2 * len(values) + len(texts) + sum(map(len, plain))
    return size, hashes, depth
