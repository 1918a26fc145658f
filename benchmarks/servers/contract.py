"""The interface between workloads and the servers under test."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from holdfast.benchmarks.wire.contract import Call, Connection
from holdfast.client import ClientConfig

WITH_WORKERS = "+workers"
"""The suffix of the name of a cluster whose nodes have worker processes."""


class ServerError(Exception):
    """A server could not be started or prepared."""


class UnsupportedFeature(Exception):
    """A server lacks a feature that a workload needs. The message names the feature."""


@dataclass(frozen=True)
class Access:
    """The credentials that the benchmark uses.

    token: a non-root token whose policy allows only the benchmark's paths.
    encrypts: whether the server has a transit engine.
    """

    token: str = field(repr=False)
    role_id: str = field(repr=False)
    secret_id: str = field(repr=False)
    password: str = field(repr=False)
    encrypts: bool = False


class Admin(Protocol):
    """Access to Vault API paths with a token that may configure the server."""

    def write(self, path: str, data: dict[str, Any]) -> dict[str, Any]:
        """Write to a path and return the full response, with `data` and `auth`. Raises ServerError."""

    def read(self, path: str) -> dict[str, Any]:
        """Read a path and return the full response."""


class Calls(Protocol):
    """Builds encoded requests for one server's API. `number` identifies a secret in `sample_secrets.py`."""

    def get(self, number: int) -> Call:
        """Build a request that reads a secret's current version."""

    def put(self, number: int) -> Call:
        """Build a request that writes a new version of a secret."""

    def get_many(self, numbers: Sequence[int]) -> Call:
        """Build one request that reads several secrets. Raises UnsupportedFeature if the API has no batch read."""

    def put_many(self, numbers: Sequence[int]) -> Call:
        """Build one request that creates several secrets. Raises UnsupportedFeature if the API has no bulk write."""

    def encrypt_many(self, count: int) -> Call:
        """Build one request that encrypts `count` passwords. Raises UnsupportedFeature without a transit engine."""

    def list(self, folder: str, names: int) -> Call:
        """List all pages of a folder that contains `names` entries."""

    def watch(self, number: int) -> Call:
        """Build a request that watches a secret for changes. Raises UnsupportedFeature if the API has no watches."""

    def login_machine(self, then_get: Sequence[int] = ()) -> Call:
        """Log in with AppRole, then read the secrets in `then_get` sequentially with the new token."""

    def login_person(self) -> Call:
        """Log in with a user name and a password."""


class Server(Protocol):
    """A running server."""

    @property
    def name(self) -> str:
        """The server's name in reports."""

    @property
    def calls(self) -> Calls:
        """The request builder for the server's API."""

    def pids(self) -> Sequence[int]:
        """Return the local process IDs of all nodes, or an empty sequence if they are unknown."""

    def connect(self, count: int, concurrency: int) -> list[Connection]:
        """Open `count` connections to the leader, or more if `concurrency` concurrent requests need more."""

    def connect_everywhere(self, count: int) -> list[Connection]:
        """Open connections spread over all nodes. Raises UnsupportedFeature if only one node serves requests."""

    def sdk(self) -> ClientConfig:
        """Return the Python SDK configuration for the leader. Raises UnsupportedFeature if the SDK cannot be used."""

    def close(self) -> None:
        """Stop any processes that were started for this server."""
