"""A request of Vault's HTTP API: sending it, and printing it as a curl command or a policy."""

import json
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlencode

from holdfast.client.cli.requests.sudo_paths import SUDO_PATHS
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec

if TYPE_CHECKING:
    from holdfast.client.cli.requests.api_client import ApiClient
    from holdfast.client.logical_response import LogicalResponse

_VERBS = {"read": "GET", "list": "LIST", "write": "PUT", "patch": "PATCH", "delete": "DELETE"}
_CAPABILITIES = {"write": ("create", "update")}


@dataclass(frozen=True)
class ApiRequest:
    """A Vault HTTP API request.

    operation: read, list, write, patch or delete.
    data: the body, or the query parameters of a read.
    is_upload: the body is a file instead.
    """

    operation: str
    path: str
    data: Mapping[str, Any] = field(default_factory=dict, repr=False)
    is_upload: bool = False

    @property
    def policy_path(self) -> str:
        """The path that a policy's rules are matched with."""
        return f"{self.path.strip('/')}/" if self.operation == "list" else self.path.strip("/")

    @property
    def is_privileged(self) -> bool:
        """Whether the request needs sudo, if its engine is built in and at its default mount path."""
        return any(
            fnmatchcase(path, pattern)
            for pattern, operations in SUDO_PATHS.items()
            if self.operation in operations.split()
            for path in (self.policy_path, self.path.strip("/"))
        )

    def send(self, client: ApiClient) -> LogicalResponse:
        """Send the request, and return its response."""
        logical = client.logical
        senders: Mapping[str, Callable[[str, Mapping[str, Any]], LogicalResponse]] = {
            "read": logical.read,
            "list": logical.list,
            "write": logical.write,
            "patch": logical.patch,
            "delete": logical.delete,
        }
        return senders[self.operation](self.path, self.data)

    def as_curl(
        self,
        config: ClientConfig,
        *,
        program: str = "holdfast",
        prefix: str = "",
        socket_path: str = "",
        names_address: bool = False,
    ) -> str:
        """Return the equivalent curl command. The token is not included: the shell substitutes it at run time.

        names_address: `print token` needs the address, because a context would apply without it.
        """
        if self.is_upload:
            raise LocalError("this command uploads a file, so it does not support -output-curl-string.")
        print_token = f"$({program} print token)"
        address = shlex.quote(config.url(config.targets[0]))
        if names_address:
            print_token = f"$({program} print token -address={address})"
        if config.context:  # with the address, because the context may have changed when the command runs
            print_token = f"$({program} print token -context={config.context} -address={address})"
        words = ["curl"]
        if self.operation != "read":
            words += ["-X", _VERBS[self.operation]]
        for flag, file in (
            ("--cacert", config.ca_file),
            ("--cert", config.client_cert_file),
            ("--key", config.client_key_file),
            ("--unix-socket", socket_path),
        ):
            words += [flag, shlex.quote(str(file))] if file else []
        words += ["-H", '"X-Vault-Request: true"']
        if config.token:
            words += ["-H", f'"X-Vault-Token: {print_token}"']
        if config.namespace:
            words += ["-H", shlex.quote(f"X-Vault-Namespace: {config.namespace}/")]
        if config.wrap_ttl_s:
            words += ["-H", f'"X-Vault-Wrap-TTL: {int(config.wrap_ttl_s)}s"']
        if config.mfa:
            words += ["-H", shlex.quote(f"X-Vault-MFA: {config.mfa}")]
        for name, value in config.headers:
            words += ["-H", shlex.quote(f"{name}: {value}")]
        url = f"{config.url(config.targets[0])}{prefix}/v1/{quote(self.path.strip('/'), safe='/')}"
        if self.data and self.operation in ("read", "list", "delete"):
            url += "?" + urlencode({name: _parameter(value) for name, value in self.data.items()})
        elif self.data:
            kind = "application/merge-patch+json" if self.operation == "patch" else "application/json"
            body = shlex.quote(json_codec.dumps(self.data))
            if config.token:  # the body may contain the caller's own token
                body = body.replace(config.token, f"'\"{print_token}\"'")
            words += ["-H", f'"Content-Type: {kind}"', "-d", body]
        return " ".join([*words, shlex.quote(url)])

    def as_policy(self, *, sudo: bool) -> str:
        """Return the minimal policy rule that allows this request."""
        path = json.dumps(self.policy_path, ensure_ascii=False)
        capabilities = [*_CAPABILITIES.get(self.operation, (self.operation,)), *(["sudo"] if sudo else [])]
        return f"path {path} {{\n  capabilities = {json.dumps(capabilities)}\n}}"

    def describe_access(self) -> str:
        """Return the capabilities and the path that policies check, such as "read on secret/data/db"."""
        capabilities = " or ".join(_CAPABILITIES.get(self.operation, (self.operation,)))
        return f"{capabilities}{', with sudo,' if self.is_privileged else ''} on {self.policy_path}"


def _parameter(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value)
