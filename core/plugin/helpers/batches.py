"""Requests for one thing or for many: `batch_input` is a list of objects with the members that the request would have
itself, and each is answered by itself, with what it asks for or with its error."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from holdfast.core.plugin import Field, Integer, Response, Text
from holdfast.core.plugin.fields import parse, schema_of
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

ITEMS_MAX = 10_000
"""How many things one request may ask for."""

_SLICE_S = 0.002
"""How long a batch runs before it yields to the event loop. The cost of an item varies a thousandfold with its key."""

_REFERENCE = Text("Given back with the result of this item.")

Serve = Callable[[Mapping[str, Any]], Awaitable[dict[str, Any]]]


@dataclass(frozen=True, kw_only=True)
class Batch(Field):
    """A list of objects; None when it is not sent. members: what each may have. They are read one by one, when its turn
    comes, so that one that is wrong fails alone."""

    help: str = field(default="Several at once, instead of the members beside it.", kw_only=False)
    members: Mapping[str, Field]
    kind: ClassVar[str] = "list of objects"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a list of dicts."""
        if not isinstance(value, list | tuple) or not all(isinstance(item, dict) for item in value):
            raise InvalidArgument(f"{name} must be a list of objects", field=name)
        if not 0 < len(value) <= ITEMS_MAX:
            raise InvalidArgument(f"{name} must hold 1 to {ITEMS_MAX} objects: send several requests", field=name)
        return value

    def schema(self) -> dict[str, Any]:
        items = schema_of({**self.members, "reference": _REFERENCE}, free_form=True)  # it is taken, and answered alone
        return {"type": "array", "items": items, "minItems": 1, "maxItems": ITEMS_MAX}


def with_batch(members: Mapping[str, Field]) -> dict[str, Field]:
    """The members of a request that may be for one or for many."""
    return {**members, "batch_input": Batch(members=members, secret=any(one.secret for one in members.values()))}


PARTIAL_FAILURE = Integer(
    "The HTTP status of a batch in which some items failed and some did not, instead of 400.", minimum=1, maximum=599
)


async def answer(
    data: Mapping[str, Any], members: Mapping[str, Field], serve: Serve, *, blank: Mapping[str, Any] | None = None
) -> Response:
    """The answer to a request for one or for many. blank: what the result of an item that failed has beside its
    error."""
    return Response(data=(await _answered(data, members, serve, blank or {}))[0])


async def answer_with_status(
    data: Mapping[str, Any], members: Mapping[str, Field], serve: Serve, *, blank: Mapping[str, Any] | None = None
) -> Response:
    """As `answer`; the HTTP status says when an item has failed."""
    found, failed, succeeded = await _answered(data, members, serve, blank or {})
    if not failed:
        return Response(data=found)
    return Response(data=found, status=data["partial_failure_response_code"] or 400 if succeeded else 400)


async def _answered(
    data: Mapping[str, Any], members: Mapping[str, Field], serve: Serve, blank: Mapping[str, Any]
) -> tuple[dict[str, Any], bool, bool]:
    """The answer, whether an item failed, and whether one did not."""
    items = data["batch_input"]
    if items is None:
        return await serve(data), False, True
    results: list[dict[str, Any]] = []
    failures = 0
    yield_at = time.perf_counter() + _SLICE_S
    for item in items:
        result: dict[str, Any]
        reference = item.get("reference", "")
        try:
            if not isinstance(reference, str):
                reference = ""
                raise InvalidArgument("reference must be a string", field="reference")
            result = await serve(parse({k: v for k, v in item.items() if k != "reference"}, members))
        except (InvalidArgument, FailedPrecondition) as error:
            result = {**blank, "error": error.message}
            failures += 1
        result["reference"] = reference
        results.append(result)
        if time.perf_counter() >= yield_at:
            await asyncio.sleep(0)
            yield_at = time.perf_counter() + _SLICE_S
    return {"batch_results": results}, failures > 0, failures < len(items)
