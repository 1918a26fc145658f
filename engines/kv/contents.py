"""Conversion of a version's data between its two representations: a JSON object (Vault), and a string or bytes (AWS,
Azure).

| stored    | as an object                                | as a string or bytes                                |
|-----------|---------------------------------------------|-----------------------------------------------------|
| an object | unchanged                                   | its only key `value` or `value_base64`, or its JSON |
| a string  | parsed as a JSON object, or {value: string} | unchanged, byte for byte                            |
| bytes     | {value_base64: ...}                         | unchanged                                           |
"""

import binascii
import enum
from dataclasses import dataclass, field
from typing import Any

from holdfast.common.json_codec import loads
from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.helpers.json_data import VALUE_BASE64, bytes_as_object, encode_data, text_as_object
from holdfast.proto.errors import InvalidArgument


class Form(enum.StrEnum):
    """How a version's data is stored."""

    OBJECT = ""
    TEXT = "text"
    BYTES = "bytes"


@dataclass(frozen=True)
class Content:
    """A version's data: the `stored` bytes, and the `form` that says how to interpret them."""

    form: Form
    stored: bytes = field(repr=False)

    def as_object(self) -> dict[str, Any]:
        """Return the data as a JSON object. Raise ValueError if a stored object cannot be parsed."""
        if self.form is Form.BYTES:
            return bytes_as_object(self.stored)
        if self.form is Form.TEXT:
            return text_as_object(self.stored)
        parsed: dict[str, Any] = loads(self.stored)
        return parsed

    def as_text(self) -> str | bytes:
        """Return the data as a string or bytes. Raise ValueError if a stored object cannot be parsed."""
        if self.form is Form.BYTES:
            return self.stored
        if self.form is Form.OBJECT and self.stored.startswith((b'{"value":"', b'{"value_base64":"')):
            (name, value), *others = loads(self.stored).items()
            if not others:
                return _decode_base64_or_keep(value) if name == VALUE_BASE64 else str(value)
        return self.stored.decode()


def _decode_base64_or_keep(value: str) -> str | bytes:
    try:
        return decode_padded(value)
    except ValueError, binascii.Error:
        return value


async def content_from_request(ctx: HandlerContext) -> Content:
    """Return the data to write. Raise InvalidArgument unless exactly one of `data`, `text` and `binary` is set."""
    data = ctx.data
    parameters = [name for name in ("data", "text", "binary") if data[name] is not None]
    if not parameters:
        raise InvalidArgument('no data provided: send the secret as the object "data"', field="data")
    if len(parameters) > 1:
        raise InvalidArgument(f"the request has {' and '.join(parameters)}: send only one of them", field=parameters[1])
    if parameters == ["data"]:
        return Content(Form.OBJECT, await encode_data(data["data"]))
    if parameters == ["binary"]:
        return Content(Form.BYTES, data["binary"])
    try:
        return Content(Form.TEXT, data["text"].encode())
    except UnicodeEncodeError:
        raise InvalidArgument("text is not valid Unicode (a lone surrogate): correct it", field="text") from None
