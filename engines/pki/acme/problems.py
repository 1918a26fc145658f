"""ACME errors, returned to clients as problem documents (RFC 8555, 6.7)."""

from typing import Any

_STATUS = {
    "externalAccountRequired": 401,
    "unauthorized": 401,
    "orderNotReady": 403,
    "rateLimited": 429,
    "serverInternal": 500,
}
_RETRY_AFTER_S = 10


class Problem(Exception):
    """An ACME error. `kind` is an RFC 8555 error type. `detail` is a message that never quotes the request."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(detail)
        self.kind = kind
        self.detail = detail
        self.headers: tuple[tuple[str, str], ...] = ()

    @property
    def status(self) -> int:
        """The HTTP status code."""
        return _STATUS.get(self.kind, 400)

    @property
    def to_response(self) -> dict[str, Any]:
        """The problem document for the response body."""
        return {"type": f"urn:ietf:params:acme:error:{self.kind}", "detail": self.detail, "status": self.status}


class SigningUnavailable(Problem):
    """The issuer cannot sign for now. The reason is omitted, because anyone may have an account."""

    def __init__(self) -> None:
        super().__init__("serverInternal", "the CA cannot sign now: the order stays ready, so finalize it again later")
        self.headers = (("Retry-After", str(_RETRY_AFTER_S)),)

    @property
    def status(self) -> int:
        """The HTTP status code."""
        return 503


def malformed(detail: str) -> Problem:
    """Return the error for a malformed request."""
    return Problem("malformed", detail)
