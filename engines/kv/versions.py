"""The metadata of one version of a secret: timestamps, id and attributes. No I/O."""

import hashlib
import re
import uuid
from datetime import datetime

import msgspec

_HEX_ID = re.compile("[0-9a-f]{32}")

SUFFIX_CHARS = 6
_LETTERS = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"


class Attributes(msgspec.Struct, frozen=True, omit_defaults=True):
    """The optional attributes of a version.

    not_before, expires: informational, not enforced.
    updated: when the attributes last changed.
    tags: the version's own tags, or None if it shares the secret's tags.
    """

    disabled: bool = False
    not_before: datetime | None = None
    expires: datetime | None = None
    content_type: str = ""
    updated: datetime | None = None
    tags: dict[str, str] | None = None

    def __repr__(self) -> str:
        return "<Attributes>"


class Version(msgspec.Struct, frozen=True, array_like=True):
    """A version's metadata. Times are in UTC.

    deletion: when the version was or will be deleted, or None.
    name: the id chosen by the writer, or "" for a derived id (`id_of`).
    form: how the data is stored, a `Form` value.
    key: the transit key ("<mount>/<name>") that additionally encrypts the data, or "".
    """

    created: datetime
    deletion: datetime | None = None
    destroyed: bool = False
    name: str = ""
    form: str = ""
    attributes: Attributes = Attributes()
    key: str = ""

    def __repr__(self) -> str:
        return "<Version>"

    def readable(self, now: datetime) -> bool:
        """Return whether the data can be read at `now`."""
        return not self.destroyed and not self.deleted(now)

    def deleted(self, now: datetime) -> bool:
        """Return whether the deletion time has passed."""
        return self.deletion is not None and self.deletion <= now


def id_of(secret_id: str, number: int, version: Version) -> str:
    """Return a version's id: the one chosen by the writer, or a UUID derived from the secret's id and the number."""
    return version.name or str(uuid.UUID(f"{secret_id[:24]:0>24}{number:08x}"))


def hex_id_of(version_id: str) -> str:
    """Convert a version id to 32 hexadecimal digits, for protocols that require this form."""
    plain = version_id.replace("-", "").lower()
    return plain if _HEX_ID.fullmatch(plain) else hashlib.sha256(version_id.encode()).hexdigest()[:32]


def with_unversioned_suffix(secret_id: str) -> str:
    """Return a similar id whose ARN suffix is that of an unversioned secret, which has no id."""
    number = int(secret_id[:16], 16)
    return f"{number - number % len(_LETTERS) ** SUFFIX_CHARS:016x}{secret_id[16:]}"


def arn_suffix(secret_id: str) -> str:
    """Return the six-character suffix of a secret's ARN."""
    number, letters = int(secret_id[:16] or "0", 16), ""
    for _ in range(SUFFIX_CHARS):
        number, letter = divmod(number, len(_LETTERS))
        letters += _LETTERS[letter]
    return letters
