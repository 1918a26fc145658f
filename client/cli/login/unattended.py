"""Turns the arguments of `holdfast login` into a login that `holdfast run` can repeat without a person."""

import contextlib
import os
import re
from collections.abc import Mapping, Sequence
from typing import override

from holdfast.client.cli.app import App, hidden
from holdfast.client.cli.login.aws import KNOWN, signed_request
from holdfast.client.cli.login.commands import kerberos_authorization
from holdfast.client.config import VARIABLE_PREFIXES, ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal.methods import POD_TOKEN, Auth, Certificate, Credential, CredentialFile
from holdfast.common.passwords import without_final_newline

_BY_JWT = ("jwt",), ("role",)
_BY_PASSWORD = ("username", "password"), ()
_PARAMETERS: Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    "approle": (("role_id",), ("secret_id",)),
    "aws": ((), KNOWN),
    "azure": _BY_JWT,
    "cert": ((), ("name",)),
    "gcp": _BY_JWT,
    "github": (("token",), ()),
    "jwt": _BY_JWT,
    "kerberos": (("service",), ()),
    "kubernetes": (("role", "jwt"), ()),
    "ldap": _BY_PASSWORD,
    "radius": _BY_PASSWORD,
    "userpass": _BY_PASSWORD,
}
"""The required and the optional parameters of each method."""

_PUBLIC = ("header_value", "name", "region", "role", "service", "username")

_DESCRIPTOR = re.compile(r"\w+=@/(?:dev|proc/self)/fd/(\d{1,9})")
_STANDARD_INPUT = re.compile(r"\w+=(?:-|@/dev/stdin|@/(?:dev|proc/self)/fd/0)")


class CommandLogin(Auth):
    """The login of `-method`, `-path` and NAME=VALUE. A value `@FILE` is read for each login. Raises LocalError."""

    def __init__(self, app: App, method: str, path: str, arguments: Sequence[str]) -> None:
        self._method = method
        self._values = _parse(app, method, arguments)
        self._arguments = arguments
        super().__init__(path or method, self._values)

    @override
    def connection(self, config: ClientConfig) -> ClientConfig:
        return Certificate().connection(config) if self._method == "cert" else config

    @override
    def request(self) -> tuple[str, dict[str, str]]:
        path, data = super().request()
        if "username" in data:
            return f"{path}/{data.pop('username')}", data
        if self._method == "kerberos":
            return path, kerberos_authorization(data["service"])
        return path, signed_request(data) if self._method == "aws" else data

    def remove_from(self, environment: Mapping[str, str]) -> dict[str, str]:
        """Return an environment without the variables that hold a credential, or name the login's certificate."""
        values = {name: value() if callable(value) else value for name, value in self._values.items()}
        # Beside a secret ID, a role ID is only a name, which unrelated variables such as USER may equal.
        role_id = values.pop("role_id").strip() if values.get("secret_id") else None
        credentials = {value.strip() for name, value in values.items() if name not in _PUBLIC} - {""}
        settings = ("CLIENT_CERT", "CLIENT_KEY") if self._method == "cert" else ()
        names = {f"{prefix}_{setting}" for prefix in VARIABLE_PREFIXES for setting in settings}
        names |= {name for name, value in environment.items() if "ROLE" in name.upper() and value.strip() == role_id}
        return {
            name: value for name, value in environment.items() if name not in names and value.strip() not in credentials
        }

    def withhold_descriptors(self) -> None:
        """Keep the program from inheriting a descriptor of a credential, which it could read again from its start."""
        for argument in self._arguments:
            if (named := _DESCRIPTOR.fullmatch(argument)) and int(named[1]) > 2:
                with contextlib.suppress(OSError):
                    os.set_inheritable(int(named[1]), False)
            elif _STANDARD_INPUT.fullmatch(argument) and not os.isatty(0):
                with open(os.devnull, "rb") as nothing:
                    os.dup2(nothing.fileno(), 0)


def _parse(app: App, method: str, arguments: Sequence[str]) -> dict[str, Credential]:
    required, optional = _PARAMETERS[method]
    pairs = [argument.split("=", 1) for argument in arguments]
    names = [name for name, _ in pairs]
    if len(set(names)) < len(names) or not set(names) <= {*required, *optional}:
        accepted = ", ".join((*required, *optional))
        raise LocalError(f"-method={method} accepts only {accepted}, each once, as NAME=VALUE.", field="data")
    literal = app.data(tuple(f"{name}={value}" for name, value in pairs if not value.startswith("@"))).fields
    values: dict[str, Credential] = {name: without_final_newline(value) for name, value in literal.items()}
    for name, value in pairs:
        if value.startswith("@"):
            trim = without_final_newline if name == "password" else str.strip
            values[name] = CredentialFile(os.path.expanduser(value[1:]), field=name, trim=trim)
    if method == "kubernetes":
        values.setdefault("jwt", CredentialFile(POD_TOKEN, field="jwt"))
    if method == "github":
        values.setdefault("token", app.environment.get("VAULT_AUTH_GITHUB_TOKEN", ""))
    if "password" in required and "password" not in values and app.interactive:
        values["password"] = hidden("Password (will be hidden): ")
    if missing := [name for name in required if not values.get(name)]:
        raise LocalError(f"-method={method} needs {missing[0]}=VALUE or {missing[0]}=@FILE.", field="data")
    return values
