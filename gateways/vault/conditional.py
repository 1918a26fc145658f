"""Applies If-Modified-Since to CA certificates and CRLs. As in Vault, the mount must pass that header through.

No stored time covers every change, such as another default issuer, a restore or late replication. So a process counts a
body as modified when it first serves it. That can cost a client one needless download.
"""

from datetime import UTC
from email.utils import formatdate, parsedate_to_datetime

from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes
from holdfast.gateways.vault.responses import VaultResponse

_PATHS_MAX = 4096
_ROUTES = Routes(
    "pki: ca ca/pem ca_chain cert/ca cert/ca_chain issuer/{issuer}/json issuer/{issuer}/der issuer/{issuer}/pem",
    "pki: crl crl/pem crl/delta crl/delta/pem cert/crl cert/delta-crl",
    "pki: unified-crl unified-crl/{form...} cert/unified-crl cert/unified-delta-crl",
    "pki: issuer/{issuer}/crl issuer/{issuer}/crl/{form...}",
    "pki: issuer/{issuer}/unified-crl issuer/{issuer}/unified-crl/{form...}",
)


def is_conditional(route: ResolvedRoute) -> bool:
    """Return whether If-Modified-Since applies to a route."""
    if route.mount is None or not (names := route.mount.config.passthrough_request_headers):
        return False
    return "if-modified-since" in map(str.lower, names) and route in _ROUTES


class ServedBodies:
    """The hash of the latest body of each path, and when this process first served it."""

    def __init__(self) -> None:
        self._latest: dict[tuple[str, str], tuple[int, float]] = {}

    def apply(self, route: ResolvedRoute, reply: VaultResponse, header: str, now_s: float) -> VaultResponse:
        """Return a successful reply, or 304 if its body is older than the date in the header."""
        key = (route.namespace, route.path)
        is_json = reply.body.startswith(b"{")
        digest = hash(reply.body.partition(b'"data"')[2] if is_json else reply.body)  # without the request's ID
        known, modified_s = self._latest.get(key, (None, now_s))
        if digest != known:
            if len(self._latest) >= _PATHS_MAX:
                self._latest.clear()
            self._latest[key] = (digest, now_s)
            return reply
        if _parse_date(header) <= modified_s:
            return reply
        return VaultResponse(304, headers=((b"last-modified", formatdate(modified_s, usegmt=True).encode()),))


def _parse_date(text: str) -> float:
    try:
        date = parsedate_to_datetime(text)
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        return 0.0
