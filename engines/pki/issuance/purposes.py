"""Selects the extended key usages of a role's certificates, and checks that its usages restrict them. Pure.

A certificate without the extension is valid for every purpose (RFC 5280, 4.2.1.12). The names that Vault ignores are
therefore ignored only if another usage remains.
"""

from typing import NamedTuple

import msgspec

from holdfast.common import extended_key_usages as usages
from holdfast.core.plugin.diagnostics import Finding
from holdfast.engines.pki.role import Role
from holdfast.engines.pki.x509_builder import usages as key_usages
from holdfast.proto.errors import InvalidArgument

_REMEDY = "write each name without a prefix or underscores, such as ClientAuth, or remove it"
_HONORED = (
    "ext_key_usage has only names that Vault ignores. They apply here, because the certificate would otherwise be valid"
    " for every purpose"
)
_NAMED_MAX = 5


class Purposes(NamedTuple):
    """The extended key usages of a certificate."""

    oids: tuple[str, ...]
    ignored: tuple[str, ...]
    """The names in `ext_key_usage` whose usage it lacks."""

    @property
    def warnings(self) -> tuple[str, ...]:
        """The warning about the ignored names, if there are any."""
        return (f"{_describe_ignored(self.ignored)}: {_REMEDY}",) if self.ignored else ()


def select_purposes(role: Role) -> Purposes:
    """Return the usages that a role's flags, names and OIDs give."""
    by_flag = [name for flag, name in usages.FLAGS.items() if getattr(role, flag)]
    names = role.ext_key_usage
    if names and not _is_restricted_only_in_holdfast(role):
        names = tuple(filter(usages.is_known_to_vault, names))
    oids = tuple(dict.fromkeys((*usages.to_oids((*by_flag, *names)), *filter(None, role.ext_key_usage_oids))))
    ignored = (name for name in role.ext_key_usage if name and set(usages.to_oids([name])).isdisjoint(oids))
    return Purposes(oids, tuple(ignored))


def check_key_usage(role: Role) -> None:
    """Raise InvalidArgument if a role lists key usages, but its certificates would have none, and so allow all."""
    if role.key_usage and not key_usages(role.key_usage):
        raise InvalidArgument(
            "key_usage has no known usage, so certificates would be valid for every usage: use names such as"
            " DigitalSignature and KeyEncipherment, or [] for no restriction",
            field="key_usage",
        )


def check_purposes(role: Role) -> None:
    """Raise InvalidArgument if a role lists extended key usages, but its certificates would have none."""
    if (role.ext_key_usage or role.ext_key_usage_oids) and not select_purposes(role).oids:
        name = "ext_key_usage" if role.ext_key_usage else "ext_key_usage_oids"
        raise InvalidArgument(
            f"{name} has only blank or unknown entries, so certificates would be valid for every purpose: put a name"
            " such as ClientAuth in ext_key_usage, or send [] for no restriction",
            field=name,
        )


def without_blank_purposes(role: Role) -> Role:
    """Return a role that has passed `check_purposes` without the blank lists that only that check needs."""
    return msgspec.structs.replace(
        role,
        ext_key_usage=tuple(filter(None, role.ext_key_usage)),
        ext_key_usage_oids=tuple(filter(None, role.ext_key_usage_oids)),
    )


def warn_of_purposes(role: Role) -> tuple[str, ...]:
    """Return the warnings for the write of a role. A migration from Vault lists them in its report."""
    honored = (f"{_HONORED}: {_REMEDY}",) if _is_restricted_only_in_holdfast(role) else ()
    return *honored, *select_purposes(role).warnings


def diagnose_purposes(path: str, role: Role) -> list[Finding]:
    """Report a role whose certificates differ from Vault's, or lack a usage that it names."""
    if _is_restricted_only_in_holdfast(role):
        return [Finding(path, _HONORED, _REMEDY)]
    ignored = tuple(name for name in select_purposes(role).ignored if usages.to_oids([name]))
    return [Finding(path, _describe_ignored(ignored), _REMEDY)] if ignored else []


def _is_restricted_only_in_holdfast(role: Role) -> bool:
    return usages.is_restricted_only_in_holdfast(msgspec.structs.asdict(role))


def _describe_ignored(names: tuple[str, ...]) -> str:
    listed = ", ".join(f"{name:.64}" for name in names[:_NAMED_MAX])
    return f"ext_key_usage has names that are not recognized, and so add no usage ({listed})"
