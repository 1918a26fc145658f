"""What a version holds, in the two ways in which protocols see it: an object with members (Vault), or a text or bytes
(AWS, Azure).

| stored          | as an object                                        | as a text or bytes                           |
|-----------------|-----------------------------------------------------|----------------------------------------------|
| an object       | itself                                              | its only member `value` or `value_base64`,   |
|                 |                                                     | or else its JSON                             |
| a text          | the object that it is the JSON of, or {value: text} | itself, to the byte                          |
| bytes           | {value_base64: ...}                                 | themselves                                   |
"""

from __future__ import annotations

import base64
import binascii
import enum
from dataclasses import dataclass, field
from typing import Any

from holdfast.common.json_codec import loads, parse_object
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.helpers.json_data import encode_data
from holdfast.proto.errors import InvalidArgument

VALUE, VALUE_BASE64 = "value", "value_base64"


class Form(enum.StrEnum):
    """How a version's data is stored."""

    OBJECT = ""
    TEXT = "text"
    BYTES = "bytes"


@dataclass(frozen=True)
class Content:
    """stored: the record, which `form` says how to read."""

    form: Form
    stored: bytes = field(repr=False)

    def as_object(self) -> dict[str, Any]:
        """Raises ValueError when an object was stored that does not parse."""
        if self.form is Form.BYTES:
            return {VALUE_BASE64: base64.b64encode(self.stored).decode()}
        if self.form is Form.TEXT:
            return _object_in(self.stored)
        found: dict[str, Any] = loads(self.stored)
        return found

    def as_text(self) -> str | bytes:
        """A text, or bytes. Raises ValueError as `as_object`."""
        if self.form is Form.BYTES:
            return self.stored
        if self.form is Form.OBJECT and self.stored.startswith((b'{"value":"', b'{"value_base64":"')):
            (name, value), *others = loads(self.stored).items()
            if not others:
                return _bytes_in(value) if name == VALUE_BASE64 else str(value)
        return self.stored.decode()


def _object_in(text: bytes) -> dict[str, Any]:
    if text.lstrip().startswith(b"{"):
        try:
            return parse_object(text)
        except InvalidArgument:  # such as one with a member twice: then it is a text like any other
            pass
    return {VALUE: text.decode()}


def _bytes_in(value: str) -> str | bytes:
    try:
        return base64.b64decode(value, validate=True)
    except (ValueError, binascii.Error):
        return value


async def content_of(ctx: HandlerContext) -> Content:
    """What a request writes: one of its members `data`, `text` and `binary`. Raises InvalidArgument."""
    data = ctx.data
    given = [name for name in ("data", "text", "binary") if data[name] is not None]
    if not given:
        raise InvalidArgument('the request has no data: send the secret as the object "data"', field="data")
    if len(given) > 1:
        raise InvalidArgument(f"the request has {' and '.join(given)}: send only one of them", field=given[1])
    if given == ["data"]:
        return Content(Form.OBJECT, await encode_data(data["data"]))
    if given == ["binary"]:
        return Content(Form.BYTES, data["binary"])
    try:
        return Content(Form.TEXT, data["text"].encode())
    except UnicodeEncodeError:
        raise InvalidArgument("text is not valid Unicode (a lone surrogate): correct it", field="text") from None
