"""ACME errors, returned to clients as problem documents (RFC 8555, 6.7)."""

from __future__ import annotations

from typing import Any

_STATUS = {
    "externalAccountRequired": 401,
    "unauthorized": 401,
    "orderNotReady": 403,
    "rateLimited": 429,
    "serverInternal": 500,
}


class Problem(Exception):
    """An ACME error. `kind` is an RFC 8555 error type. `detail` is a message that never quotes the request."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(detail)
        self.kind = kind
        self.detail = detail

    @property
    def status(self) -> int:
        """The HTTP status code."""
        return _STATUS.get(self.kind, 400)

    @property
    def to_response(self) -> dict[str, Any]:
        """The problem document for the response body."""
        return {"type": f"urn:ietf:params:acme:error:{self.kind}", "detail": self.detail, "status": self.status}


def malformed(detail: str) -> Problem:
    """Return the error for a malformed request."""
    return Problem("malformed", detail)
