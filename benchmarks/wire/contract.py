"""The protocol-independent connection interface of the load generator."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple, Protocol

Headers = tuple[tuple[bytes, bytes], ...]

WRONG = "a wrong or empty response"


class ConnectionLost(Exception):
    """The peer closed the connection or violated the protocol."""


class NotInstalled(Exception):
    """A required package is missing. The message says how to install it."""


class WireResponse(NamedTuple):
    """A response. `failure` is empty on success, and `again` says whether the failure is retryable."""

    failure: str
    body: bytes
    again: bool = False


@dataclass(frozen=True, slots=True)
class Call:
    """An encoded request and the validation of its response.

    headers: shared between calls, so that they are encoded only once.
    wrong: returns what is wrong with a response body, or an empty string if it is correct.
    secrets: the number of secrets that the request reads or writes.
    then: given a correct response, returns the next request on the same connection, or None to finish the operation.
    patient: retry after retryable failures, as clients do. Repeating the request must be harmless.
    lasting: the response is an endless stream, whose data is delivered as it arrives.
    """

    path: bytes
    headers: Headers
    body: bytes
    wrong: Callable[[bytes], str]
    secrets: int = 1
    method: bytes = b"POST"
    then: Callable[[bytes], Call | None] | None = None
    patient: bool = False
    lasting: bool = False


class Connection(Protocol):
    """A TLS connection. Only `open` blocks."""

    concurrency_max: int

    def open(self) -> None:
        """Complete the handshake now instead of with the first request."""

    def fileno(self) -> int:
        """Return the file descriptor, for `select`."""

    def send(self, call: Call) -> int:
        """Queue a request for the next `flush`, and return the number that identifies its response."""

    def flush(self) -> bool:
        """Write as much as the socket accepts. Return True if everything was sent."""

    def receive(self) -> list[tuple[int, WireResponse]]:
        """Return the available responses, each with its request number. Raises ConnectionLost."""

    def close(self) -> None:
        """Close the connection."""
