"""Client settings, from code, the environment and the token file.

Each `HOLDFAST_*` variable falls back to the `VAULT_*` and then the `BAO_*` variable of the same name. An empty variable
counts as unset.
"""

import contextlib
import errno
import os
import re
import stat
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.client.system.files import create_private, find_exposure, open_nonblocking
from holdfast.common.text_files import decode_text

DEFAULT_ADDRESS = "127.0.0.1:8200"
DEFAULT_PORT = 8200
HTTPS_PORT = 443
TOKEN_FILE_NAME = ".holdfast-token"  # noqa: S105  a file name
CONTEXTS_DIRECTORY_NAME = ".holdfast-contexts"
CONTEXT_VARIABLE = "HOLDFAST_CONTEXT"
RUN_CONTEXT_VARIABLE = "HOLDFAST_RUN_CONTEXT"
"""The context that `holdfast run` passes to its program. Only the `holdfast` command reads it."""
RUN_NAMESPACE_VARIABLE = "HOLDFAST_RUN_NAMESPACE"
"""The namespace of the enclosing `holdfast run`, as it was typed. It applies only with that command's context."""
RUN_IGNORED_VARIABLE = "HOLDFAST_RUN_IGNORED"
"""The names of the empty variables that the -context of the enclosing `holdfast run` overrode, with commas between."""
VARIABLE_PREFIXES = ("HOLDFAST", "VAULT", "BAO")
TOKEN_BYTES_MAX = 8192
"""The maximum size of a token or a token file, in bytes."""

_PLAIN = "http://"
_HEADER_NAME = re.compile(
    r"(?!x-vault-|x-holdfast-|grpc-|content-|(?:te|connection|transfer-encoding)$|.*-bin$)[a-z0-9_.-]+", re.I | re.A
)


class PortChoice:
    """The port of an HTTPS `VAULT_ADDR` that has none. The first selection is final, also among threads."""

    def __init__(self, host: str) -> None:
        self.target = f"{host}:{DEFAULT_PORT}"
        self.fallback = f"{host}:{HTTPS_PORT}"
        self.selected: dict[str, str] = {}

    def select(self, address: str) -> str:
        """Propose `target` or `fallback`, and return the selected address."""
        return self.selected.setdefault(self.target, address)


@dataclass(frozen=True)
class ClientConfig:
    """The settings of a client. Immutable; use `dataclasses.replace` to derive a changed copy.

    addresses: the nodes' API addresses, `host:port` or `https://host:port`, as a sequence or a comma-separated string.
        `http://host:port` connects without TLS. The first is used until it fails. Calls about one node (seal status,
        unseal, seal, health) always go to the first.
    token: sent with every call; omitted from repr.
    ca_file: the path of the cluster's CA certificate (PEM), or None for the system's CAs and gRPC's public ones.
    ca_data: CA certificates as PEM text, used if `ca_file` is None.
    client_cert_file, client_key_file: the client certificate and its key (PEM); set both or neither.
    tls_server_name: the name to verify in the nodes' certificates instead of the host in the address.
    namespace: the namespace of every call, such as "team/web"; empty for the root namespace.
    wrap_ttl_s: the TTL for response wrapping, in whole seconds; 0 disables wrapping.
    timeout_s: the deadline of a call, including all retries.
    attempt_timeout_s: with several addresses, how long to wait for one node before trying the next. It doubles each
        time all nodes have timed out, to allow for a slow cluster.
    max_retries: the maximum number of retries after a backoff. Failing over to an untried node does not count.
    mfa: comma-separated `METHOD:CODE` passcodes, for paths whose policies require MFA.
    hedged_reads: with several addresses, whether `AsyncClient` also sends an unusually slow read to a second node and
        uses the first response. At most 5 % of reads are hedged. Each extra request consumes one use of a use-limited
        token.
    proxy_url: an HTTP proxy, which overrides the process's `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
    headers: further request headers as pairs of name and value, for a proxy or the audit log.
    ca_directory: the directory that `ca_data` was read from. Set by `from_environment`.
    ports: the choice between ports 8200 and 443, which derived copies share. Set by `from_environment`.
    context, context_addresses: the name and the addresses of the context that the settings came from. Neither they nor
        a derived copy can have any other address.
    """

    addresses: str | Sequence[str] = (DEFAULT_ADDRESS,)
    token: str = field(default="", repr=False)
    ca_file: Path | str | None = None
    client_cert_file: Path | str | None = None
    client_key_file: Path | str | None = None
    tls_server_name: str = ""
    namespace: str = ""
    wrap_ttl_s: float = 0
    timeout_s: float = 30.0
    attempt_timeout_s: float = 1.0
    max_retries: int = 10
    hedged_reads: bool = True
    mfa: str = field(default="", repr=False)
    ca_data: str = field(default="", repr=False)
    proxy_url: str = field(default="", repr=False, kw_only=True)
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False, kw_only=True)
    ca_directory: Path | None = field(default=None, repr=False, compare=False, kw_only=True)
    ports: PortChoice | None = field(default=None, repr=False, compare=False, kw_only=True)
    context: str = field(default="", repr=False, kw_only=True)
    context_addresses: tuple[str, ...] = field(default=(), repr=False, kw_only=True)

    def __post_init__(self) -> None:
        given = self.addresses.split(",") if isinstance(self.addresses, str) else list(self.addresses)
        parsed = tuple(dict.fromkeys(_normalize(address) for address in given if address.strip()))
        if not parsed:
            raise LocalError("no node address was given; set HOLDFAST_ADDR to host:port.", field="addresses")
        if self.context and (foreign := [address for address in parsed if address not in self.context_addresses]):
            raise LocalError(
                f"{foreign[0]} is not an address of the context {self.context} ({', '.join(self.context_addresses)})."
                " Use one of those, or no context.",
                field="addresses",
            )
        object.__setattr__(self, "addresses", parsed)
        if self.ports is not None and parsed != (self.ports.target,):
            object.__setattr__(self, "ports", None)
        object.__setattr__(self, "token", checked_token(self.token) if self.token else "")
        for name in ("ca_file", "client_cert_file", "client_key_file"):
            if (file := getattr(self, name)) == "":
                raise LocalError(f"{name} is empty; name a file, or pass None.", field=name)
            object.__setattr__(self, name, file and Path(file))
        if (self.client_cert_file is None) != (self.client_key_file is None):
            raise LocalError(
                "the client certificate and its key must be set together; set both or neither.",
                field="client_key_file" if self.client_key_file is None else "client_cert_file",
            )
        if self.ca_data and not (self.ca_data.isascii() and "CERTIFICATE-----" in self.ca_data):
            raise LocalError("ca_data (HOLDFAST_CACERT_BYTES) contains no PEM certificate.", field="ca_data")
        for name in ("timeout_s", "attempt_timeout_s"):
            if not 0 < getattr(self, name) <= 86_400:
                raise LocalError(f"{name} must be more than 0 and at most 86,400 seconds.", field=name)
        if not (self.wrap_ttl_s == 0 or 1 <= self.wrap_ttl_s <= 10**10):
            raise LocalError("wrap_ttl_s must be 0 (no wrapping) or at least 1 second.", field="wrap_ttl_s")
        if not 0 <= self.max_retries <= 1000:
            raise LocalError("max_retries must be from 0 to 1,000.", field="max_retries")
        namespace = self.namespace.strip().strip("/")
        if not re.fullmatch(r"[!-~]{0,1024}", namespace):
            raise LocalError(
                "the namespace is too long or contains invalid characters; use names separated by slashes.",
                field="namespace",
            )
        if self.mfa and not re.fullmatch(r"[!-~ ]+:[!-~ ]+", self.mfa):
            raise LocalError("an MFA passcode must have the form METHOD:CODE.", field="mfa")
        if not all(_HEADER_NAME.fullmatch(name) and re.fullmatch("[ -~]*", value) for name, value in self.headers):
            raise LocalError(
                "a header must be printable ASCII, and not one that the client sets, such as X-Vault-Token.",
                field="headers",
            )
        object.__setattr__(self, "namespace", "" if namespace == "root" else namespace)

    @property
    def targets(self) -> tuple[str, ...]:
        """The addresses as `host:port`, in the given order and without duplicates."""
        assert not isinstance(self.addresses, str)
        return tuple(dict.fromkeys(address.removeprefix(_PLAIN) for address in self.addresses))

    def uses_tls(self, target: str) -> bool:
        """Return whether connections to `target` use TLS, which they do unless it was given only with http://."""
        return target in self.addresses or _PLAIN + target not in self.addresses

    def url(self, target: str) -> str:
        """Return one of `targets` as a URL."""
        return f"https://{target}" if self.uses_tls(target) else _PLAIN + target

    def needs_port(self, target: str) -> bool:
        """Return whether the port of `target` has yet to be selected."""
        return self.ports is not None and not self.ports.selected and target == self.ports.target

    def locate(self, target: str) -> str:
        """Return `target` with its selected port."""
        return target if self.ports is None else self.ports.selected.get(target, target)

    @classmethod
    def from_environment(
        cls, environment: Mapping[str, str] | None = None, *, home: Path | None = None, **overrides: Any
    ) -> Self:
        """Read the settings from `environment` (by default the process's). `overrides` that are not None take
        precedence.

        If neither has a token, the token file in `home` is read if it exists. Raises LocalError for an invalid value,
        or for a token file that other users can access.

        HOLDFAST_CONTEXT names a context to use instead. The selection of `holdfast context use` has no effect.
        """
        env = os.environ if environment is None else environment
        if env.get(CONTEXT_VARIABLE, "").strip() and (chosen := _read_context(None, env, home, overrides)):
            return cls(**chosen)
        settings = read_settings(env, overrides)
        if overrides.get("addresses") is None and not has_tls_pipe(settings):
            settings["ports"] = _find_port_choice(env)
        if not settings.get("token"):
            settings["token"] = read_token_file((home or find_home()) / TOKEN_FILE_NAME)
        return cls(**settings)

    @classmethod
    def from_context(
        cls,
        name: str | None = None,
        environment: Mapping[str, str] | None = None,
        *,
        home: Path | None = None,
        **overrides: Any,
    ) -> Self:
        """Read the settings and the token of a context, by default the one in HOLDFAST_CONTEXT or the selected one.

        Only general settings, such as the timeout, come from `environment`. `overrides` that are not None take
        precedence. Raises LocalError if no context applies, or for an address that is not the context's.
        """
        settings = _read_context(name, os.environ if environment is None else environment, home, overrides)
        if settings is None:
            raise LocalError(
                "no context applies: none is selected, or an address overrides it. Pass a context's name.",
                field="context",
            )
        return cls(**settings)


def _read_context(
    name: str | None, env: Mapping[str, str], home: Path | None, overrides: Mapping[str, Any]
) -> dict[str, Any] | None:
    """Return the arguments of `ClientConfig` for the context that applies, or None."""
    from holdfast.client.contexts.selection import choose_context, context_settings
    from holdfast.client.contexts.store import ContextStore

    store = ContextStore(home or find_home())
    context = choose_context(store, env, name=name, addresses=overrides.get("addresses"), uses_selection=True)
    return None if context is None else context_settings(context, env, overrides)


def read_settings(env: Mapping[str, str], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments of `ClientConfig` that the variables or the overrides set. Raises LocalError."""
    settings: dict[str, Any] = {}
    if address := lookup(env, "ADDR"):
        settings["addresses"] = address
    settings["proxy_url"] = lookup(env, "PROXY_ADDR") or lookup(env, "HTTP_PROXY")
    for name, key in (
        ("CACERT", "ca_file"),
        ("CLIENT_CERT", "client_cert_file"),
        ("CLIENT_KEY", "client_key_file"),
    ):
        if value := lookup(env, name):
            settings[key] = Path(value)
    for name, key in (
        ("TLS_SERVER_NAME", "tls_server_name"),
        ("NAMESPACE", "namespace"),
        ("TOKEN", "token"),
        ("MFA", "mfa"),
    ):
        if value := lookup(env, name):
            settings[key] = value
    if value := lookup(env, "CLIENT_TIMEOUT"):
        settings["timeout_s"] = parse_duration(value, field="HOLDFAST_CLIENT_TIMEOUT").total_seconds()
    if value := lookup(env, "MAX_RETRIES"):
        if not re.fullmatch(r"\d{1,4}", value):
            raise LocalError(f"HOLDFAST_MAX_RETRIES: {value!r} is not a number.", field="max_retries")
        settings["max_retries"] = int(value)
    if value := lookup(env, "WRAP_TTL"):
        settings["wrap_ttl_s"] = parse_duration(value, field="HOLDFAST_WRAP_TTL").total_seconds()
    settings.update({key: value for key, value in overrides.items() if value is not None})
    if overrides.get("ca_directory"):
        settings.pop("ca_file", None)
    if "ca_file" not in settings and "ca_data" not in settings:
        if value := lookup(env, "CACERT_BYTES"):
            settings["ca_data"] = value
        elif value := lookup(env, "CAPATH"):
            settings["ca_data"] = read_ca_directory(Path(value))
            settings["ca_directory"] = Path(value)
    return settings


def find_home() -> Path:
    """Return the user's home directory. Without one, return a path that has no files, and that explains an error."""
    try:
        return Path.home()
    except RuntimeError:  # a user ID without a name, as in many containers
        return Path("/<HOME is not set>")


def lookup(environment: Mapping[str, str], name: str) -> str:
    """Return the first non-empty of `HOLDFAST_<name>`, `VAULT_<name>` and `BAO_<name>`, or an empty string."""
    return next(
        (value for prefix in VARIABLE_PREFIXES if (value := environment.get(f"{prefix}_{name}", "").strip())), ""
    )


def has_tls_pipe(settings: Mapping[str, Any]) -> bool:
    """Return whether a TLS file can be read only once, which leaves nothing for a probe."""
    paths = filter(None, map(settings.get, ("ca_file", "client_cert_file", "client_key_file")))
    return any(Path(path).is_fifo() for path in paths)


def _find_port_choice(environment: Mapping[str, str]) -> PortChoice | None:
    if environment.get("HOLDFAST_ADDR", "").strip():
        return None
    portless = re.fullmatch(r"(?i)https://(\[[^\]]+\]|[^:/,]+)/*", lookup(environment, "ADDR"))
    return PortChoice(portless[1]) if portless else None


def read_ca_directory(directory: Path) -> str:
    """Return the PEM certificates in all files of a directory. Raises LocalError if there are none."""
    # Every command imports this module, and few need these.
    from holdfast.common.default_roots import find_certificates
    from holdfast.common.file_kinds import is_file

    try:
        texts = [path.read_text(errors="replace") for path in sorted(directory.rglob("*")) if is_file(path)]
    except OSError as problem:
        raise LocalError(f"cannot read the CA directory {directory}: {problem.strerror}.", field="tls") from None
    found = find_certificates("\n".join(texts))
    if not found:
        raise LocalError(f"the CA directory {directory} does not exist or contains no PEM certificate.", field="tls")
    return "\n".join(found) + "\n"


def parse_address(text: str, port: int = DEFAULT_PORT) -> str:
    """Normalize an address to `host:port`. The scheme is dropped, and `port` is the default port.

    Raises LocalError for another scheme, a path, or an invalid port.
    """
    address = text.strip()
    scheme, separator, rest = address.partition("://")
    if separator:
        if scheme.lower() not in ("https", "http"):
            raise LocalError(f"{address}: unsupported scheme; use https://host:port.", field="addresses")
        address = rest.rstrip("/")
    match = re.fullmatch(r"(\[[0-9a-fA-F:.]+(?:%\w+)?\]|[^\s:/@\[\]]+)(?::(\d{1,5}))?", address)
    if match is None or not 0 < int(match[2] or port) < 65536:
        raise LocalError(
            f"{text.strip()!r} is not a valid address; use host:port or https://host:port.", field="addresses"
        )
    return f"{match[1]}:{int(match[2] or port)}"


def _normalize(address: str) -> str:
    """Return `host:port`, with the prefix `http://` if the address has it."""
    return (_PLAIN if address.strip().lower().startswith(_PLAIN) else "") + parse_address(address)


def checked_token(text: str) -> str:
    """Return the token without surrounding whitespace. Raises LocalError, without the token, if it is malformed."""
    token = text.strip()
    if not token or len(token) > TOKEN_BYTES_MAX or not token.isascii() or not token.isprintable() or " " in token:
        raise LocalError("the token is empty, too long or contains invalid characters. Copy it again.", field="token")
    return token


def read_token_file(path: Path) -> str:
    """Return the token stored at `path`, or an empty string if the file is missing or empty.

    Raises LocalError if other users can access the file or the token is malformed.
    """
    try:
        descriptor = open_nonblocking(path)
        try:
            mode = os.fstat(descriptor).st_mode
            exposure = find_exposure(descriptor, path)
            usable = stat.S_ISREG(mode) and exposure is None
            content = os.read(descriptor, TOKEN_BYTES_MAX + 1) if usable else b""
        finally:
            os.close(descriptor)
    except FileNotFoundError:
        return ""
    except OSError as problem:
        raise LocalError(f"cannot read the token file {path}: {problem.strerror}.", field="token") from None
    if not stat.S_ISREG(mode):
        raise LocalError(f"the token file {path} is not a regular file. Remove it and log in again.", field="token")
    if exposure is not None:
        raise LocalError(
            f"the token file {path} is accessible to other users ({exposure.permissions}), so it was"
            f" not used. {exposure.remedy}, and revoke the token if others may have seen it.",
            field="token",
        )
    if not content.strip():
        return ""
    return checked_token(decode_text(content, path, LocalError))


def write_token_file(path: Path, token: str, *, end: str = "\n") -> None:
    """Atomically write `token` to a file that only this user can access. Raises LocalError on failure."""
    partial = path.with_name(f"{path.name}.{os.getpid()}.new")
    try:
        with contextlib.suppress(FileNotFoundError):
            partial.unlink()
        with create_private(partial) as file:
            if find_exposure(file.fileno(), partial) is not None:
                raise OSError(errno.EPERM, "its file system cannot keep it private. Set HOLDFAST_TOKEN instead")
            file.write(f"{checked_token(token)}{end}".encode())
        partial.replace(path)
    except OSError as problem:
        with contextlib.suppress(OSError):
            partial.unlink()
        raise LocalError(f"cannot write the token file {path}: {problem.strerror}.", field="token") from None
