"""TOTP keys and codes (RFC 6238), and the key URL format of authenticator apps:
https://github.com/google/google-authenticator/wiki/Key-Uri-Format.
"""

import base64
import binascii
import hmac
import io
from datetime import datetime
from typing import Any
from urllib.parse import parse_qs, quote, unquote, urlencode, urlsplit

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.twofactor.hotp import HOTP
from msgspec import UNSET, UnsetType

from holdfast.proto.errors import InvalidArgument
from holdfast.storage.redacted import Redacted

ALGORITHMS: dict[str, type[hashes.SHA1 | hashes.SHA256 | hashes.SHA512]] = {
    "SHA1": hashes.SHA1,
    "SHA256": hashes.SHA256,
    "SHA512": hashes.SHA512,
}


class Key(Redacted, frozen=True, kw_only=True):
    """A stored TOTP key. skew: the number of periods before and after the current one whose codes are accepted."""

    format: int = 1
    secret: bytes
    issuer: str
    account_name: str
    algorithm: str
    digits: int
    period_s: int
    skew: int
    created: datetime | UnsetType = UNSET
    """Tells keys with one name apart after a failover. Unset in data from below feature level 6."""
    enabled: bool | UnsetType = UNSET
    validate_only: bool | UnsetType = UNSET
    """Set if the repair of a restore added the key, until it is enabled."""

    def period_at(self, now: datetime) -> int:
        """Return the number of the period that contains a time, counted from 1970."""
        return int(now.timestamp()) // self.period_s

    def code(self, period: int) -> str:
        """Return the code for a period."""
        algorithm = ALGORITHMS[self.algorithm]()
        return HOTP(self.secret, self.digits, algorithm, enforce_key_length=False).generate(period).decode()

    def period_of(self, code: str, now: datetime) -> int | None:
        """Return the period of a code if it is currently acceptable, and otherwise None."""
        current = self.period_at(now)
        matched = None
        for period in range(current - self.skew, current + self.skew + 1):
            if hmac.compare_digest(self.code(period).encode(), code.encode(errors="replace")):
                matched = period
        return matched

    def url(self) -> str:
        """Return the otpauth:// URL for an authenticator app."""
        label = f"{quote(self.issuer, safe='')}:{quote(self.account_name, safe='@')}"
        parameters = {
            "algorithm": self.algorithm,
            "digits": self.digits,
            "issuer": self.issuer,
            "period": self.period_s,
            "secret": base64.b32encode(self.secret).decode().rstrip("="),
        }
        return f"otpauth://totp/{label}?{urlencode(parameters, quote_via=quote)}"

    def to_response(self, pixels: int) -> dict[str, str]:
        """Return the enrollment data in Vault's format: the URL and, if `pixels` is nonzero, a QR code."""
        url = self.url()
        return {"url": url} | ({"barcode": base64.b64encode(_qr_code(url, pixels)).decode()} if pixels else {})


def _qr_code(url: str, pixels: int) -> bytes:
    """Return a QR code as a PNG."""
    import segno  # imported only when a QR code is requested

    code, image = segno.make_qr(url, error="m"), io.BytesIO()
    modules = code.symbol_size()[0]
    code.save(image, kind="png", scale=max(pixels // modules, 1))
    return image.getvalue()


def from_url(url: str, *, issuer: str = "", algorithm: str = "", period: int = 30, digits: int = 6) -> dict[str, Any]:
    """Parse an otpauth:// URL into request parameters, with defaults for omitted ones. Raises InvalidArgument."""
    try:
        parts = urlsplit(url.strip())
        parameters = {name.lower(): values[-1] for name, values in parse_qs(parts.query).items()}
        if (parts.scheme.lower(), parts.netloc.lower()) != ("otpauth", "totp"):
            raise ValueError
        prefix, _, account = unquote(parts.path.removeprefix("/")).rpartition(":")
        period = int(parameters.get("period", period))
        digits = int(parameters.get("digits", digits))
    except ValueError:
        # Not chained: the cause may quote the key.
        raise InvalidArgument(
            "url must have the form otpauth://totp/Issuer:account?secret=BASE32", field="url"
        ) from None
    return {
        "key": parameters.get("secret", ""),
        "issuer": parameters.get("issuer") or prefix or issuer,
        "account_name": account.strip(),
        "algorithm": parameters.get("algorithm", algorithm),
        "period": period if 0 < period <= 86_400 else 0,
        "digits": digits,
    }


def secret_of(text: str, field: str) -> bytes:
    """Decode a base32 key, ignoring spaces, dashes, letter case and padding."""
    packed = "".join(text.split()).replace("-", "").rstrip("=").upper()
    try:
        secret = base64.b32decode(packed + "=" * (-len(packed) % 8))
    except ValueError, binascii.Error:
        secret = b""
    if not secret:
        raise InvalidArgument(f"{field} does not contain a valid base32 key", field=field)
    return secret


def check_name(name: str, field: str) -> None:
    """Raise InvalidArgument for an issuer or account name that an app could not display."""
    if not name.isprintable():
        raise InvalidArgument(f"{field} must be printable", field=field)
