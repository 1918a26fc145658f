"""Validates a client's signed sts:GetCallerIdentity request and forwards it to STS, whose response identifies the
signer.

The request must ask for nothing else and must be signed for this server. It is sent only to the configured endpoint,
or to the STS endpoint of a region.
"""

import json
import re
from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import parse_qs, urlsplit

import msgspec

from holdfast.auth.common.http_client import TIMEOUT_S, fetch
from holdfast.auth.common.rejections import LoginRejected
from holdfast.common.aws_regions import sts_host
from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import Redacted

SERVER_ID = "x-vault-aws-iam-server-id"

VALID = timedelta(minutes=15)
"""The allowed difference between a signature's time and now, as at AWS."""

_KNOWN = frozenset(
    (
        "accept",
        "amz-sdk-invocation-id",
        "amz-sdk-request",
        "content-length",
        "content-type",
        "host",
        "user-agent",
        "x-amz-content-sha256",
        "x-amz-date",
        "x-amz-security-token",
        "x-amz-user-agent",
        SERVER_ID,
    )
)
"""The headers that are forwarded. Others could change the action or add a second one."""

_OF_STS = re.compile(r"sts(-fips)?(\.[a-z0-9-]+)?\.amazonaws\.com(\.cn)?")
_SIGNED = re.compile(
    r"AWS4-HMAC-SHA256 +Credential=[\w/+=.@-]+/[0-9]{8}/[a-z0-9-]+/sts/aws4_request, *"
    r"SignedHeaders=([a-z0-9;_-]+), *Signature=[0-9a-f]{64}"
)
_REGION = re.compile(r"/([a-z]{2}(?:-gov)?-[a-z]+-[0-9]{1,2})/sts/aws4_request,")
"""It must be strict: other names below amazonaws.com, such as sts.s3.amazonaws.com, belong to AWS's customers."""
_SAID = re.compile(r"<(Arn|UserId|Account)>([^<]{1,2048})</")


class Signed(Redacted, frozen=True):
    """A validated request. headers: the signed headers and Authorization."""

    host: str
    body: bytes
    headers: tuple[tuple[str, str], ...]


class Principal(msgspec.Struct, frozen=True):
    """The signer, according to STS. user_id: the unique ID, which differs if the name is reused."""

    arn: str
    user_id: str
    account: str


def read(data: Mapping[str, Any], endpoint: str, server_id: str, allowed: Collection[str], now: datetime) -> Signed:
    """Parse and validate the request in a login's parameters. Raises LoginRejected.

    server_id: the required value of the server ID header. allowed: additional signed headers.
    """
    try:
        url = urlsplit(_decoded(data["iam_request_url"]).decode())
        body = _decoded(data["iam_request_body"])
        headers = _headers(data["iam_request_headers"])
    except ValueError, TypeError, AttributeError, RecursionError:
        raise LoginRejected("the signed request is malformed") from None
    if data["iam_http_request_method"].upper() != "POST" or url.path not in ("", "/") or url.query or url.fragment:
        raise LoginRejected("the signed request is not a POST of / without a query")
    if not _is_get_caller_identity(body):
        raise LoginRejected("the signed request is not a plain GetCallerIdentity call")
    own = urlsplit(endpoint).netloc.lower()
    host = headers.get("host", url.netloc).lower()
    if host != url.netloc.lower() or not (host == own or _OF_STS.fullmatch(host)):
        raise LoginRejected("the request is signed for a host other than STS")
    authorization = _SIGNED.fullmatch(headers.get("authorization", ""))
    if authorization is None:
        raise LoginRejected("the request has no AWS4-HMAC-SHA256 Authorization header for STS")
    signed = authorization[1].split(";")
    if not {"host", "x-amz-date"} <= set(signed):
        raise LoginRejected("the request's signature does not cover the Host and X-Amz-Date headers")
    if not set(signed) <= _KNOWN | set(allowed):
        raise LoginRejected("the request has a signed header that is not allowed: see allowed_sts_header_values")
    if headers.get("content-length", str(len(body))) != str(len(body)):
        raise LoginRejected("the signed request's body does not match its Content-Length")
    if server_id and (SERVER_ID not in signed or headers.get(SERVER_ID) != server_id):
        raise LoginRejected(f"the request is not signed for this server: see iam_server_id_header_value ({SERVER_ID})")
    _check_time(headers.get("x-amz-date", ""), now)
    sent = [(name, headers[name]) for name in signed if name in headers and name != "host"]
    return Signed(host, body, (*sent, ("authorization", headers["authorization"])))


def regional_endpoint(request: Signed) -> str:
    """Return the URL of STS in the region that a request is signed for. Raises LoginRejected."""
    region = _REGION.search(dict(request.headers)["authorization"])
    if region is None:
        raise LoginRejected("the request is not signed for an AWS region")
    is_global = region[1] == "us-east-1" and request.host == sts_host("")
    return f"https://{sts_host('' if is_global else region[1])}"


def caller_identity(endpoint: str, request: Signed) -> Principal | None:
    """Forward a request to STS and return the signer, or None if STS rejects it. Blocks. Raises Unavailable."""
    headers = (("Host", request.host), *request.headers)
    response = fetch("AWS STS", endpoint, "", request.body, headers, (400, 401, 403), silence_s=2 * TIMEOUT_S)
    said = dict(_SAID.findall((response or b"").decode("utf-8", "replace")))
    if not {"Arn", "UserId", "Account"} <= said.keys():
        return None
    return Principal(said["Arn"], said["UserId"].partition(":")[0], said["Account"])


def _decoded(text: str) -> bytes:
    return decode_padded(text)


def _headers(given: Any) -> Mapping[str, str]:
    """Parse headers from an object, JSON or base64-encoded JSON. Names become lower case, and a value may be
    in a list."""
    if isinstance(given, str):
        given = json.loads(given if given.lstrip().startswith("{") else _decoded(given))
    headers: dict[str, str] = {}
    for name, value in given.items():
        values: Sequence[Any] = value if isinstance(value, list) else [value]
        if len(values) != 1 or name.lower() in headers or not isinstance(values[0], str) or not values[0].isprintable():
            raise ValueError("a header is repeated or has an invalid value")
        if not re.fullmatch(r"[A-Za-z0-9_-]+", name):
            raise ValueError("a header name is invalid")
        headers[name.lower()] = values[0]
    return headers


def _is_get_caller_identity(body: bytes) -> bool:
    said = parse_qs(body.decode("ascii", "replace"), keep_blank_values=True)
    version = "".join(said.get("Version", [""]))
    return (
        said.keys() <= {"Action", "Version"}
        and said.get("Action") == ["GetCallerIdentity"]
        and re.fullmatch("[0-9-]*", version) is not None
    )


def _check_time(text: str, now: datetime) -> None:
    try:
        signed_at = datetime.strptime(text, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    except ValueError:
        raise LoginRejected("the signed request has no valid X-Amz-Date header") from None
    if abs(now - signed_at) > VALID:
        raise LoginRejected("the request was signed too long ago, or the clocks differ")
