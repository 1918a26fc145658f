"""The ways in which a client logs in by itself: the values of `Client(auth=...)`. Imports no gRPC."""

import contextlib
import dataclasses
from collections.abc import Callable, Mapping
from os import PathLike
from pathlib import Path

from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError
from holdfast.common.file_kinds import is_file
from holdfast.common.passwords import without_final_newline
from holdfast.common.text_files import decode_text

POD_TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount/token"  # noqa: S105  (a path)

type File = str | PathLike[str]

type Credential = str | Callable[[], str]
"""A value, or a function that returns the current one for each login."""


class CredentialFile:
    """Reads a file for each login. While the file is missing or empty, its last content is used.

    field: the setting that names the file, for errors.
    trim: removes what is not part of the credential.
    removes: whether to delete the file after reading it.
    """

    def __init__(
        self, path: File, *, field: str, trim: Callable[[str], str] = str.strip, removes: bool = False
    ) -> None:
        if not path:
            raise LocalError(f"{field} is empty; name a file.", field=field)
        self._path = Path(path).absolute()  # the program may change its directory
        self._field = field
        self._trim = trim
        self._removes = removes
        self._content = ""

    def __call__(self) -> str:
        """Return the credential. Raises LocalError."""
        path = self._path
        try:
            if self._content and not is_file(path):  # it was removed, or is a pipe, which can be read only once
                return self._content
            content = self._trim(decode_text(path.read_bytes(), path, LocalError))
        except FileNotFoundError:
            if not self._content:
                raise LocalError(f"{path} does not exist yet.", field=self._field) from None
            return self._content
        except OSError, ValueError:
            raise LocalError(f"cannot read {path}.", field=self._field) from None
        if not (content or self._content):
            raise LocalError(f"{path} is empty.", field=self._field)
        if content and self._removes:
            with contextlib.suppress(OSError):
                path.unlink()
        self._content = content or self._content
        return self._content


class Auth:
    """A login that needs no person: a write of `fields` to `auth/<mount>/<path>`. Empty fields are omitted.

    Use it for a method that has no class of its own:

        Auth("github", {"token": read_github_token})
    """

    def __init__(self, mount: str, fields: Mapping[str, Credential], *, path: str = "login") -> None:
        if not mount.strip("/"):
            raise LocalError("the auth method's mount is empty.", field="mount")
        self.mount = mount.strip("/")
        self._fields = fields
        self._path = path

    def __repr__(self) -> str:
        return f"<{type(self).__name__} at auth/{self.mount}>"

    def request(self) -> tuple[str, dict[str, str]]:
        """Return the path below the mount, and the data. An empty path means that `token` is the token itself."""
        data = {name: value() if callable(value) else value for name, value in self._fields.items()}
        return self._path, {name: value for name, value in data.items() if value}

    def connection(self, config: ClientConfig) -> ClientConfig:
        """Return the settings for logins and renewals."""
        return config


class AppRole(Auth):
    """Logs in with a role ID and, if the role requires one, a secret ID. The file is read again for each login."""

    def __init__(
        self, role_id: str, secret_id: str = "", *, secret_id_file: File | None = None, mount: str = "approle"
    ) -> None:
        secret = _choose("secret_id", secret_id, secret_id_file)
        super().__init__(mount, {"role_id": _require("role_id", role_id.strip()), "secret_id": secret})


class Jwt(Auth):
    """Logs in with a JWT. The file is read again for each login. An empty `role` selects the default role."""

    def __init__(self, role: str = "", jwt: str = "", *, jwt_file: File | None = None, mount: str = "jwt") -> None:
        super().__init__(mount, {"role": role, "jwt": _require("jwt", _choose("jwt", jwt, jwt_file))})


class Kubernetes(Jwt):
    """Logs in with the pod's service account token, which is read again for each login."""

    def __init__(self, role: str, *, jwt_file: File = POD_TOKEN, mount: str = "kubernetes") -> None:
        super().__init__(_require("role", role), jwt_file=jwt_file, mount=mount)


class Userpass(Auth):
    """Logs in with a password, also at an LDAP or RADIUS mount. The file is read again for each login."""

    def __init__(
        self, username: str, password: str = "", *, password_file: File | None = None, mount: str = "userpass"
    ) -> None:
        if not username or "/" in username:
            raise LocalError("the username is empty or contains '/'.", field="username")
        secret = _require("password", _choose("password", password, password_file, without_final_newline))
        super().__init__(mount, {"password": secret}, path=f"login/{username}")


class Certificate(Auth):
    """Logs in with a TLS client certificate, which is read again for each login.

    name: the certificate role; by default, any that matches.
    cert_file, key_file: presented only for logins and renewals. By default, those of the client's settings.
    """

    def __init__(
        self, name: str = "", *, cert_file: File | None = None, key_file: File | None = None, mount: str = "cert"
    ) -> None:
        if (cert_file is None) != (key_file is None):
            raise LocalError("cert_file and key_file must be set together; set both or neither.", field="cert_file")
        super().__init__(mount, {"name": name})
        self._cert_file = None if cert_file is None else Path(cert_file).absolute()
        self._key_file = None if key_file is None else Path(key_file).absolute()

    def connection(self, config: ClientConfig) -> ClientConfig:
        """Return the settings with the certificate. Raises LocalError if there is none."""
        if self._cert_file is not None:
            return dataclasses.replace(config, client_cert_file=self._cert_file, client_key_file=self._key_file)
        if config.client_cert_file is None:
            raise LocalError(
                "a certificate login requires a client certificate. Set HOLDFAST_CLIENT_CERT and HOLDFAST_CLIENT_KEY.",
                field="client_cert_file",
            )
        return config


class TokenFile(Auth):
    """Uses the token that another program writes to a file. The file is read again when the token ends."""

    def __init__(self, path: File) -> None:
        super().__init__("token", {"token": CredentialFile(path, field="path")}, path="")


def _choose(name: str, value: str, file: File | None, trim: Callable[[str], str] = str.strip) -> Credential:
    if file is None:
        return trim(value)
    if value:
        raise LocalError(f"pass either {name} or {name}_file, not both.", field=name)
    return CredentialFile(file, field=f"{name}_file", trim=trim)


def _require[T: Credential](name: str, credential: T) -> T:
    if not credential:
        raise LocalError(f"{name} is empty.", field=name)
    return credential
