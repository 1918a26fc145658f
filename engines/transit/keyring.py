"""The stored records of a key and their state transitions. No I/O.

`Key` contains no secrets, so it can be cached. The secrets are in one `Material` record per version.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

import msgspec

from holdfast.core.plugin.helpers.crypto.key_attributes import Attributes
from holdfast.core.plugin.helpers.rotation_periods import BEFORE_EXPIRY, days_of
from holdfast.engines.transit.key_types import TYPES, KeyType
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

AUTO_ROTATE_S_MIN = 3600
"""The minimum automatic rotation period."""

CONVERGENT = 3
"""The convergent nonce scheme of new versions (see ciphers.py)."""


class Version(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The non-secret metadata of a key version.

    public: the public key (see key_types); b"" for a symmetric key.
    convergent: the convergent nonce scheme; 0 for none.
    has_private: False if only a public key was imported.
    chain: the certificate chain in DER, leaf first.
    attributes: usage restrictions; None if there are none.
    hsm: the HSM object id (`hsm.py`); b"" if the material is in storage.
    separate_cbc: whether AES-CBC uses a key derived from the material (`ciphers.cbc_key`).
    """

    created: datetime
    public: bytes = b""
    convergent: int = 0
    has_private: bool = True
    chain: tuple[bytes, ...] = ()
    attributes: Attributes | None = None
    hsm: bytes = b""
    separate_cbc: bool = False


class Material(msgspec.Struct, frozen=True, kw_only=True):
    """The secrets of a version: the key (see key_types) and a separate HMAC key, used unless the type is hmac."""

    format: int = 1
    key: bytes
    hmac_key: bytes

    def __repr__(self) -> str:
        return "<Material>"


class BackupEvent(msgspec.Struct, frozen=True):
    """The time of a backup or restore, and the key's latest version at that time."""

    time: datetime
    version: int


class Key(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A key's configuration and version metadata.

    id: identifies the key's material records.
    type: the type of the latest version; older versions of an RSA key may have other sizes.
    min_encryption: the oldest version that a request may select for encryption; 0 for no minimum.
    key_size: the size in bytes, for type hmac.
    counter_kdf: whether a derived key uses Vault's counter mode instead of HKDF.
    auto_rotate_s: the automatic rotation period; 0 disables automatic rotation.
    version_ttl_s: the TTL of new versions; 0 if they do not expire.
    rotation_policy: how an Azure client expressed those two, and when it wants a notice (`rotation_periods`).
    from_vault_api: marks a key from Vault's API, so that `obeys_deletion_allowed` stays true even after all its
        versions have been given attributes.
    duplicates_dismissed_through: the newest version that `duplicates.py` does not report.
    """

    format: int = 1
    id: str
    type: str
    latest: int
    versions: dict[int, Version]
    key_size: int = 0
    derived: bool = False
    convergent: bool = False
    exportable: bool = False
    allow_plaintext_backup: bool = False
    deletion_allowed: bool = False
    min_decryption: int = 1
    min_encryption: int = 0
    min_available: int = 0
    auto_rotate_s: int = 0
    version_ttl_s: int = 0
    rotation_policy: dict[str, str] = {}
    imported: bool = False
    allow_rotation: bool = False
    backed_up: BackupEvent | None = None
    restored: BackupEvent | None = None
    from_vault_api: bool = False
    duplicates_dismissed_through: int = 0
    counter_kdf: bool = False

    @property
    def kind(self) -> KeyType:
        """The key type of the latest version."""
        return TYPES[self.type]

    @property
    def in_hsm(self) -> bool:
        """Whether the key's versions are stored in an HSM."""
        return bool(self.versions[self.latest].hsm)

    @property
    def obeys_deletion_allowed(self) -> bool:
        """Whether purging this soft-deleted key before its recovery window ends requires `deletion_allowed`.

        Keys that were created through the `versions/` path are exempt, because Azure's clients use that path and cannot
        set `deletion_allowed`. Such a key is recognized by having attributes on every version and no `from_vault_api`.
        """
        return self.from_vault_api or any(version.attributes is None for version in self.versions.values())

    @property
    def rotates_at(self) -> datetime | None:
        """The time of the next automatic rotation, or None."""
        if not self.auto_rotate_s or (self.imported and not self.allow_rotation):
            return None
        latest = self.versions[self.latest]
        expires = None if latest.attributes is None else latest.attributes.expires
        lead = self.lead_time(BEFORE_EXPIRY)
        # With any other lead time, the next version could be due as soon as it is created.
        if expires is not None and lead and lead.total_seconds() == self.version_ttl_s - self.auto_rotate_s:
            return latest.created + max(expires - latest.created - lead, timedelta())
        return latest.created + timedelta(seconds=self.auto_rotate_s)

    def lead_time(self, name: str) -> timedelta:
        """Return a period of `rotation_policy`, or zero if it is absent or malformed."""
        try:
            return timedelta(days=days_of(self.rotation_policy.get(name, ""), name))
        except InvalidArgument:
            return timedelta()

    def with_version(self, version: Version, *, imported: bool = False) -> Key:
        """Return a copy with a generated or imported version added as the latest."""
        if not imported and self.imported and not self.allow_rotation:
            raise FailedPrecondition(
                "this key was imported without allow_rotation: import its next version at import_version"
            )
        latest, before = self.latest + 1, self.versions[self.latest].attributes
        if version.attributes is None and (before or self.version_ttl_s):
            followed = (before or Attributes()).followed(version.created, self.version_ttl_s)
            version = msgspec.structs.replace(version, attributes=followed)
        return msgspec.structs.replace(
            self, latest=latest, versions={**self.versions, latest: version}, imported=imported
        )

    def with_config(self, changes: Mapping[str, Any]) -> Key:
        """Return a copy with the configuration parameters in `changes` applied. None leaves a setting unchanged."""
        for name in ("min_decryption_version", "min_encryption_version", "duplicates_dismissed_through"):
            if (changes.get(name) or 0) > self.latest:
                raise InvalidArgument(f"{name} is greater than the latest version, {self.latest}", field=name)
        decryption, encryption = changes["min_decryption_version"], changes["min_encryption_version"]
        period_s, ttl_s = changes["auto_rotate_period"], changes["version_ttl"]
        dismissed = changes.get("duplicates_dismissed_through")
        changed = msgspec.structs.replace(
            self,
            duplicates_dismissed_through=self.duplicates_dismissed_through if dismissed is None else dismissed,
            min_decryption=self.min_decryption if decryption is None else max(decryption, 1),
            min_encryption=self.min_encryption if encryption is None else encryption,
            deletion_allowed=_value_or(changes["deletion_allowed"], self.deletion_allowed),
            exportable=self.exportable or bool(changes["exportable"]),
            allow_plaintext_backup=self.allow_plaintext_backup or bool(changes["allow_plaintext_backup"]),
            auto_rotate_s=self.auto_rotate_s if period_s is None else check_period(period_s),
            version_ttl_s=self.version_ttl_s if ttl_s is None else ttl_s,
            rotation_policy=self.rotation_policy
            if period_s is None and ttl_s is None
            else changes.get("rotation_policy") or {},
        )
        if 0 < changed.min_encryption < changed.min_decryption:
            raise InvalidArgument(
                "min_encryption_version must not be less than min_decryption_version: new ciphertexts could"
                " not be decrypted",
                field="min_encryption_version",
            )
        if changed != self and self.min_available > min(changed.min_decryption, changed.min_encryption):
            raise InvalidArgument(
                f"versions before {self.min_available} were trimmed: the minimum versions cannot be lower than that",
                field="min_decryption_version",
            )
        return changed

    def trimmed(self, oldest: int) -> Key:
        """Return a copy without the versions before `oldest`."""
        if not self.min_encryption:
            raise InvalidArgument(
                "set min_encryption_version first: only versions before it can be trimmed", field=_OLDEST
            )
        if not max(self.min_available, 1) <= oldest <= min(self.min_encryption, self.min_decryption):
            raise InvalidArgument(
                f"min_available_version must be {max(self.min_available, 1)} to"
                f" {min(self.min_encryption, self.min_decryption)}: only versions that are disabled for both"
                " encryption and decryption can be trimmed, and trimming is permanent",
                field=_OLDEST,
            )
        remaining = {number: version for number, version in self.versions.items() if number >= oldest}
        return msgspec.structs.replace(self, min_available=oldest, versions=remaining)

    def version_to_use(self, wanted: int) -> int:
        """Return the version to encrypt or sign with. `wanted` is the requested version, or 0 for the latest."""
        if not 0 <= wanted <= self.latest:
            raise InvalidArgument(f"key_version is greater than the latest version, {self.latest}", field="key_version")
        version = wanted or self.latest
        oldest = max(self.min_encryption, self.min_decryption)
        if version < oldest or version not in self.versions:
            raise InvalidArgument(
                f"key_version is less than the minimum allowed version, {oldest}", field="key_version"
            )
        return version

    def check_readable(self, version: int, field: str) -> None:
        """Raise InvalidArgument unless the version may be used to decrypt or verify.

        field: the parameter whose prefix names the version, such as ciphertext, for the error message.
        """
        if version > self.latest:
            raise InvalidArgument(
                f"invalid {field}: version is too new: it may belong to another key",
                field=field,
            )
        if version < self.min_decryption or version not in self.versions:
            raise InvalidArgument(
                f"{field} version is disallowed by policy (too old): min_decryption_version is {self.min_decryption}",
                field=field,
            )

    def check_use(self, version: int, operation: str, now: datetime) -> None:
        """Raise FailedPrecondition unless the version's attributes allow the operation (`attributes.OPERATIONS`)."""
        if (attributes := self.versions[version].attributes) is not None:
            attributes.check(operation, now)


_OLDEST = "min_available_version"


def check_period(seconds: int) -> int:
    """Validate and return an automatic rotation period. Raises InvalidArgument."""
    if 0 < seconds < AUTO_ROTATE_S_MIN:
        raise InvalidArgument(
            "auto_rotate_period must be at least an hour, or 0 to disable automatic rotation",
            field="auto_rotate_period",
        )
    return seconds


def _value_or(value: bool | None, otherwise: bool) -> bool:  # noqa: FBT001  (a choice between two booleans)
    return otherwise if value is None else value
