"""What a protocol supplies so that its reads are served in batches (`gateways/batched_reads.py`)."""

from collections.abc import Callable
from typing import NamedTuple

from holdfast.core.request import Request, Response
from holdfast.gateways.asgi import Reply, Scope
from holdfast.gateways.common.interceptor import Entry
from holdfast.proto.errors import HoldfastError


class ReadFormat(NamedTuple):
    """Translates an ordinary read exactly as the protocol's gateway does."""

    entry: Entry
    parse: Callable[[Scope, bytes, str], Request | None]
    """Takes the body and a call id. Returns None for any other request, and may raise HoldfastError instead."""
    encode: Callable[[Request, Response], Reply]
    encode_error: Callable[[Request, HoldfastError], Reply]
