"""What is stored of a certificate that the mount keeps. Pure.

managed/<name>           the certificate with its versions (`Managed`)
managed-keys/<id>/<n>    the private key of a version; of a pending one under 0
managed-due/<hour>/<n>   there when <n> is to be renewed, or purged, in that hour, counted from 1970
managed-issuers/<name>   an issuer by the name that policies have (`NamedIssuer`)
managed-contacts         who cares for them (`Contacts`)
"""

from __future__ import annotations

import calendar
from datetime import datetime, timedelta

import msgspec

from holdfast.engines.pki.records import Record

SELF, UNKNOWN = "self", "unknown"
"""Issuers that are none of the mount's: the certificate's own key, and somebody else who is sent a request."""

PEM, PKCS12 = "application/x-pem-file", "application/x-pkcs12"

IN_PROGRESS, COMPLETED, CANCELLED = "inProgress", "completed", "cancelled"

RENEWED_AT_PERCENT = 80
AGAIN = timedelta(hours=1)
"""How long after a renewal that failed it is tried again."""


class Policy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How versions are made.

    issuer: SELF, UNKNOWN, or a name: of `managed-issuers`, else of a role.
    subject: RFC 4514.
    hsm: whether the key is made in the hardware security module.
    content_type: how the certificate is read with its key.
    months: how long a version is valid.
    renewed_days_before, renewed_at_percent: when the next one is made; 0 for not so, both 0 for never.
    """

    issuer: str = SELF
    subject: str = ""
    alt_names: tuple[str, ...] = ()
    ip_sans: tuple[str, ...] = ()
    uri_sans: tuple[str, ...] = ()
    other_sans: tuple[str, ...] = ()
    key_type: str = "rsa"
    key_bits: int = 0
    reuse_key: bool = False
    exportable: bool = True
    hsm: bool = False
    content_type: str = PKCS12
    months: int = 12
    key_usage: tuple[str, ...] = ()
    purposes: tuple[str, ...] = ()
    renewed_days_before: int = 0
    renewed_at_percent: int = 0


class Version(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """certificate, chain: DER; the chain is without the certificate itself. begins, ends: the certificate's.
    exportable: False for a key that was to stay here once, whatever the policy says since. hsm: what names its key in
    the hardware security module; b"" where that is stored."""

    created: datetime
    certificate: bytes
    begins: datetime
    ends: datetime
    chain: tuple[bytes, ...] = ()
    enabled: bool = True
    exportable: bool = True
    hsm: bytes = b""
    updated: datetime | None = None
    tags: dict[str, str] = {}


class Pending(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What was asked for last. request: DER of a signing request. hsm: of its key, as a version's."""

    status: str
    request: bytes
    issuer: str
    tags: dict[str, str] = {}
    enabled: bool = True
    exportable: bool = True
    hsm: bytes = b""


class Managed(Record, frozen=True, kw_only=True, omit_defaults=True):
    """id: names the records of its keys. longest_s: what the mount allowed when its policy was written. failed: why the
    latest renewal was none, and again_at when it is tried again. protected: deleted under purge protection.

    role: the role that the policy's author was authorized for; no other role signs. Empty if no role signs, and in
    records written by 0.2.0, which ignores and drops this field (see `certifying.by_role`)."""

    id: str
    policy: Policy
    role: str = ""
    latest: int = 0
    versions: dict[int, Version] = {}  # noqa: RUF012  (msgspec copies it)
    pending: Pending | None = None
    longest_s: int = 0
    failed: str = ""
    again_at: datetime | None = None
    deleted: datetime | None = None
    purged: datetime | None = None
    protected: bool = False

    def with_version(self, version: Version) -> Managed:
        """A newer version."""
        number = self.latest + 1
        return msgspec.structs.replace(
            self, latest=number, versions={**self.versions, number: version}, failed="", again_at=None
        )

    def with_policy(self, policy: Policy) -> Managed:
        """Another policy. Keys that were to stay here stay."""
        changed = msgspec.structs.replace(self, policy=policy, failed="", again_at=None)
        if self.policy.exportable:
            return changed
        versions = {number: msgspec.structs.replace(one, exportable=False) for number, one in self.versions.items()}
        pending = self.pending and msgspec.structs.replace(self.pending, exportable=False)
        return msgspec.structs.replace(changed, versions=versions, pending=pending)

    @property
    def due(self) -> datetime | None:
        """When it is to be renewed by itself, or purged; None for never."""
        if self.purged is not None:
            return self.purged
        current, policy = self.versions.get(self.latest), self.policy
        if current is None or policy.issuer == UNKNOWN or not current.enabled:
            return None
        if self.again_at is not None:
            return self.again_at
        if policy.renewed_days_before:
            return current.ends - timedelta(days=policy.renewed_days_before)
        if policy.renewed_at_percent:
            return current.begins + (current.ends - current.begins) * policy.renewed_at_percent / 100
        return None


class Person(msgspec.Struct, frozen=True, kw_only=True):
    """Somebody who cares for certificates."""

    email: str = ""
    name: str = ""
    phone: str = ""


class Contacts(Record, frozen=True, kw_only=True):
    """Who cares for the mount's certificates."""

    people: tuple[Person, ...] = ()


class NamedIssuer(Record, frozen=True, kw_only=True):
    """role: the mount's role that signs. provider, organization: notes of its owner's."""

    role: str
    provider: str = ""
    organization: str = ""
    enabled: bool = True
    created: datetime
    updated: datetime


def months_after(moment: datetime, months: int) -> datetime:
    """The same day, so many months later; the last of the month where that has none."""
    year, month = divmod(moment.month - 1 + months, 12)
    year, month = moment.year + year, month + 1
    return moment.replace(year=year, month=month, day=min(moment.day, calendar.monthrange(year, month)[1]))
