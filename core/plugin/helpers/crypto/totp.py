"""A key and its codes (RFC 6238), and its URL as authenticator apps read it:
https://github.com/google/google-authenticator/wiki/Key-Uri-Format. Pure."""

from __future__ import annotations

import base64
import binascii
import hmac
import io
from datetime import datetime
from typing import Any
from urllib.parse import parse_qs, quote, unquote, urlencode, urlsplit

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.twofactor.hotp import HOTP

from holdfast.proto.errors import InvalidArgument
from holdfast.storage.redacted import Redacted

ALGORITHMS: dict[str, type[hashes.SHA1 | hashes.SHA256 | hashes.SHA512]] = {
    "SHA1": hashes.SHA1,
    "SHA256": hashes.SHA256,
    "SHA512": hashes.SHA512,
}


class Key(Redacted, frozen=True, kw_only=True):
    """What is stored of a key. skew: how many periods before and after the present one are taken."""

    format: int = 1
    secret: bytes
    issuer: str
    account_name: str
    algorithm: str
    digits: int
    period_s: int
    skew: int

    def period_at(self, now: datetime) -> int:
        """The number of the period that a moment is in, counted from 1970."""
        return int(now.timestamp()) // self.period_s

    def code(self, period: int) -> str:
        """The code of a period."""
        algorithm = ALGORITHMS[self.algorithm]()
        return HOTP(self.secret, self.digits, algorithm, enforce_key_length=False).generate(period).decode()

    def period_of(self, code: str, now: datetime) -> int | None:
        """The period that a code is of, if it is one that is taken now."""
        present = self.period_at(now)
        found = None
        for period in range(present - self.skew, present + self.skew + 1):
            if hmac.compare_digest(self.code(period).encode(), code.encode(errors="replace")):
                found = period
        return found

    def url(self) -> str:
        """For an app to read."""
        label = f"{quote(self.issuer, safe='')}:{quote(self.account_name, safe='@')}"
        members = {
            "algorithm": self.algorithm,
            "digits": self.digits,
            "issuer": self.issuer,
            "period": self.period_s,
            "secret": base64.b32encode(self.secret).decode().rstrip("="),
        }
        return f"otpauth://totp/{label}?{urlencode(members, quote_via=quote)}"

    def shown(self, pixels: int) -> dict[str, str]:
        """The key for whoever is to put it into an app, as Vault shows it: its URL and, with `pixels`, its QR code."""
        url = self.url()
        return {"url": url} | ({"barcode": base64.b64encode(_qr_code(url, pixels)).decode()} if pixels else {})


def _qr_code(url: str, pixels: int) -> bytes:
    """A PNG."""
    import segno  # only who asks for one needs the library

    code, image = segno.make_qr(url, error="m"), io.BytesIO()
    modules = code.symbol_size()[0]
    code.save(image, kind="png", scale=max(pixels // modules, 1))
    return image.getvalue()


def from_url(url: str) -> dict[str, Any]:
    """The members of a request that a URL stands for. Raises InvalidArgument."""
    try:
        parts = urlsplit(url.strip())
        members = {name.lower(): values[-1] for name, values in parse_qs(parts.query).items()}
        if (parts.scheme.lower(), parts.netloc.lower()) != ("otpauth", "totp"):
            raise ValueError
        issuer, colon, account = unquote(parts.path.removeprefix("/")).rpartition(":")
        period, digits = int(members.get("period", 30)), int(members.get("digits", 6))
    except ValueError:
        # Not chained: the cause may quote the key.
        raise InvalidArgument("url must be as otpauth://totp/Issuer:account?secret=BASE32 is", field="url") from None
    return {
        "key": members.get("secret", ""),
        "issuer": members.get("issuer") or (issuer if colon else ""),
        "account_name": account.strip(),
        "algorithm": members.get("algorithm", ""),
        "period": period if 0 < period <= 86_400 else 0,
        "digits": digits,
    }


def secret_of(text: str, field: str) -> bytes:
    """A key in base32, as services show it: in groups, in any letter case, with its end filled up or not."""
    packed = "".join(text.split()).replace("-", "").rstrip("=").upper()
    try:
        secret = base64.b32decode(packed + "=" * (-len(packed) % 8))
    except (ValueError, binascii.Error):
        secret = b""
    if not secret:
        raise InvalidArgument(f"{field} holds no key in base32", field=field)
    return secret


def check_name(name: str, field: str) -> None:
    """Raise InvalidArgument for an issuer or account that no app could tell from the other."""
    if ":" in name or not name.isprintable():
        raise InvalidArgument(f"{field} must be printable, without a colon", field=field)
