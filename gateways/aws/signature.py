"""Parses and verifies AWS Signature Version 4. Pure."""

import hashlib
import hmac
import re
from collections.abc import Sequence
from datetime import datetime, timedelta

import msgspec

from holdfast.core.plugin.helpers.crypto.keyed_hash import hmac_sha256
from holdfast.gateways.aws.errors import aws_error

ALGORITHM = "AWS4-HMAC-SHA256"

SERVICE = "secretsmanager"

SKEW = timedelta(minutes=5)
"""The maximum difference between a signature's time and the node's clock."""

_FORM = re.compile(
    r"AWS4-HMAC-SHA256\s+Credential=(?P<key>[^/,\s]{1,600})/(?P<day>[0-9]{8})/(?P<region>[^/,\s]{1,128})/"
    r"(?P<service>[^/,\s]{1,64})/aws4_request\s*,\s*SignedHeaders=(?P<headers>[a-z0-9;._-]{1,2048})\s*,\s*"
    r"Signature=(?P<signature>[0-9a-f]{64})"
)
_TIME = re.compile("[0-9]{8}T[0-9]{6}Z")
_SPACES = re.compile(" +")

Headers = Sequence[tuple[bytes, bytes]]


class Signature(msgspec.Struct, frozen=True, kw_only=True):
    """A signature and its string to sign. token: the session token of temporary credentials."""

    key_id: str
    token: str
    scope: tuple[str, str, str]
    text: str
    signature: str

    def __repr__(self) -> str:
        return "<Signature>"

    def is_signed_with(self, secret: str) -> bool:
        """Return, in constant time, whether this secret key produced the signature."""
        return hmac.compare_digest(self.signature_by(secret), self.signature)

    def signature_by(self, secret: str) -> str:
        """Compute the signature for a secret key."""
        key = f"AWS4{secret}".encode()
        for part in (*self.scope, "aws4_request"):
            key = hmac_sha256(key, part.encode())
        return hmac_sha256(key, self.text.encode()).hex()


def parse_signature(method: str, path: bytes, query: bytes, headers: Headers, body: bytes, now: datetime) -> Signature:
    """Parse a request's signature. Raises InvalidArgument if it is missing or malformed, or its time is wrong."""
    values = _canonical_values(headers)
    authorization = values.get("authorization", "")
    if not authorization:
        raise aws_error("MissingAuthenticationTokenException", "the request is not signed: configure an access key")
    match = _FORM.fullmatch(authorization)
    if match is None:
        raise aws_error("IncompleteSignatureException", f"the Authorization header is not in the format of {ALGORITHM}")
    if match["service"] != SERVICE:
        raise aws_error("InvalidSignatureException", f"the request is signed for a service other than {SERVICE}")
    names = match["headers"].split(";")
    signed = set(names)
    if "host" not in signed or not signed.issuperset([name for name in values if name.startswith("x-amz-")]):
        raise aws_error("InvalidSignatureException", "Host and all headers that begin with X-Amz- must be signed")
    if len(signed) < len(names):
        raise aws_error("IncompleteSignatureException", "SignedHeaders names a header twice")
    moment = values.get("x-amz-date", "")
    _check_time(moment, match["day"], now)
    canonical = "\n".join(
        (
            method,
            path.decode("latin-1"),
            query.decode("latin-1"),
            *[f"{name}:{values.get(name, '')}" for name in names],
            "",
            match["headers"],
            hashlib.sha256(body).hexdigest(),
        )
    )
    scope = (match["day"], match["region"], match["service"])
    digest = hashlib.sha256(canonical.encode("latin-1")).hexdigest()
    return Signature(
        key_id=match["key"],
        token=values.get("x-amz-security-token", ""),
        scope=scope,
        text="\n".join((ALGORITHM, moment, "/".join((*scope, "aws4_request")), digest)),
        signature=match["signature"],
    )


def _check_time(moment: str, day: str, now: datetime) -> None:
    try:
        signed_at = datetime.fromisoformat(moment if _TIME.fullmatch(moment) else "")
    except ValueError:
        raise aws_error("IncompleteSignatureException", "the X-Amz-Date header is not a valid ISO 8601 time") from None
    if abs(now - signed_at) > SKEW:
        # Clients match the first words, correct their clock from the Date header, and retry.
        early = "Signature not yet current" if signed_at > now else "Signature expired"
        raise aws_error(
            "InvalidSignatureException",
            f"{early}: {moment} differs by more than 5 minutes from the node's time, {now:%Y%m%dT%H%M%SZ}",
        )
    if not moment.startswith(day):
        raise aws_error("InvalidSignatureException", "the dates in Credential and X-Amz-Date differ")


def _canonical_values(headers: Headers) -> dict[str, str]:
    """Return each header's canonical value for signing, by name."""
    by_name: dict[str, list[str]] = {}
    for name, value in headers:
        text = value.decode("latin-1").strip()
        by_name.setdefault(name.decode("latin-1"), []).append(_SPACES.sub(" ", text) if "  " in text else text)
    return {name: ",".join(texts) for name, texts in by_name.items()}
