"""The version of a migration's source or target, and the versions that the tests cover."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

Number = tuple[int, ...]

VAULT = "Vault"
ENTERPRISE = "Vault Enterprise"
OPENBAO = "OpenBao"

TESTED_IMPORTS: Sequence[Number] = ((1, 1), (1, 19), (1, 21), (2, 0))
TESTED_ROLLBACKS: Sequence[Number] = ((1, 19), (1, 21), (2, 0))
"""Releases of Vault's community edition. A rollback writes to Vault's storage only with one of these."""

MANIFEST_KEY = "sys/source-version"
"""The entry on the first page of an import's manifest that has the source's version."""

ENTERPRISE_FOLDERS = ("index/", "index-dr/", "wal/")
"""The top-level folders of Vault Enterprise's replication. Its version history does not name the edition."""

_UNRECORDED = "before 1.9"
_OLDEST_ROLLBACK = (1, 2)
_NUMBER = re.compile(r"[0-9]{1,9}(?:\.[0-9]{1,9}){1,2}")


@dataclass(frozen=True)
class Version:
    """A release of Vault or OpenBao."""

    number: Number
    """Empty for a snapshot of Vault before 1.9, which does not store its version. It counts as the oldest release."""
    product: str = VAULT

    @classmethod
    def parse(cls, text: str) -> Version:
        """Parse a version as Vault reports it, such as "1.21.4+ent", or as `str` formats it."""
        match = None if _UNRECORDED in text else _NUMBER.search(text)
        number = tuple(map(int, match[0].split("."))) if match else ()
        if text.startswith(OPENBAO):
            return cls(number, OPENBAO)
        return cls(number, ENTERPRISE if text.startswith(ENTERPRISE) or "+" in text else VAULT)

    @classmethod
    def from_health(cls, health: Mapping[str, Any]) -> Version:
        """Return the version in a response of `sys/health`. Both products have a 2.0, but only Vault has editions."""
        version = cls.parse(str(health.get("version")))
        return cls(version.number, OPENBAO) if version.number >= (2,) and "enterprise" not in health else version

    @classmethod
    def from_storage(
        cls, history: Iterable[str], mounts: Iterable[Mapping[str, Any]], *, is_enterprise: bool
    ) -> Version:
        """Return the newest version in `core/versions/`. mounts: the entries of `core/mounts`."""
        number = max((cls.parse(name).number for name in history), default=())
        if is_enterprise:
            return cls(number, ENTERPRISE)
        is_openbao = number[:2] == (2, 0) and not any(entry["type"] == "agent_registry" for entry in mounts)
        return cls(number, OPENBAO if is_openbao else VAULT)

    def __str__(self) -> str:
        unknown = _UNRECORDED if self.product == VAULT else "of an unknown version"
        return f"{self.product} {format_number(self.number) or unknown}"

    def is_among(self, releases: Sequence[Number]) -> bool:
        """Return whether this is the community edition of one of some releases of Vault."""
        return self.product == VAULT and self.number[:2] in releases

    def predates(self, release: Number, backports: Sequence[Number] = ()) -> bool:
        """Return whether this version lacks a change of Vault. OpenBao counts as having all, which is the stricter.

        backports: the patch releases that brought the change to earlier series.
        """
        has_backport = any(patch[:2] == self.number[:2] and patch <= self.number for patch in backports)
        return self.product != OPENBAO and self.number < release and not has_backport

    @property
    def import_warning(self) -> str:
        """Names an untested source, or is empty."""
        if self.is_among(TESTED_IMPORTS):
            return ""
        tested = f"imports are tested from Vault {format_releases(TESTED_IMPORTS)}"
        return f"the source is {self}, which {'is' if self.number else 'may be'} untested: {tested}"

    @property
    def rollback_refusal(self) -> str:
        """Says why there is no rollback to this version and what to do, or is empty."""
        if self.product == OPENBAO or self.number >= _OLDEST_ROLLBACK:
            return ""
        subject = str(self) if self.number else f"Vault 1.1, and none is tested to any {self}"
        return (
            f"there is no rollback to {subject}, whose API lacks what a rollback needs. To have a way back, upgrade"
            f" Vault before the cutover, or roll back with -empty to a new Vault: {_describe_tested_rollbacks()}"
        )

    @property
    def rollback_warning(self) -> str:
        """The refusal, or names an untested target, or is empty."""
        if self.is_among(TESTED_ROLLBACKS):
            return ""
        return self.rollback_refusal or (
            f"a rollback to {self} is untested, and loses what only Vault's storage can take, such as new secret IDs"
            f" and signing keys: {_describe_tested_rollbacks()}"
        )


def format_number(number: Number) -> str:
    """Return a number such as "1.21.4"."""
    return ".".join(map(str, number))


def format_releases(releases: Sequence[Number]) -> str:
    """Return a list such as "1.19, 1.21 and 2.0"."""
    names = [format_number(release) for release in releases]
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))


def _describe_tested_rollbacks() -> str:
    return f"rollbacks are tested to Vault {format_releases(TESTED_ROLLBACKS)}"
