"""Parses a request to Azure's API: its vault, path, parameters and caller. Pure."""

import base64
import binascii
import re
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.common.unpadded_base64 import decode_unpadded
from holdfast.gateways.azure.config import VaultHost
from holdfast.gateways.common.bodies import check_value_count
from holdfast.gateways.common.call import Call, timeout_of, token_of
from holdfast.gateways.common.forms import TooManyFields, parse_form, unquote
from holdfast.gateways.common.misspelled_members import check_member_names
from holdfast.gateways.common.validation import describe_validation_error
from holdfast.proto.errors import InvalidArgument

KINDS = ("secrets", "keys", "certificates")
_OURS = re.compile(
    r"/(?:(?:deleted)?(?:secrets|keys|certificates)(?:/.*)?|rng"
    r"|[^/]+/(?:v2\.0/)?\.well-known/openid-configuration|[^/]+/oauth2/(?:v2\.0/)?token|[^/]+/discovery/keys)/?"
)
_VERSION = re.compile(r"7\.[0-9](-preview(\.[0-9])?)?|20[0-9]{2}-[0-9]{2}-[0-9]{2}(-preview)?")
_ESCAPED = re.compile(r"%[0-9A-Fa-f]{2}")
_BOM = b"\xef\xbb\xbf"
_SENT_BY_SDKS = ("hsm",)
"""The SDK for .NET spells `Hsm` in this way."""

PAGE_SIZE = 25
"""The default and maximum page size, as in Azure."""


def is_azure_path(path: str) -> bool:
    """Return whether a path belongs to Azure Key Vault's API or to its login endpoints."""
    return _OURS.fullmatch(path) is not None


class AzureRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed request. path: the decoded segments; an empty version segment means the latest version."""

    method: str
    path: tuple[str, ...]
    query: Mapping[str, str]
    vault_host: VaultHost
    token: str
    body: bytes = b""

    def __repr__(self) -> str:
        return f"<AzureRequest {self.method}>"

    def parameters[T](self, form: type[T]) -> T:
        """Decode and validate the JSON body. Raises InvalidArgument, which never quotes the body."""
        check_value_count(self.body)
        body = self.body.removeprefix(_BOM) or b"{}"
        try:
            parameters = msgspec.json.decode(body, type=form)
            check_member_names(body, form, ignored=_SENT_BY_SDKS)
        except msgspec.ValidationError as error:
            raise InvalidArgument(f"invalid request body: {describe_validation_error(error)}", field="body") from None
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            raise InvalidArgument("the request's body must be a JSON object in UTF-8", field="body") from None
        return parameters

    def includes_pending(self) -> bool:
        """Return whether a list should include the certificates that await their first version."""
        return self.query.get("includepending", "").lower() == "true"

    def page_size(self) -> int:
        """Return the requested page size."""
        text = self.query.get("maxresults", str(PAGE_SIZE))
        if not text.isascii() or not text.isdecimal() or not int(text[:9]) > 0:
            raise InvalidArgument("maxresults must be 1 or more", field="maxresults")
        return min(int(text[:9]), PAGE_SIZE)


def path_of(raw_path: bytes) -> tuple[str, ...]:
    """Return the decoded path segments. A name with a slash arrives escaped twice, because clients escape an id's
    segments again.
    """
    try:
        segments = [unquote(part).decode() for part in raw_path.partition(b"?")[0].removeprefix(b"/").split(b"/")]
        segments = [unquote(segment.encode()).decode() if _ESCAPED.search(segment) else segment for segment in segments]
    except UnicodeDecodeError:
        raise InvalidArgument("the path is not UTF-8: percent-encode it as UTF-8", field="path") from None
    return tuple(segments[:-1] if segments[-1] == "" else segments)


def query_of(query: bytes) -> dict[str, str]:
    """Parse the query. The last of repeated parameters wins."""
    try:
        query.decode("ascii")
        fields = parse_form(query, fields_max=100)
    except TooManyFields as error:
        raise InvalidArgument(f"the query has {error}", field="query") from None
    except ValueError:
        raise InvalidArgument("the query cannot be parsed: percent-encode it as UTF-8", field="query") from None
    return {name.lower(): value for name, value in fields}


def check_version(query: Mapping[str, str]) -> None:
    """Raise InvalidArgument unless `api-version` is 7.0 or later."""
    if not _VERSION.fullmatch(query.get("api-version", "")):
        raise InvalidArgument("api-version must be 7.0 or later, such as 7.6 or 2025-07-01", field="api-version")


def header(headers: Sequence[tuple[bytes, bytes]], name: bytes) -> str:
    """Return a header's value; empty if it is missing."""
    return next((value.decode("latin-1") for key, value in headers if key == name), "")


def bearer_of(headers: Sequence[tuple[bytes, bytes]]) -> str:
    """Return the bearer token; empty if there is none."""
    scheme, _, token = header(headers, b"authorization").partition(" ")
    return token_of(token.strip(), "Authorization") if scheme.lower() == "bearer" else ""


def call_of(call_id: str, request: AzureRequest, remote_address: str, certificates: tuple[str, ...]) -> Call:
    """Return the protocol-independent metadata of an Azure request, such as its token and client address."""
    return Call(
        id=call_id,
        token=request.token,
        timeout_s=timeout_of(None),
        remote_address=remote_address,
        namespace=request.vault_host.namespace,
        certificates=certificates,
    )


def to_base64(text: str, field: str) -> str:
    """Convert Azure's base64url to the base64 that core accepts. Raises InvalidArgument."""
    return base64.b64encode(to_bytes(text, field)).decode()


def to_bytes(text: str, field: str) -> bytes:
    """Decode base64url."""
    try:
        return decode_unpadded(text.rstrip("="))
    except ValueError, binascii.Error:
        raise InvalidArgument(f"{field} must be base64url", field=field) from None


def from_base64(text: Any) -> str:
    """Convert core's base64 to base64url."""
    return str(text).translate(_FOR_URLS)


_FOR_URLS = str.maketrans("+/", "-_", "=")
