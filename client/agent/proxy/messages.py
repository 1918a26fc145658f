"""The HTTP requests and responses that pass through the proxy."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Self

Headers = tuple[tuple[str, str], ...]


def header(headers: Headers, name: str) -> str:
    """Return the first header with this lower-case name, or ""."""
    return next((value for one, value in headers if one.lower() == name), "")


@dataclass(frozen=True)
class Request:
    """An HTTP request. `target` is the raw path and query. `token` is the client token, or "" for none."""

    method: str
    target: str
    headers: Headers = field(default=(), repr=False)
    body: bytes = field(default=b"", repr=False)
    token: str = field(default="", repr=False)

    @property
    def path(self) -> str:
        """The path without the query string."""
        return self.target.partition("?")[0]

    @property
    def namespace(self) -> str:
        """The namespace in the request's header. The path may add a further one."""
        return header(self.headers, "x-vault-namespace").strip("/")


@dataclass(frozen=True)
class ProxyResponse:
    """An HTTP response.

    body: an iterable of chunks if it is streamed, which JSON never is.
    after_send: called when the response has been sent, or the client has disconnected.
    interrupt: makes the iteration of a streamed body end. Any thread may call it before `after_send`.
    length: the size of a streamed body, if it is known.
    """

    status: int
    headers: Headers = field(default=(), repr=False)
    body: bytes | Iterable[bytes] = field(default=b"", repr=False)
    after_send: Callable[[], None] | None = field(default=None, repr=False)
    interrupt: Callable[[], None] | None = field(default=None, repr=False)
    length: int | None = None

    def with_headers(self, *more: tuple[str, str]) -> Self:
        """Return a copy with additional headers."""
        return replace(self, headers=(*self.headers, *more))


class Unreachable(Exception):
    """No node responded. The message is shown to the proxy's client."""
