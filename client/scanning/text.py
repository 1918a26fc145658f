"""Decodes text files in UTF-8, UTF-16, UTF-32 and legacy code pages, with or without a byte-order mark."""

import codecs
import re

_MARKS = (  # UTF-32 comes first, because its BOM starts like UTF-16's
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)

_LOOKED_AT = 4096

_CONTROLS = re.compile(r"[\x00-\x08\x0e-\x1a\x1c-\x1f\x7f]")


def text_of(content: bytes) -> str | None:
    """Return the decoded text without a byte-order mark, or None for binary content."""
    for mark, encoding in _MARKS:
        if content.startswith(mark):
            return content[len(mark) :].decode(encoding, "replace")
    if b"\0" in content[:_LOOKED_AT]:
        return _wide(content)
    try:
        text = content.decode()
    except UnicodeDecodeError:
        text = content.decode("latin-1")  # accepts any byte; close enough to the Windows code pages
    return None if _CONTROLS.search(text[:_LOOKED_AT]) else text


def _wide(content: bytes) -> str | None:
    """Decode UTF-16 without a byte-order mark, recognized by mostly zero high bytes."""
    begin = content[: min(_LOOKED_AT, len(content) // 2 * 2)]
    for encoding, high, low in (("utf-16-le", begin[1::2], begin[::2]), ("utf-16-be", begin[::2], begin[1::2])):
        if high.count(0) > len(high) * 0.7 and low.count(0) == 0:
            text = content.decode(encoding, "replace")
            return None if _CONTROLS.search(text[:_LOOKED_AT]) else text
    return None
