"""The two spellings of a path in a KV version 2 mount.

`holdfast kv` and the web UI show the *short path* `secret/team/db`. Requests, policies and audit entries use *API
paths*, which have a route after the mount: `secret/data/team/db`, `secret/metadata/team/db`.
"""

from typing import NamedTuple

from holdfast.proto.errors import NO_ROUTE, NotFound

_READ_ROUTES = ("data", "metadata", "subkeys")

VAULT_ROUTES = (*_READ_ROUTES, "delete", "undelete", "destroy")

SECRET_ROUTES = (
    *VAULT_ROUTES, "attributes", "backup", "import", "purge", "recover", "resource-policy", "rotation", "stages"
)  # fmt: skip
"""The routes that are followed by a secret's name."""

MOUNT_ROUTES = ("config", "import-snapshot", "random-password", "restore", "rotators", "validate-resource-policy")
"""The routes that concern the whole mount."""

NO_SECRET = "no secret is stored at this path"  # noqa: S105
"""The engine's error. It is audited and logged, so the caller's side adds the names."""


class KvPath(NamedTuple):
    """A path in a KV version 2 mount, in either spelling."""

    mount: str
    """Ends in "/"."""
    relative: str
    """The rest of the path, as it was typed."""

    @property
    def is_api_path(self) -> bool:
        """Whether the engine serves the path as it is. It may also be a short path, in a folder named like a route."""
        relative = self.relative.removesuffix("/")
        return relative in MOUNT_ROUTES or relative.partition("/")[0] in (*SECRET_ROUTES, "rotators")

    @property
    def is_api_pattern(self) -> bool:
        """Whether the path, as the pattern of a policy rule, can match an API path."""
        first = self.relative.partition("/")[0]
        if first == self.relative and first.endswith("*"):
            return first == "+*" or any(route.startswith(first[:-1]) for route in (*SECRET_ROUTES, *MOUNT_ROUTES))
        return first == "+" or self.is_api_path

    def with_route(self, route: str) -> str:
        """Return one API path of a short path."""
        return f"{self.mount}{route}/{self.relative}"

    def api_path(self, operation: str) -> str:
        """Return the path that an operation on this secret or folder requests."""
        if self.is_api_path:
            return self.mount + self.relative
        return self.with_route("metadata" if operation == "list" else "data")

    def template_path(self) -> str:
        """Return the path that an agent's template requests. As in Vault's agent, other routes count as folders."""
        route, separator, _ = self.relative.partition("/")
        return self.mount + self.relative if separator and route in _READ_ROUTES else self.with_route("data")

    def short_path(self) -> str:
        """Return the path without one of Vault's routes. The other routes are more likely the names of folders."""
        route, _, name = self.relative.partition("/")
        return self.mount + (name if route in VAULT_ROUTES else self.relative)


def missing_secret() -> NotFound:
    """Return the error for a secret that does not exist. It has no details: to a gateway, those mean "no route"."""
    return NotFound(NO_SECRET, field="path")


def is_missing_secret(error: NotFound) -> bool:
    """Return whether the secret itself is missing, and not a version, a mount or a namespace."""
    return error.field == "path"


def is_missing_route(error: NotFound) -> bool:
    """Return whether the mount or the namespace is missing, and not a secret, a version or a folder."""
    return NO_ROUTE.items() <= error.details.items()
