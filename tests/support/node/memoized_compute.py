"""Makes computations repeatable for the conformance kit when a library uses its own randomness."""

import functools
from collections.abc import Callable
from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Operation


@functools.cache
def _result(function: Callable[..., Any], *args: Any) -> Any:
    return function(*args)


async def _once(function: Callable[..., Any], /, *args: Any) -> Any:
    return _result(function, *args)


def with_memoized_compute(ctx: HandlerContext) -> HandlerContext:
    """Memoize computations across all requests, as a node does within one request."""
    return msgspec.structs.replace(ctx, compute=_once)


async def _everything(operation: Operation, path: str) -> bool:
    return True


def asked_by_an_operator(ctx: HandlerContext) -> HandlerContext:
    """Like `with_memoized_compute`, for a caller whose policies allow everything."""
    return msgspec.structs.replace(ctx, compute=_once, allows=_everything)
