"""The stored records of managed certificates. No I/O.

managed/<name>             a certificate and its versions (`ManagedCertificate`)
managed-keys/<id>/<n>      the private key of version n; 0 is the pending version
managed-due/<hour>/<name>  marks a certificate for renewal or purging in that hour since the Unix epoch
managed-issuers/<name>     an issuer name that policies can use (`NamedIssuer`)
managed-contacts           the contacts (`Contacts`)
"""

from __future__ import annotations

import calendar
from datetime import datetime, timedelta

import msgspec

from holdfast.engines.pki.records import Record

SELF, UNKNOWN = "self", "unknown"
"""Special issuer names: SELF for a self-signed certificate, and UNKNOWN for an external CA that receives a CSR."""

PEM, PKCS12 = "application/x-pem-file", "application/x-pkcs12"

IN_PROGRESS, COMPLETED, CANCELLED = "inProgress", "completed", "cancelled"

RENEWED_AT_PERCENT = 80
RETRY_DELAY = timedelta(hours=1)
"""The delay before a failed renewal is retried."""


class Policy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The policy by which new versions of a certificate are created.

    issuer: SELF, UNKNOWN, an issuer name in `managed-issuers`, or else the name of a role.
    subject: a distinguished name (RFC 4514).
    hsm: whether the key is generated in the HSM.
    content_type: the format in which the certificate is returned with its key.
    months: the validity period of a version.
    renewed_days_before, renewed_at_percent: renewal triggers. 0 disables a trigger; if both are 0, there is no
        automatic renewal.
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
    """A version of a managed certificate.

    certificate, chain: DER. The chain excludes the certificate itself.
    not_before, not_after: the certificate's notBefore and notAfter.
    exportable: False if the key was ever non-exportable, regardless of the current policy.
    hsm: the id of the key in the HSM, or b"" if the key is in storage.
    """

    created: datetime
    certificate: bytes
    not_before: datetime = msgspec.field(name="begins")
    not_after: datetime = msgspec.field(name="ends")
    chain: tuple[bytes, ...] = ()
    enabled: bool = True
    exportable: bool = True
    hsm: bytes = b""
    updated: datetime | None = None
    tags: dict[str, str] = {}


class Pending(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The latest request to create a version. `request` is the CSR in DER, and `hsm` is as in `Version`."""

    status: str
    request: bytes
    issuer: str
    tags: dict[str, str] = {}
    enabled: bool = True
    exportable: bool = True
    hsm: bytes = b""


class ManagedCertificate(Record, frozen=True, kw_only=True, omit_defaults=True):
    """A managed certificate with its policy and versions.

    id: identifies the certificate in the storage paths of its keys.
    role: the role that the policy's author was authorized for; no other role signs. Empty if no role signs, and in
        records written by 0.2.0, which ignores and drops this field (see `policy_issuance.sign_with_role`).
    longest_s: the mount's maximum TTL when the policy was written.
    failed, again_at: the error of the last failed renewal, and the time of the retry.
    protected: whether the certificate was deleted under purge protection.
    """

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

    def with_version(self, version: Version) -> ManagedCertificate:
        """Return a copy with `version` added as the latest version."""
        number = self.latest + 1
        return msgspec.structs.replace(
            self, latest=number, versions={**self.versions, number: version}, failed="", again_at=None
        )

    def with_policy(self, policy: Policy) -> ManagedCertificate:
        """Return a copy with a new policy. Non-exportable keys remain non-exportable."""
        changed = msgspec.structs.replace(self, policy=policy, failed="", again_at=None)
        if self.policy.exportable:
            return changed
        versions = {
            number: msgspec.structs.replace(version, exportable=False) for number, version in self.versions.items()
        }
        pending = self.pending and msgspec.structs.replace(self.pending, exportable=False)
        return msgspec.structs.replace(changed, versions=versions, pending=pending)

    @property
    def due(self) -> datetime | None:
        """The time of the next automatic renewal or of the purge, or None if neither is scheduled."""
        if self.purged is not None:
            return self.purged
        current, policy = self.versions.get(self.latest), self.policy
        if current is None or policy.issuer == UNKNOWN or not current.enabled:
            return None
        if self.again_at is not None:
            return self.again_at
        if policy.renewed_days_before:
            return current.not_after - timedelta(days=policy.renewed_days_before)
        if policy.renewed_at_percent:
            return current.not_before + (current.not_after - current.not_before) * policy.renewed_at_percent / 100
        return None


class Person(msgspec.Struct, frozen=True, kw_only=True):
    """A contact for managed certificates."""

    email: str = ""
    name: str = ""
    phone: str = ""


class Contacts(Record, frozen=True, kw_only=True):
    """The contacts for the mount's managed certificates."""

    people: tuple[Person, ...] = ()


class NamedIssuer(Record, frozen=True, kw_only=True):
    """Maps an issuer name in certificate policies to the PKI `role` that signs.

    `provider` and `organization` are informational.
    """

    role: str
    provider: str = ""
    organization: str = ""
    enabled: bool = True
    created: datetime
    updated: datetime


def months_after(moment: datetime, months: int) -> datetime:
    """Add calendar months to a time, clamping the day to the end of the month."""
    year, month = divmod(moment.month - 1 + months, 12)
    year, month = moment.year + year, month + 1
    return moment.replace(year=year, month=month, day=min(moment.day, calendar.monthrange(year, month)[1]))
