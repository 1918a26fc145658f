"""What an HTTP request of Vault's API asks for: the operation, the path, the members, and who asks. Pure."""

from __future__ import annotations

import base64
import codecs
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from urllib.parse import unquote_plus

import msgspec

from holdfast.common.json_codec import parse_object
from holdfast.core.request import Operation
from holdfast.gateways.common.call import Call, consistency_of, mfa_of, request_id_of, timeout_of, token_of, wrap_ttl_of
from holdfast.gateways.common.forms import parse_form, unquote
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
"""Methods that ask for a change."""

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
    b"x-holdfast-request-id": "request_id",
    b"x-holdfast-request-age-ms": "request_age",
    b"x-holdfast-consistency": "consistency",
}


class VaultRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What is asked for.

    path: below `/v1/`, as core takes it. data: the members of the body or of the query. help: whether the path's
    description is asked for, not the path itself.
    """

    operation: Operation
    path: str
    data: dict[str, Any]
    help: bool = False

    def __repr__(self) -> str:
        return f"<VaultRequest {self.operation}>"


def headers_of(raw: Sequence[tuple[bytes, bytes]]) -> dict[str, str]:
    """The headers that mean something here, by a short name; the first of several counts, as in Vault, but for codes of
    second factors, of which each is for another method."""
    found = {_HEADERS[name]: value.decode("latin-1") for name, value in reversed(raw) if name in _HEADERS}
    if "mfa" in found:
        found["mfa"] = ",".join(value.decode("latin-1") for name, value in raw if name == _MFA)
    return found


def call_of(call_id: str, headers: Mapping[str, str], *, remote_address: str, certificates: tuple[str, ...]) -> Call:
    """Who asks, and how the answer is wanted. Raises InvalidArgument naming the header, never quoting it."""
    token = headers.get("token", "")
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
    method: str, path: str, query: bytes, content_type: str, body: bytes, accept: str = "*/*"
) -> VaultRequest:
    """The operation, its path and its members. Raises InvalidArgument, and Unimplemented for another method."""
    operation = _OPERATIONS.get(method)
    if operation is None:
        raise Unimplemented("this method is none of Vault's API: use GET, LIST, POST, PUT, PATCH or DELETE")
    members = _query(query)
    shows_help = _flag(members, "help")
    if operation is Operation.READ:
        lists, scans = _flag(members, "list"), _flag(members, "scan")
        if lists or scans:
            method, operation = ("SCAN" if scans else "LIST"), Operation.LIST
    if method in WITH_BODY:
        members = _body(content_type, body)
    if method == "SCAN":
        members["recursive"] = True
    if path == _METRICS and accept.startswith(_OPEN_METRICS):
        members.setdefault("format", "prometheus")
    if operation is Operation.READ and "//" in path and (ocsp := _split_ocsp(path)):
        operation, path, members = Operation.UPDATE, ocsp[0], {"request": ocsp[1]}
    if operation is Operation.UPDATE and _MOUNT.fullmatch(path):
        members = _as_vault_names_kv(members)
    return VaultRequest(operation=operation, path=path, data=members, help=shows_help)


_REDEEMS = re.compile(r"(?:.+/)?identity/oidc/provider/[^/]+/token")


def with_basic(asked: VaultRequest, authorization: str) -> VaultRequest:
    """A request of an application for tokens, whose id and secret may stand in the header (RFC 6749, 2.3.1)."""
    if not _REDEEMS.fullmatch(asked.path):
        return asked
    try:
        name, colon, secret = base64.b64decode(authorization[6:], validate=True).decode().partition(":")
    except ValueError:
        colon = name = secret = ""
    if not colon:
        raise InvalidArgument("the header must be Basic, and base64 of ID:SECRET", field="authorization")
    given = {"client_id": unquote_plus(name), "client_secret": unquote_plus(secret)}
    return msgspec.structs.replace(asked, data={**asked.data, **given})


_METRICS, _OPEN_METRICS = "sys/metrics", "application/openmetrics-text"
"""What Prometheus asks for, and how one knows it."""

_BASE64 = re.compile(r"[A-Za-z0-9+/]+={0,2}")


def _split_ocsp(path: str) -> tuple[str, str] | None:
    """The responder's path and the OCSP request after it, which is base64 and may hold consecutive slashes."""
    before, found, request = f"/{path}".rpartition("/ocsp/")
    return (f"{before}/ocsp"[1:], request) if found and _BASE64.fullmatch(request) else None


_MOUNT = re.compile(r"sys/mounts/(?!.*/tune$).+")
_KV = {"kv": "1", "kv-v1": "1", "kv-v2": "2", "generic": "1"}


def _as_vault_names_kv(mount: dict[str, Any]) -> dict[str, Any]:
    """What is asked for when an engine is enabled: Vault has other names for kv, and secrets without versions unless
    somebody asks for them."""
    version = _KV.get(mount.get("type", "")) if isinstance(mount.get("type"), str) else None
    options = mount.get("options") or {}
    if version is None or not isinstance(options, dict) or "version" in options:
        return mount
    return {**mount, "type": "kv", "options": {**options, "version": version}}


def path_of(raw_path: bytes) -> str:
    """The path below `/v1/`; a slash at its end, which Vault's clients send with lists, says nothing."""
    try:
        path = unquote(raw_path.partition(b"?")[0]).decode()
    except UnicodeDecodeError:
        raise InvalidArgument("the path is not UTF-8: encode its characters as %XX of UTF-8", field="path") from None
    return path.removeprefix(PREFIX).removesuffix("/")


def _query(query: bytes) -> dict[str, Any]:
    if not query:
        return {}
    try:
        query.decode("ascii")
        pairs = parse_form(query, fields_max=_QUERY_PAIRS_MAX)
    except ValueError:  # UnicodeDecodeError is one
        raise InvalidArgument(
            "the query does not parse: encode names and values as %XX of UTF-8", field="query"
        ) from None
    return _collected(pairs)


def _collected(pairs: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Members by name; one that is given several times is a list."""
    found: dict[str, Any] = {}
    for name, value in pairs:
        if name not in found:
            found[name] = value
        elif isinstance(found[name], list):
            found[name].append(value)
        else:
            found[name] = [found[name], value]
    return found


def _flag(members: dict[str, Any], name: str) -> bool:
    """A switch of the query, taken out of the members."""
    if name not in members:
        return False
    value = members.pop(name)
    text = str(value).lower()
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise InvalidArgument(f"{name} must be true or false", field=name)


_FORM = re.compile(r"application/x-www-form-urlencoded\b", re.IGNORECASE)
_OCSP = re.compile(r"application/ocsp-request\b", re.IGNORECASE)


def _body(content_type: str, body: bytes) -> dict[str, Any]:
    """A JSON object, whatever the content type says (curl -d says that it is a form); or a form, or bytes for the one
    engine whose clients send such."""
    if _OCSP.match(content_type):
        return {"request": base64.b64encode(body).decode()}
    body = body.removeprefix(codecs.BOM_UTF8)  # which editors and shells of Windows write into files
    text = body.strip()
    if text and _FORM.match(content_type) and not text.startswith(b"{"):
        try:
            return _query(text)
        except InvalidArgument:
            raise InvalidArgument("the body is neither JSON in UTF-8 nor a form", field="body") from None
    return parse_object(b"" if text == b"null" else body, empty_ok=True)  # null: what the Go client makes of no members
