"""Finds high-entropy strings, regardless of their names."""

import math
import re
from collections import Counter
from collections.abc import Iterator

from holdfast.client.scanning.tokens import SecretMatch

BITS_MIN = 4.3
"""The minimum Shannon entropy per character. 40 random base64 characters have about 4.8; words have less than 4."""

_QUOTED = re.compile(r"(?P<quote>[\"'`])(?P<value>[A-Za-z0-9+/_-]{32,128}={0,2})(?P=quote)")

_NO_KEY = re.compile(
    r"sha\d|integrity|hash|digest|checksum|fingerprint|commit|public|certificate|signature|etag|uuid|nonce|ssh-",
    re.IGNORECASE,
)
"""Words on the same line that mark a random string as public."""

_KNOWN = re.compile(r"abcdef|012345|uvwxyz|zyxwvu|example", re.IGNORECASE)


def random_strings(text: str) -> Iterator[SecretMatch]:
    """Yield quoted high-entropy strings that mix upper case, lower case and digits."""
    for match in _QUOTED.finditer(text):
        value = match["value"]
        mixed = (
            re.search(r"[a-z]", value)
            and re.search(r"[A-Z]", value)
            and len(re.findall(r"\d", value)) >= len(value) / 12
        )
        if not mixed or _KNOWN.search(value) or _bits(value) < BITS_MIN or _words(value):
            continue
        begin = max(text.rfind("\n", 0, match.start()) + 1, match.start() - 200)
        if not _NO_KEY.search(text, begin, match.start()):
            yield SecretMatch(match.start("value"), match.end("value"), "random string")


def _bits(value: str) -> float:
    return -sum(count / len(value) * math.log2(count / len(value)) for count in Counter(value).values())


def _words(value: str) -> bool:
    """Return whether much of the value consists of words, as in a path or an identifier."""
    return sum(map(len, re.findall(r"[A-Z]?[a-z]{4,}|[A-Z]{5,}", value))) > len(value) / 3
