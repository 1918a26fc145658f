"""Auto-auth: turns the settings of Vault Agent's methods into login requests."""

import dataclasses
import logging
import os
from base64 import b64encode
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, override

from holdfast.client.agent.settings import Method
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal.login import Login
from holdfast.client.renewal.methods import POD_TOKEN, Auth, CredentialFile
from holdfast.client.sync import Client

log = logging.getLogger("holdfast.agent")

Config = Mapping[str, Any]


class AutoAuth(Auth):
    """The login that `auto_auth` configures. Raises LocalError for an unsupported method or a missing setting."""

    def __init__(self, method: Method, config: ClientConfig) -> None:
        super().__init__(method.mount, {})
        self.method = method
        self._files: dict[str, CredentialFile] = {}
        self.secret_id = ("", "")
        """The content of the secret ID file, and the secret ID after any unwrapping."""
        spec = _METHODS.get(method.type)
        if spec is None:
            raise LocalError(
                f"auto_auth.method: the type {method.type} is not supported; use one of {', '.join(sorted(_METHODS))}.",
                field="config",
            )
        if method.type in ("azure", "gcp") and method.config.get("path"):
            spec = _BY_JWT  # a file with the identity token
        self._data, accepted, required = spec
        if unknown := sorted(method.config.keys() - {*accepted, *required}):
            log.warning(
                "auto_auth.method: %s ignores %s; its settings are %s",
                method.type,
                ", ".join(unknown),
                ", ".join((*required, *accepted)),
            )
        if missing := [name for name in required if not method.config.get(name)]:
            raise LocalError(f"auto_auth.method: {method.type} needs {' and '.join(missing)}.", field="config")
        self._login = Login(self, config)

    @property
    def has_own_certificate(self) -> bool:
        """Whether logins present another client certificate than the agent's other requests."""
        return self.method.type == "cert" and "client_cert" in self.method.config

    @override
    def request(self) -> tuple[str, dict[str, str]]:
        return self._data(self, self.method.config)

    @override
    def connection(self, config: ClientConfig) -> ClientConfig:
        method = self.method
        config = dataclasses.replace(config, namespace=method.namespace.strip("/") or config.namespace)
        if not self.has_own_certificate:
            return config
        return dataclasses.replace(
            config,
            client_cert_file=Path(method.config["client_cert"]),
            client_key_file=Path(method.config.get("client_key", "")),
            ca_file=Path(method.config["ca_cert"]) if "ca_cert" in method.config else config.ca_file,
        )

    def use(self, config: ClientConfig) -> None:
        """Log in at this cluster from now on."""
        self._login.use(config)

    def log_in(self, node: ClientConfig | None = None) -> Mapping[str, Any]:
        """Log in and return the response's `auth` object. Raises HoldfastError.

        node: has the address and the trusted certificate to use from now on, instead of the configured ones."""
        self._use_node(node)
        return self._login.log_in()

    def connect(self, token: str, node: ClientConfig | None = None) -> Client:
        """Return a new client with the connection settings of the login. node: as for `log_in`."""
        self._use_node(node)
        return self._login.connect(token)

    def _use_node(self, node: ClientConfig | None) -> None:
        if node is not None:
            self._login.config = dataclasses.replace(
                self._login.config,
                addresses=node.addresses,
                ca_file=node.ca_file,
                ca_data=node.ca_data,
                tls_server_name=node.tls_server_name,
            )

    def read_file(self, name: str, *, default: str = "", removes: bool = False) -> str:
        """Read the file that a setting names. With `removes`, delete the file; its content stays cached."""
        if name not in self._files:
            path = str(self.method.config.get(name) or default)
            self._files[name] = CredentialFile(path, field=name, removes=removes)
        return self._files[name]()

    def unwrap_secret_id(self, token: str, created_at: str) -> str:
        """Unwrap a secret ID, after checking that the wrapping token was created at the expected path."""
        with self._login.connect("") as client:
            looked_up = client.logical.write("sys/wrapping/lookup", {"token": token}).data or {}
            if str(looked_up.get("creation_path", "")).strip("/") != created_at.strip("/"):
                raise LocalError(
                    "the wrapping token's creation path does not match secret_id_response_wrapping_path: the"
                    " secret ID may have been substituted.",
                    field="secret_id_response_wrapping_path",
                )
            client.token = token
            secret_id = (client.logical.write("sys/wrapping/unwrap").data or {}).get("secret_id")
        if not isinstance(secret_id, str):
            raise LocalError("the wrapped response contains no secret ID.", field="secret_id_file_path")
        return secret_id


def _flag(config: Config, name: str, *, default: bool) -> bool:
    value = config.get(name, default)
    return value if isinstance(value, bool) else str(value).lower() in ("true", "t", "1")


def _approle(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:
    data = {"role_id": login.read_file("role_id_file_path")}
    if config.get("secret_id_file_path"):
        cached = login.secret_id
        removes = _flag(config, "remove_secret_id_file_after_reading", default=True)
        content = login.read_file("secret_id_file_path", removes=removes)
        wrapped_at = str(config.get("secret_id_response_wrapping_path") or "")
        if wrapped_at and content != cached[0]:
            cached = (content, login.unwrap_secret_id(content, wrapped_at))
        elif not wrapped_at:
            cached = (content, content)
        login.secret_id = cached
        data["secret_id"] = cached[1]
    return "login", data


def _jwt(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:
    jwt = login.read_file("path", removes=_flag(config, "remove_jwt_after_reading", default=True))
    return "login", {"role": str(config.get("role", "")), "jwt": jwt}


def _kubernetes(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:
    return "login", {"role": str(config.get("role", "")), "jwt": login.read_file("token_path", default=POD_TOKEN)}


def _password(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:
    removes = _flag(config, "remove_password_after_reading", default=True)
    return f"login/{config.get('username', '')}", {"password": login.read_file("password_file_path", removes=removes)}


def _aws(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    """Build an AWS IAM login from Vault Agent's setting names."""
    from holdfast.client.cli.login.aws import signed_request

    if config.get("type", "iam") != "iam":
        raise LocalError('auto_auth.method: aws takes the type "iam" only.', field="config")
    names = {
        "access_key": "aws_access_key_id",
        "secret_key": "aws_secret_access_key",
        "session_token": "aws_security_token",
    }
    settings = {names.get(name, name): str(config[name]) for name in _METHODS["aws"].optional if name in config}
    return "login", signed_request(settings)


def _azure(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    from holdfast.client.agent import cloud_logins

    return "login", cloud_logins.azure(config, cloud_logins.send)


def _gcp(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    from holdfast.client.agent import cloud_logins

    return "login", cloud_logins.gcp(config, cloud_logins.send)


def _github(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    return "login", {"token": login.read_file("token_file_path")}


def _kerberos(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:
    """Build a Kerberos login from the keytab or the ticket cache."""
    from holdfast.common.gssapi import GssError, token_for

    if config.get("krb5conf_path"):
        os.environ["KRB5_CONFIG"] = str(config["krb5conf_path"])  # read by the system's GSSAPI library
    principal = str(config.get("username") or "")
    if principal and "@" not in principal and config.get("realm"):
        principal = f"{principal}@{config['realm']}"
    keytab = str(config.get("keytab_path") or "")
    try:
        ticket = token_for(str(config.get("service", "")), keytab=keytab, principal=principal)
    except GssError as error:
        hint = " Check that keytab_path or the ticket cache has the principal." if keytab or principal else ""
        message = f"cannot get a Kerberos ticket for {login.method.mount}: {error}.{hint}"
        raise LocalError(message, field="service") from None
    return "login", {"authorization": f"Negotiate {b64encode(ticket).decode()}"}


def _certificate(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    return "login", {"name": str(config["name"])} if config.get("name") else {}


def _token(login: AutoAuth, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    return "", {"token": login.read_file("token_file_path")}


class _MethodType(NamedTuple):
    """An auth method. request: returns the login path and data. optional, required: the names of its settings."""

    request: Callable[[AutoAuth, Config], tuple[str, dict[str, str]]]
    optional: tuple[str, ...] = ()
    required: tuple[str, ...] = ()


_BY_JWT = _MethodType(_jwt, ("role", "remove_jwt_after_reading"), ("path",))
_BY_PASSWORD = _MethodType(_password, ("remove_password_after_reading",), ("username", "password_file_path"))
_METHODS: Mapping[str, _MethodType] = {
    "approle": _MethodType(
        _approle,
        ("secret_id_file_path", "remove_secret_id_file_after_reading", "secret_id_response_wrapping_path"),
        ("role_id_file_path",),
    ),
    "aws": _MethodType(_aws, ("type", "role", "region", "header_value", "access_key", "secret_key", "session_token")),
    "azure": _MethodType(
        _azure, ("object_id", "client_id", "scope", "authenticate_from_environment"), ("role", "resource")
    ),
    "cert": _MethodType(_certificate, ("name", "ca_cert", "client_cert", "client_key")),
    "gcp": _MethodType(_gcp, ("credentials", "service_account", "project", "jwt_exp"), ("type", "role")),
    "github": _MethodType(_github, required=("token_file_path",)),
    "jwt": _BY_JWT,
    "kerberos": _MethodType(_kerberos, ("service", "username", "realm", "keytab_path", "krb5conf_path")),
    "kubernetes": _MethodType(_kubernetes, ("role", "token_path")),
    "ldap": _BY_PASSWORD,
    "radius": _BY_PASSWORD,
    "token_file": _MethodType(_token, required=("token_file_path",)),
    "userpass": _BY_PASSWORD,
}
