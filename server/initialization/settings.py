"""The `initialize` section of node.yaml."""

import re
from collections.abc import Iterator
from typing import Any

import msgspec

from holdfast.cluster.seal.initialize import split_counts
from holdfast.cluster.seal.recipients import Recipients, validate_recipients
from holdfast.common import json_codec
from holdfast.common.openpgp import decode_key_file
from holdfast.common.references import resolve
from holdfast.core.request import Operation
from holdfast.proto.errors import InvalidArgument
from holdfast.server.initialization import values
from holdfast.storage.redacted import Redacted

REQUESTS_MAX = 500

NAMESPACE_HEADER = "x-vault-namespace"

NEEDS_SEAL = (
    "a new cluster needs auto-unseal to initialize itself: set seal.provider_keys and seal.on_quorum_return: auto."
    " For a key in a file, use the provider age (docs/operations/auto-unseal.md)"
)

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,199}")


class DeclaredRequest(Redacted, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A request as it is written in the file. Every value except the name may contain sources (`values.py`)."""

    name: str
    path: Any
    operation: Any = "update"
    data: Any = msgspec.field(default_factory=dict)
    token: Any = None
    headers: Any = msgspec.field(default_factory=dict)
    when: Any = True
    allow_failure: Any = False

    @property
    def key(self) -> str:
        """What identifies the request in the stored progress and in references."""
        return self.name.lower()


class EvaluatedRequest(Redacted, frozen=True, kw_only=True):
    """A declared request whose sources were replaced with their values."""

    path: str = ""
    operation: Operation = Operation.UPDATE
    data: dict[str, Any] = msgspec.field(default_factory=dict)
    token: str | None = None
    """None selects the root token."""
    headers: dict[str, str | tuple[str]] = msgspec.field(default_factory=dict)
    when: bool | list[bool] = True
    allow_failure: bool = False

    def __post_init__(self) -> None:
        if any(name.lower() != NAMESPACE_HEADER for name in self.headers):
            raise ValueError("the only supported header is X-Vault-Namespace")

    @property
    def namespace(self) -> str:
        """The namespace that the headers select."""
        return "".join(next(iter(self.headers.values()), ""))

    @property
    def is_wanted(self) -> bool:
        """Whether every condition in `when` is true."""
        return all(self.when) if isinstance(self.when, list) else self.when


class InitializeSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How a new cluster initializes itself."""

    pgp_keys: tuple[str, ...]
    """One OpenPGP public key for each unseal key, or an `env://` or `file://` reference to it."""
    requests: tuple[DeclaredRequest, ...]
    threshold: int = 0
    """0 selects the default."""


def load_recipients(settings: InitializeSettings) -> Recipients:
    """Read and test the OpenPGP keys. Raises InvalidArgument, or Unimplemented without the library."""
    try:
        keys = [resolve(key, read=lambda path: decode_key_file(path.read_bytes(), path)) for key in settings.pgp_keys]
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    return validate_recipients("pgp", keys, len(keys))


def parse_request(fields: dict[str, Any]) -> EvaluatedRequest:
    """Check the types of a request's values. Raises InvalidArgument."""
    try:
        return msgspec.convert(fields, EvaluatedRequest, strict=False)
    except msgspec.ValidationError as error:
        raise InvalidArgument(str(error).replace("$.", "")) from None


def find_problems(settings: InitializeSettings) -> Iterator[tuple[str, str]]:
    """Yield (field, problem) for each mistake.

    Keys and sources are not read: an initialized node must still start once they have expired or were removed.
    """
    if not settings.pgp_keys:
        yield "initialize.pgp_keys", "must have an OpenPGP public key for each unseal key"
    try:
        split_counts(len(settings.pgp_keys), settings.threshold)
    except InvalidArgument as error:
        yield "initialize.threshold", error.message
    if not 1 <= len(settings.requests) <= REQUESTS_MAX:
        yield "initialize.requests", f"must have 1 to {REQUESTS_MAX} requests, which set up a way to log in"
    earlier: set[str] = set()
    for index, request in enumerate(settings.requests):
        try:
            _check_request(request, earlier)
        except InvalidArgument as error:
            yield f"initialize.requests[{index}]", f"{request.name}: {error.message}"
        earlier.add(request.key)


def _check_request(request: DeclaredRequest, earlier: set[str]) -> None:
    if not _NAME.fullmatch(request.name):
        raise InvalidArgument("a name has up to 200 letters, digits, '_', '-' and '.', and begins with a letter or '_'")
    if request.key in earlier:
        raise InvalidArgument("an earlier request has the same name")
    fields = msgspec.structs.asdict(request)
    json_codec.check(fields, field="the request")
    parse_request({name: value for name, value in fields.items() if not values.check_sources(value, earlier)})
