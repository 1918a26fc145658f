"""Batch requests: `batch_input` is a list of parameter objects, and each item gets its own result or error."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from holdfast.core.plugin import Field, Integer, Response, Text
from holdfast.core.plugin.fields import parse, schema_of
from holdfast.core.plugin.internal.error_kinds import UNDECODABLE
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

ITEMS_MAX = 10_000
"""The maximum number of items in a batch."""

_SLICE_S = 0.002
"""How long a batch runs before it yields to the event loop. The cost of an item varies a thousandfold with its key."""

_REFERENCE = Text("A string that is returned with this item's result.")

Serve = Callable[[Mapping[str, Any]], Awaitable[dict[str, Any]]]


@dataclass(frozen=True, kw_only=True)
class Batch(Field):
    """A list of objects; None if omitted.

    fields: the parameters of an item. Items are parsed one at a time, so an invalid item fails alone.
    """

    help: str = field(
        default="List of items to process in one batch. Replaces the parameters of a single item.", kw_only=False
    )
    fields: Mapping[str, Field]
    kind: ClassVar[str] = "list of objects"

    @property
    def item_fields(self) -> Mapping[str, Field]:
        """All parameters that an item may have."""
        return {**self.fields, "reference": _REFERENCE}

    def read(self, value: Any, name: str) -> Any:
        if not isinstance(value, list | tuple) or not all(isinstance(item, dict) for item in value):
            raise InvalidArgument(f"{name} must be a list of objects", field=name, details=UNDECODABLE)
        if not 0 < len(value) <= ITEMS_MAX:
            raise InvalidArgument(f"{name} must contain 1 to {ITEMS_MAX} objects: send several requests", field=name)
        return value

    def schema(self) -> dict[str, Any]:
        items = schema_of(self.item_fields, free_form=True)  # an invalid item is accepted and gets its own error
        return {"type": "array", "items": items, "minItems": 1, "maxItems": ITEMS_MAX}


def with_batch(fields: Mapping[str, Field]) -> dict[str, Field]:
    """Return the parameters of an operation that accepts either one item or a batch."""
    return {
        **fields,
        "batch_input": Batch(fields=fields, secret=any(parameter.secret for parameter in fields.values())),
    }


PARTIAL_FAILURE = Integer(
    "HTTP status to return instead of 400 if some items fail and others succeed.", minimum=1, maximum=599
)


async def answer(
    data: Mapping[str, Any], fields: Mapping[str, Field], serve: Serve, *, blank: Mapping[str, Any] | None = None
) -> Response:
    """Serve a single or batch request.

    fields: the parameters of one item. serve: processes one item.
    blank: the fields of a failed item's result, besides its error.
    """
    return Response(data=(await _serve_items(data, fields, serve, blank or {}))[0])


async def answer_with_status(
    data: Mapping[str, Any], fields: Mapping[str, Field], serve: Serve, *, blank: Mapping[str, Any] | None = None
) -> Response:
    """Return the response to a batch, with an HTTP status that reports failed items."""
    result, failed, succeeded = await _serve_items(data, fields, serve, blank or {})
    if not failed:
        return Response(data=result)
    return Response(data=result, status=data["partial_failure_response_code"] or 400 if succeeded else 400)


async def _serve_items(
    data: Mapping[str, Any], fields: Mapping[str, Field], serve: Serve, blank: Mapping[str, Any]
) -> tuple[dict[str, Any], bool, bool]:
    """Return the response data, whether any item failed, and whether any succeeded."""
    items = data["batch_input"]
    if items is None:
        return await serve(data), False, True
    results: list[dict[str, Any]] = []
    failures = 0
    yield_at = time.perf_counter() + _SLICE_S
    for item in items:
        result: dict[str, Any]
        reference = "" if item.get("reference") is None else item["reference"]
        try:
            if not isinstance(reference, str):
                reference = ""
                raise InvalidArgument("reference must be a string", field="reference")
            result = await serve(parse({k: v for k, v in item.items() if k != "reference"}, fields))
        except (InvalidArgument, FailedPrecondition) as error:
            result = {**blank, "error": error.message}
            failures += 1
        result["reference"] = reference
        results.append(result)
        if time.perf_counter() >= yield_at:
            await asyncio.sleep(0)
            yield_at = time.perf_counter() + _SLICE_S
    return {"batch_results": results}, failures > 0, failures < len(items)
