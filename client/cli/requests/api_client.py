"""What the gRPC client and the client of Vault's HTTP API have in common. Only annotations import this module."""

from collections.abc import Mapping
from typing import Any, Protocol, Self

from holdfast.client.calls.auth import Code
from holdfast.client.logical_response import LogicalResponse


class PathApi(Protocol):
    """Requests to any path. See `holdfast.client.api.Logical`."""

    def read(self, path: str, data: Mapping[str, Any] | None = None) -> LogicalResponse:
        """Read a path. Raises NotFound."""

    def list(self, path: str, data: Mapping[str, Any] | None = None) -> LogicalResponse:
        """List the keys under a path."""

    def write(
        self, path: str, data: Mapping[str, Any] | None = None, *, ignore_unknown: bool = False
    ) -> LogicalResponse:
        """Write to a path."""

    def patch(
        self, path: str, data: Mapping[str, Any] | None = None, *, ignore_unknown: bool = False
    ) -> LogicalResponse:
        """Update part of the data at a path."""

    def delete(self, path: str, data: Mapping[str, Any] | None = None) -> LogicalResponse:
        """Delete a path."""


class ApiClient(Protocol):
    """The client of a command that `holdfast` and `holdfast-vault` share."""

    @property
    def logical(self) -> PathApi:
        """Requests to any path."""

    def __enter__(self) -> Self: ...

    def __exit__(self, *_exception: object) -> None: ...

    def login_userpass(self, username: str, password: str, *, mount: str, code: Code) -> LogicalResponse:
        """Log in with a password."""

    def login_approle(self, role_id: str, secret_id: str, *, mount: str, code: Code) -> LogicalResponse:
        """Log in with an AppRole."""

    def login_jwt(self, jwt: str, role: str, *, mount: str, code: Code) -> LogicalResponse:
        """Log in with a JWT."""
