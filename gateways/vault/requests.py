"""Parses a request to Vault's API: its operation, path, parameters and caller. Pure."""

import base64
import codecs
import posixpath
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from urllib.parse import unquote_plus

import msgspec

from holdfast.common.json_codec import parse_object, request_bytes_max
from holdfast.common.padded_base64 import decode_padded
from holdfast.common.unpadded_base64 import STANDARD, decode_unpadded
from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes, resolve_route
from holdfast.core.request import Operation, Precondition
from holdfast.gateways.asgi import Scope
from holdfast.gateways.common.call import (
    Call,
    consistency_of,
    mfa_of,
    request_id_of,
    timeout_of,
    token_of,
    wrap_ttl_of,
)
from holdfast.gateways.common.forms import TooManyFields, parse_form, unquote
from holdfast.proto.errors import InvalidArgument, Unimplemented

PREFIX = "/v1/"

_TRUE, _FALSE = frozenset(("1", "t", "true", "yes", "on")), frozenset(("", "0", "f", "false", "no", "off"))

_OPERATIONS = {
    "GET": Operation.READ,
    "HEAD": Operation.READ,
    "LIST": Operation.LIST,
    "SCAN": Operation.LIST,
    "POST": Operation.UPDATE,
    "PUT": Operation.UPDATE,
    "PATCH": Operation.PATCH,
    "DELETE": Operation.DELETE,
}

WITH_BODY = frozenset(("POST", "PUT", "PATCH"))
"""Methods whose body is parsed."""

WRITING = frozenset(("POST", "PUT", "PATCH", "DELETE"))
"""Methods that write."""

_QUERY_PAIRS_MAX = 1000

_MFA = b"x-vault-mfa"
_HEADERS = {
    b"x-vault-token": "token",
    b"authorization": "authorization",
    b"x-vault-namespace": "namespace",
    b"x-vault-wrap-ttl": "wrap_ttl",
    _MFA: "mfa",
    b"x-vault-no-request-forwarding": "stay",
    b"content-type": "content_type",
    b"accept": "accept",
    b"if-modified-since": "modified_since",
    b"x-holdfast-request-id": "request_id",
    b"x-holdfast-request-age-ms": "request_age",
    b"x-holdfast-consistency": "consistency",
    b"x-holdfast-approval": "approval",
    b"x-holdfast-observe": "observed",
    b"x-holdfast-precondition": "precondition",
}
_OPTIONAL_METADATA = frozenset(_HEADERS.values()) - {"token", "content_type", "accept", "stay", "modified_since"}


class VaultRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed request.

    path: relative to `/v1/`. data: the parameters from the body or the query. help: whether the path's help is
        requested.
    """

    operation: Operation
    path: str
    route: ResolvedRoute
    data: dict[str, Any]
    help: bool = False
    read_form: str = ""
    """See `core/mounts/read_forms.py` and `core/reads/cache_check.py`."""
    may_be_cached: bool = False
    """The request is a GET from Vault Proxy."""
    is_java_revocation: bool = False
    """The request revokes leases, and comes from one of the JDK's HTTP clients."""
    has_final_slash: bool = False
    """See `Request.has_final_slash`."""
    observed: str = ""
    """For a read, the header X-Holdfast-Observe (`preconditions.py`)."""
    precondition: Precondition | None = None
    never_waits: bool = False
    """The header `X-Holdfast-Approval: never`. See `Request.never_waits`."""

    def __repr__(self) -> str:
        return f"<VaultRequest {self.operation}>"


def user_agent(scope: Scope) -> bytes:
    """Return the values of a request's User-Agent headers."""
    return b" ".join(value for name, value in scope["headers"] if name == b"user-agent")


def headers_of(raw: Sequence[tuple[bytes, bytes]]) -> dict[str, str]:
    """Return the relevant headers by short name. As in Vault, the first of repeated headers wins, except that all MFA
    headers are joined.
    """
    headers = {_HEADERS[name]: value.decode("latin-1") for name, value in reversed(raw) if name in _HEADERS}
    if "mfa" in headers:
        headers["mfa"] = ",".join(value.decode("latin-1") for name, value in raw if name == _MFA)
    return headers


def call_of(call_id: str, headers: Mapping[str, str], *, remote_address: str, certificates: tuple[str, ...]) -> Call:
    """Parse the call's metadata. Raises InvalidArgument, which names the header and never quotes it."""
    token = headers.get("token", "")
    if _OPTIONAL_METADATA.isdisjoint(headers):  # as in most requests
        token = token_of(token.strip(), "X-Vault-Token")
        return Call(id=call_id, token=token, remote_address=remote_address, certificates=certificates)
    scheme, _, bearer = headers.get("authorization", "").partition(" ")
    if not token and scheme.lower() == "bearer":
        token = bearer
    request_id, age = headers.get("request_id"), headers.get("request_age")
    return Call(
        id=call_id,
        token=token_of(token.strip(), "X-Vault-Token"),
        request_id=request_id_of(request_id, age, field="X-Holdfast-Request-Id", age_field="X-Holdfast-Request-Age-Ms"),
        consistency=consistency_of(headers.get("consistency", ""), "X-Holdfast-Consistency"),
        timeout_s=timeout_of(None),
        remote_address=remote_address,
        wrap_ttl_s=wrap_ttl_of(headers.get("wrap_ttl", ""), "X-Vault-Wrap-TTL"),
        namespace=headers.get("namespace", ""),
        mfa=mfa_of(headers.get("mfa", "")),
        certificates=certificates,
    )


def parse_request(
    method: str,
    path: str,
    query: bytes,
    content_type: str,
    body: bytes,
    accept: str = "*/*",
    route: ResolvedRoute | None = None,
) -> VaultRequest:
    """Parse the operation, path and parameters. Raises InvalidArgument, and Unimplemented for an unknown method.

    route: where the path leads; by default, it is taken to begin with no namespace.
    """
    route = route or resolve_route("", path)
    if method == "GET" and not query and route not in _METRICS:  # a plain read
        return VaultRequest(operation=Operation.READ, path=path, route=route, data={})
    operation = _OPERATIONS.get(method)
    if operation is None:
        raise Unimplemented("the HTTP method is not supported: use GET, LIST, POST, PUT, PATCH or DELETE")
    parameters = _query(query)
    shows_help = _flag(parameters, "help")
    if operation is Operation.READ:
        lists, scans = _flag(parameters, "list"), _flag(parameters, "scan")
        if lists or scans:
            method, operation = ("SCAN" if scans else "LIST"), Operation.LIST
    if method in WITH_BODY:
        if parameters.get("recover_snapshot_id"):  # the only query parameter that changes what a write does in Vault
            raise InvalidArgument(
                "Holdfast does not support recover_snapshot_id on any path: restore the snapshot to another cluster"
                " and read the object there",
                field="recover_snapshot_id",
            )
        parameters = _body(content_type, body)
    elif method == "DELETE" and route in _CEREMONIES:
        parameters |= _body(content_type, body)  # the nonce
    if method == "SCAN":
        parameters["recursive"] = True
    if route in _METRICS and accept.startswith(_OPEN_METRICS):
        parameters.setdefault("format", "prometheus")
    return VaultRequest(operation=operation, path=path, route=route, data=parameters, help=shows_help)


_OIDC_TOKEN = Routes("identity: oidc/provider/{name}/token")


def with_basic(request: VaultRequest, authorization: str) -> VaultRequest:
    """Add the client id and secret from a Basic Authorization header to an OIDC token request (RFC 6749, 2.3.1)."""
    if request.route not in _OIDC_TOKEN:
        return request
    try:
        name, colon, secret = decode_padded(authorization[6:]).decode().partition(":")
    except ValueError:
        colon = name = secret = ""
    if not colon:
        raise InvalidArgument(
            "the Authorization header must be Basic, followed by the base64 of ID:SECRET", field="authorization"
        )
    credentials = {"client_id": unquote_plus(name), "client_secret": unquote_plus(secret)}
    return msgspec.structs.replace(request, data={**request.data, **credentials})


_METRICS = Routes("sys: metrics")
_OPEN_METRICS = "application/openmetrics-text"
"""The Accept header that identifies Prometheus."""

_CEREMONIES = Routes("sys: generate-root/attempt rekey/init")

_OCSP_GET = "ocsp/M"
"""The start of an OCSP request in a path: in base64, every DER sequence starts with M."""


def _escape_ocsp_request(path: str) -> str:
    """Convert an OCSP request in a path to base64url if its slashes would form an empty or trailing segment.

    Any other path is returned unchanged: only a complete DER sequence counts as an OCSP request.
    """
    mount, _, rest = path.partition(_OCSP_GET)
    if not mount.endswith(("/", "/unified-")):
        return path
    text = f"M{rest}"
    if "//" not in text and not text.endswith("/"):
        return path
    try:
        der = decode_unpadded(text, STANDARD)
    except ValueError:
        return path
    header_bytes = 2 + (der[1] & 0x7F if der[1:2] > b"\x80" else 0)
    length = int.from_bytes(der[2:header_bytes] or der[1:2])
    if der[0] != 0x30 or len(der) != header_bytes + length:
        return path
    return f"{mount}ocsp/{text.replace('/', '_')}"


def path_of(raw_path: bytes) -> str:
    """Return the path relative to `/v1/`, without the trailing slash that Vault's clients send with lists."""
    try:
        path = unquote(raw_path.partition(b"?")[0]).decode()
    except UnicodeDecodeError:
        raise InvalidArgument("the path is not UTF-8: percent-encode it as UTF-8", field="path") from None
    if _OCSP_GET in path:
        path = _escape_ocsp_request(path)
    return path.removeprefix(PREFIX).removesuffix("/")


_UNCLEAN = re.compile(rb"//|/\.\.?(?:/|$)")


def clean_path(raw_path: bytes, path: str) -> bytes:
    """Return a path without its empty, "." and ".." segments; empty if it has none, or would leave `/v1/`.

    path: the result of `path_of`. An OCSP request in it may have empty segments.
    """
    raw_path = raw_path.partition(b"?")[0]
    if not _UNCLEAN.search(raw_path) or (_OCSP_GET in path and "//" not in path):
        return b""
    clean = posixpath.normpath(raw_path) + (b"/" if raw_path.endswith(b"/") else b"")
    return clean if clean.startswith(PREFIX.encode()) else b""


def _query(query: bytes) -> dict[str, Any]:
    if not query:
        return {}
    try:
        query.decode("ascii")
        pairs = parse_form(query, fields_max=_QUERY_PAIRS_MAX)
    except TooManyFields as error:
        raise InvalidArgument(f"the query has {error}", field="query") from None
    except ValueError:  # including UnicodeDecodeError
        raise InvalidArgument(
            "the query cannot be parsed: percent-encode names and values as UTF-8", field="query"
        ) from None
    return _group_by_name(pairs)


def _group_by_name(pairs: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Return the parameters by name. A repeated parameter becomes a list."""
    grouped: dict[str, Any] = {}
    for name, value in pairs:
        if name not in grouped:
            grouped[name] = value
        elif isinstance(grouped[name], list):
            grouped[name].append(value)
        else:
            grouped[name] = [grouped[name], value]
    return grouped


def query_flag(query: bytes, name: str) -> bool:
    """Return the value of a boolean parameter in a query string; false if it is missing. Raises InvalidArgument."""
    return _flag(_query(query), name)


def _flag(parameters: dict[str, Any], name: str) -> bool:
    """Remove a boolean query parameter from `parameters` and return its value."""
    if name not in parameters:
        return False
    value = parameters.pop(name)
    text = str(value).lower()
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise InvalidArgument(f"{name} must be true or false", field=name)


_FORM = re.compile(r"application/x-www-form-urlencoded\b", re.IGNORECASE)
_OCSP = re.compile(r"application/ocsp-request\b", re.IGNORECASE)


def _body(content_type: str, body: bytes) -> dict[str, Any]:
    """Parse a body as a JSON object whatever its content type (`curl -d` declares a form), or as a form or an OCSP
    request.
    """
    if _OCSP.match(content_type):
        return {"request": base64.b64encode(body).decode()}
    body = body.removeprefix(codecs.BOM_UTF8)  # Windows editors and shells write it
    text = body.strip()
    if text and _FORM.match(content_type) and not text.startswith(b"{"):
        try:
            return _query(text)
        except InvalidArgument:
            raise InvalidArgument("the body is neither JSON in UTF-8 nor a form", field="body") from None
    if text == b"null":  # the Go client sends this for no parameters
        return {}
    return parse_object(body, empty_ok=True, bytes_max=request_bytes_max(body))
