"""A node's credentials for its providers: the entries of `seal.providers` in node.yaml, by type.

Credentials are local to each node and never replicated. Files are reread on each use, so a token or a PIN can be
renewed without a restart.
"""

import os
import stat
from pathlib import Path

import msgspec

from holdfast.cluster.seal.providers.urls import check_endpoint, check_https
from holdfast.common.insecure import Risk, url_risks
from holdfast.common.references import is_reference
from holdfast.common.text_files import decode_text

_FILE_BYTES_MAX = 64 * 1024


class BaseCredentials(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="type"):
    """The node.yaml entry with a node's credentials for one auto-unseal provider."""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"  # an entry may contain a secret


class TransitCredentials(BaseCredentials, frozen=True, kw_only=True, tag="transit"):
    """Credentials for a transit provider.

    token_file, token_env, token: the token, from a file's first line, an environment variable or the entry itself.
    renew_token: whether the node renews the token each time it unwraps the key, which every health check does.
    tls_skip_verify: whether the server's certificate is accepted without verification.
    ca_file: CA certificates in PEM; defaults to the system trust store.
    address: overrides the replicated address, which pins where the token is sent. Required for plain HTTP.
    """

    token_file: str = ""
    token_env: str = ""
    token: str = ""
    renew_token: bool = False
    tls_skip_verify: bool = False
    ca_file: str = ""
    address: str = ""


class AwsKmsCredentials(BaseCredentials, frozen=True, kw_only=True, tag="awskms"):
    """Credentials from the AWS chain (environment, shared files, instance role), optionally with a named profile.

    access_key, secret_key, session_token: static credentials to use instead of the chain.
    endpoint: overrides the replicated endpoint. Required for plain HTTP to another machine.
    """

    profile: str = ""
    access_key: str = ""
    secret_key: str = ""
    session_token: str = ""
    endpoint: str = ""


class AzureKeyVaultCredentials(BaseCredentials, frozen=True, kw_only=True, tag="azurekeyvault"):
    """Credentials for Azure Key Vault.

    tenant_id, client_id, secret_file: an application, with its secret on the file's first line. `client_id` alone
        names a user-assigned managed identity. Without `client_id`, Azure's default chain is used (environment,
        workload and managed identity, Azure CLI).
    client_secret: the application's secret itself, instead of `secret_file`.
    authority: a login endpoint other than Microsoft's.
    ca_file: CA certificates in PEM; defaults to the system trust store.
    """

    tenant_id: str = ""
    client_id: str = ""
    secret_file: str = ""
    client_secret: str = ""
    authority: str = ""
    ca_file: str = ""


class GcpCkmsCredentials(BaseCredentials, frozen=True, kw_only=True, tag="gcpckms"):
    """Credentials for Cloud KMS: a Google credentials file, or else Application Default Credentials."""

    credentials_file: str = ""


class Pkcs11Credentials(BaseCredentials, frozen=True, kw_only=True, tag="pkcs11"):
    """The vendor's PKCS#11 library, and the PIN from a file's first line, an environment variable or the entry."""

    module: str
    pin_file: str = ""
    pin_env: str = ""
    pin: str = ""


class AgeCredentials(BaseCredentials, frozen=True, kw_only=True, tag="age"):
    """An identity file in the format of age-keygen."""

    identity_file: str


Credentials = (
    TransitCredentials
    | AwsKmsCredentials
    | AzureKeyVaultCredentials
    | GcpCkmsCredentials
    | Pkcs11Credentials
    | AgeCredentials
)

KINDS = ("transit", "awskms", "azurekeyvault", "gcpckms", "pkcs11", "age")
"""The auto-unseal provider types that `seal.providers` in node.yaml accepts."""


_FILES = ("token_file", "ca_file", "module", "pin_file", "identity_file", "secret_file", "credentials_file")


def with_paths_from[Entry: BaseCredentials](credentials: Entry, folder: Path) -> Entry:
    """Return the entry with its relative paths resolved against `folder`."""
    paths = {name: getattr(credentials, name, "") for name in _FILES}
    return msgspec.structs.replace(credentials, **{n: str(folder / value) for n, value in paths.items() if value})


def problems(credentials: Credentials) -> list[tuple[str, str]]:
    """Return (field, problem) for each validation error in an entry."""
    required = ("module", "identity_file")
    errors = [(name, "must not be empty") for name in required if getattr(credentials, name, None) == ""]
    for kind, name in ((Pkcs11Credentials, "pin"), (TransitCredentials, "token")):
        sources = (f"{name}_file", f"{name}_env", name)
        if isinstance(credentials, kind) and sum(bool(getattr(credentials, source)) for source in sources) != 1:
            errors.append((sources[0], f"set exactly one of {sources[0]} and {sources[1]}, or {name} itself"))
    if isinstance(credentials, AwsKmsCredentials) and bool(credentials.access_key) != bool(credentials.secret_key):
        errors.append(("secret_key", "set both access_key and secret_key, or neither"))
    if isinstance(credentials, AzureKeyVaultCredentials):
        secret = credentials.secret_file or credentials.client_secret
        if (credentials.tenant_id or secret) and not (credentials.tenant_id and credentials.client_id and secret):
            errors.append(
                ("client_id", "set tenant_id, client_id and secret_file, or client_id alone for a managed identity")
            )
    for name, check in (("address", check_endpoint), ("endpoint", check_endpoint), ("authority", check_https)):
        if address := getattr(credentials, name, ""):
            try:
                check(address)
            except ValueError as error:
                errors.append((name, str(error)))
    return errors


_INLINE_SECRETS: dict[type, tuple[str, str]] = {
    TransitCredentials: ("token", "move it to a file, and set token_file"),
    AwsKmsCredentials: ("secret_key", "use an instance role or a profile"),
    AzureKeyVaultCredentials: ("client_secret", "move it to a file, and set secret_file"),
    Pkcs11Credentials: ("pin", "move it to a file, and set pin_file"),
}


def risks(credentials: Credentials) -> list[Risk]:
    """Return the insecure settings of a valid entry."""
    found = [risk for name in ("address", "endpoint") for risk in url_risks(name, getattr(credentials, name, ""))]
    if isinstance(credentials, TransitCredentials) and credentials.tls_skip_verify:
        problem = "tls_skip_verify lets a man-in-the-middle read the token and the root key"
        found.append(Risk("tls_skip_verify", problem, "remove it, and name the transit server's CA file"))
    for kind, (name, remedy) in _INLINE_SECRETS.items():
        if issubclass(type(credentials), kind) and (value := getattr(credentials, name)) and not is_reference(value):
            found.append(Risk(name, f"{name} is a secret, and the configuration file contains it", remedy))
    return found


def read_private(name: str) -> str:
    """Read a file that holds a secret. Raise ValueError, without quoting the content, if it is unusable."""
    path = Path(name)
    try:
        mode = path.stat().st_mode
        if stat.S_IMODE(mode) & 0o007:
            raise ValueError(
                f"{name} is accessible to all users of this machine (mode {stat.S_IMODE(mode):04o}): chmod 0600"
            )
        with path.open("rb") as file:
            content = file.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ValueError(f"{name} cannot be read: {error.strerror or 'unknown error'}") from None
    if len(content) > _FILE_BYTES_MAX:
        raise ValueError(f"{name} is too large")
    return decode_text(content, name)


def read_secret(*, file: str = "", variable: str = "") -> str:
    """Read a one-line secret from a file, or else from an environment variable. Raises ValueError."""
    if file:
        secret = read_private(file).partition("\n")[0].strip()
        source = file
    else:
        secret = os.environ.get(variable, "")
        source = f"the environment variable {variable}"
    if not secret:
        raise ValueError(f"{source} is empty")
    return secret
