"""Removes the headers that Vault Proxy has left over from its earlier subscriptions.

For each attempt to subscribe, the proxy appends its current token and its namespace to the headers of the attempt
before. If the first token counted, it could never subscribe after a new login. If all were kept, its request would
outgrow the limit during an outage. In both cases it would serve its cache forever.
"""

import re

SUBSCRIPTION = b"GET /v1/sys/events/subscribe/"
"""The start of the proxy's request."""

_EARLIER_TOKEN = rb"\r\n(?i:x-vault-token:[^\r\n]*+(?=\r\nx-vault-token:))"
_EQUAL_NAMESPACE = rb"(\r\n(?i:x-vault-namespace):[^\r\n]*+)(?=\1\r\n)"
_SUPERSEDED = re.compile(_EARLIER_TOKEN + b"|" + _EQUAL_NAMESPACE)


def drop_superseded(received: bytes) -> bytes:
    """Return the bytes of a request, whose head may be incomplete, with the last of its consecutive tokens."""
    head, end, rest = received.partition(b"\r\n\r\n")
    return _SUPERSEDED.sub(b"", head + end) + rest
