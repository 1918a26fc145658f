"""Auto-auth: logs in with Vault Agent's methods, each a write to `auth/<mount>/login`."""

import contextlib
import dataclasses
import logging
import os
from base64 import b64encode
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from holdfast.client.agent.settings import Method
from holdfast.client.config import ClientConfig, checked_token
from holdfast.client.local_errors import LocalError
from holdfast.client.results import LogicalResponse
from holdfast.client.sync import Client
from holdfast.common.text_files import decode_text
from holdfast.proto.errors import HoldfastError

log = logging.getLogger("holdfast.agent")

POD_TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount/token"  # noqa: S105  (a path)

Config = Mapping[str, Any]


class Login:
    """Logs in, repeatedly if necessary. Raises LocalError for an unsupported method or a missing setting.

    The contents of credential files are cached, because some files are removed after they are read.
    """

    def __init__(self, method: Method, config: ClientConfig) -> None:
        self.method = method
        self._read: dict[str, str] = {}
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
        self.use(config)

    @property
    def has_own_certificate(self) -> bool:
        """Whether logins present another client certificate than the agent's other requests."""
        return self.method.type == "cert" and "client_cert" in self.method.config

    def use(self, config: ClientConfig) -> None:
        """Log in at this cluster from now on."""
        method = self.method
        namespace = method.namespace.strip("/") or config.namespace
        self._config = dataclasses.replace(config, token="", namespace=namespace, wrap_ttl_s=0)
        if self.has_own_certificate:
            files: dict[str, Any] = {
                "client_cert_file": Path(method.config["client_cert"]),
                "client_key_file": Path(method.config.get("client_key", "")),
                "ca_file": Path(method.config["ca_cert"]) if "ca_cert" in method.config else config.ca_file,
            }
            self._config = dataclasses.replace(self._config, **files)

    def log_in(self, node: ClientConfig | None = None) -> Mapping[str, Any]:
        """Log in and return the response's `auth` object. Raises HoldfastError.

        node: has the address and the trusted certificate to use from now on, instead of the configured ones."""
        self._use_node(node)
        path, data = self._data(self, self.method.config)
        with Client(self._config) as client:
            if self.method.type == "token_file":
                client.token = checked_token(data["token"])
                token_data = client.logical.read("auth/token/lookup-self").data or {}
                return {
                    "client_token": data["token"],
                    # The last second is rounded to 0, which would mean that the token never expires.
                    "lease_duration": token_data.get("ttl") or (1 if token_data.get("expire_time") else 0),
                    "renewable": token_data.get("renewable", False),
                }
            response = client.logical.write(f"auth/{self.method.mount}/{path}", data)
            return _token_of(response)

    def renew(self, token: str, node: ClientConfig | None = None) -> LogicalResponse:
        """Renew a token with the connection settings of its login. node: as for `log_in`. Raises HoldfastError."""
        self._use_node(node)
        with Client(dataclasses.replace(self._config, token=token)) as client:
            return client.logical.write("auth/token/renew-self")

    def _use_node(self, node: ClientConfig | None) -> None:
        if node is not None:
            self._config = dataclasses.replace(
                self._config,
                addresses=node.addresses,
                ca_file=node.ca_file,
                ca_data=node.ca_data,
                tls_server_name=node.tls_server_name,
            )

    def read_file(self, name: str, *, default: str = "", removes: bool = False) -> str:
        """Read the file that a setting names. With `removes`, delete the file; its content stays cached."""
        path = Path(str(self.method.config.get(name) or default))
        try:
            self._read[name] = decode_text(path.read_bytes(), path, LocalError).strip()
        except FileNotFoundError:
            if name not in self._read:
                raise LocalError(f"{path} does not exist yet.", field=name) from None
            return self._read[name]
        except OSError, ValueError:
            raise LocalError(f"cannot read {path}.", field=name) from None
        if removes:
            with contextlib.suppress(OSError):
                path.unlink()
        return self._read[name]

    def unwrap_secret_id(self, token: str, created_at: str) -> str:
        """Unwrap a secret ID, after checking that the wrapping token was created at the expected path."""
        with Client(self._config) as client:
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

    def __repr__(self) -> str:
        return f"<Login by {self.method.type}>"


def _token_of(response: LogicalResponse) -> Mapping[str, Any]:
    auth = response.auth or {}
    if auth.get("mfa_requirement"):
        raise HoldfastError(
            "this login requires MFA, which an agent cannot provide: exempt it from the login enforcement."
        )
    if not auth.get("client_token"):
        raise HoldfastError("the login response contains no token. Check that mount_path is an auth method.")
    return auth


def _flag(config: Config, name: str, *, default: bool) -> bool:
    value = config.get(name, default)
    return value if isinstance(value, bool) else str(value).lower() in ("true", "t", "1")


def _approle(login: Login, config: Config) -> tuple[str, dict[str, str]]:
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


def _jwt(login: Login, config: Config) -> tuple[str, dict[str, str]]:
    jwt = login.read_file("path", removes=_flag(config, "remove_jwt_after_reading", default=True))
    return "login", {"role": str(config.get("role", "")), "jwt": jwt}


def _kubernetes(login: Login, config: Config) -> tuple[str, dict[str, str]]:
    return "login", {"role": str(config.get("role", "")), "jwt": login.read_file("token_path", default=POD_TOKEN)}


def _password(login: Login, config: Config) -> tuple[str, dict[str, str]]:
    removes = _flag(config, "remove_password_after_reading", default=True)
    return f"login/{config.get('username', '')}", {"password": login.read_file("password_file_path", removes=removes)}


def _aws(login: Login, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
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


def _azure(login: Login, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    from holdfast.client.agent import cloud_logins

    return "login", cloud_logins.azure(config, cloud_logins.send)


def _gcp(login: Login, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    from holdfast.client.agent import cloud_logins

    return "login", cloud_logins.gcp(config, cloud_logins.send)


def _github(login: Login, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    return "login", {"token": login.read_file("token_file_path")}


def _kerberos(login: Login, config: Config) -> tuple[str, dict[str, str]]:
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


def _certificate(login: Login, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    return "login", {"name": str(config["name"])} if config.get("name") else {}


def _token(login: Login, config: Config) -> tuple[str, dict[str, str]]:  # noqa: ARG001  (as the others)
    return "", {"token": login.read_file("token_file_path")}


class _MethodType(NamedTuple):
    """An auth method. request: returns the login path and data. optional, required: the names of its settings."""

    request: Callable[[Login, Config], tuple[str, dict[str, str]]]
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
