"""Finds the differences between the runs of a sequence, and accepts additions and declared corrections."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cryptography.x509 import ExtensionOID
from support.release_comparison.fields import HAS_PRIVATE_KEY, Fields

from holdfast.client.upgrade.corrections.declaration import Correction, Difference

ABSENT = "<absent>"

_CODES = ("status", "exit_code")
_SECRET = re.compile(
    r"(.*_)?(password|passphrase|bindpass|credentials|secret|secret_id|(?<!public_)key|seed|plaintext|token|jwt)"
    r"|Secret(String|Binary)"
)
_RESTRICTION = re.compile(
    r".*(policies|cidrs|cidr_list|principals|critical_options|extensions)|(bound|allowed|disallowed)_.*"
)
"""Any change may widen access, since even a policy can deny."""
_RESTRICTING_EXTENSIONS = {
    oid.dotted_string
    for oid in (
        ExtensionOID.BASIC_CONSTRAINTS,
        ExtensionOID.KEY_USAGE,
        ExtensionOID.EXTENDED_KEY_USAGE,
        ExtensionOID.NAME_CONSTRAINTS,
        ExtensionOID.POLICY_CONSTRAINTS,
        ExtensionOID.INHIBIT_ANY_POLICY,
        ExtensionOID.CRL_DISTRIBUTION_POINTS,
        ExtensionOID.AUTHORITY_INFORMATION_ACCESS,
    )
}
"""Without one, a certificate is valid for more, or its revocation goes unnoticed. Any change may have that effect."""
_LIMIT = re.compile(r".*(ttl|num_uses|period|lease_duration)")
"""0 means no limit."""
_EXPIRY = re.compile(r"exp|not_after|expiration|(expire|expiration)_time")
_PERMISSION = re.compile(r"allow(ed|_.*)|.*exportable|renewable|orphan|valid|active|" + HAS_PRIVATE_KEY)
_FORMAT = re.compile(r"-----BEGIN [A-Z0-9 ]+-----|^(?:[a-z]{3,}[.:/]|v\d+:)+")
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """The result of one request in one run."""

    request: str
    """What a declaration's pattern must match."""
    fields: Fields
    details: str = ""
    """The parameters and the caller, for the report."""
    is_write: bool = False
    is_unknown_route: bool = False
    is_root: bool = True
    """Whether the root token sent it."""

    @property
    def code_field(self) -> str:
        return next(name for name in _CODES if name in self.fields)

    @property
    def code(self) -> int:
        return self.fields[self.code_field][0]

    @property
    def is_success(self) -> bool:
        return 200 <= self.code < 400 if self.code_field == "status" else self.code == 0


Run = Mapping[str, Outcome]
"""The outcomes of a sequence in their order, by the label of each step."""


@dataclass(frozen=True, kw_only=True)
class Finding:
    label: str
    request: str
    field: str
    before: str
    after: str
    widens_access: bool

    def __str__(self) -> str:
        suffix = " (WIDER ACCESS)" if self.widens_access else ""
        return f"step {self.label}: {self.request}: {self.field} was {self.before:.300}, is {self.after:.300}{suffix}"


def find_undeclared(
    older: Sequence[Run], newer: Sequence[Run], declared: Sequence[Correction], *, vault_mode: bool
) -> list[Finding]:
    """Return what distinguishes every run of the newer release from every run of the older, and is not accepted."""
    findings = []
    for label, before, after in _pair_outcomes(older, newer):
        findings += _compare(label, before, after)
        if _is_diverging_write(before, after):
            break  # the stored data differs from here on
    return [finding for finding in findings if not any(_accepts(one, finding, vault_mode) for one in declared)]


def find_diverging_writes(older: Sequence[Run], newer: Sequence[Run]) -> set[str]:
    """Return the labels of the write at which `find_undeclared` stops, if any, and of its repetitions."""
    writes = [
        (label, (before[-1].request, before[-1].code, after[-1].code))
        for label, before, after in _pair_outcomes(older, newer)
        if _is_diverging_write(before, after)
    ]
    return {label for label, change in writes if change == writes[0][1]}


def _pair_outcomes(older: Sequence[Run], newer: Sequence[Run]) -> Iterator[tuple[str, list[Outcome], list[Outcome]]]:
    for label in older[0]:
        if all(label in run for run in (*older, *newer)):  # otherwise it depends on a step that differs
            yield label, [run[label] for run in older], [run[label] for run in newer]


def _is_diverging_write(before: Sequence[Outcome], after: Sequence[Outcome]) -> bool:
    return before[-1].is_write and {one.is_success for one in before}.isdisjoint(one.is_success for one in after)


def _accepts(correction: Correction, finding: Finding, vault_mode: bool) -> bool:
    if finding.widens_access and not correction.wider_access:
        return False
    return any(one.vault_mode in (None, vault_mode) and _describes(one, finding) for one in correction.differences)


def _describes(difference: Difference, finding: Finding) -> bool:
    names = ("request", "field", "before", "after")
    return all(re.fullmatch(getattr(difference, name), getattr(finding, name), re.DOTALL) for name in names)


def _compare(label: str, older: Sequence[Outcome], newer: Sequence[Outcome]) -> Iterator[Finding]:
    """Describe the latest runs, so that another run replaces one that had a timeout."""
    old = older[-1]
    new = newer[-1]
    if {one.is_success for one in older}.isdisjoint(one.is_success for one in newer):
        names = [old.code_field, HAS_PRIVATE_KEY] if new.is_success else [old.code_field]
    else:
        names = sorted({*old.fields, *new.fields})
    for name in names:
        before = [one.fields.get(name, ()) for one in older]
        after = [one.fields.get(name, ()) for one in newer]
        if not _differs(name, before, after):
            continue
        is_wider = _admits_more(old, new) if name in _CODES else _grants_more(old.request, name, before[-1], after[-1])
        if is_wider or (before[-1] and not old.is_unknown_route):
            yield Finding(
                label=label,
                request=old.request,
                field=name,
                before=_show(before[-1]),
                after=_show(after[-1]),
                widens_access=is_wider,
            )


def _differs(name: str, before: Sequence[tuple[Any, ...]], after: Sequence[tuple[Any, ...]]) -> bool:
    is_random = name not in _CODES and len(set(map(repr, before))) > 1
    if is_random and _is_much_shorter(before, after):
        return True
    describe = _shape if is_random else repr
    return set(map(describe, before)).isdisjoint(map(describe, after))


def _is_much_shorter(before: Sequence[tuple[Any, ...]], after: Sequence[tuple[Any, ...]]) -> bool:
    """The lengths of signatures and counters vary a little, so they need not be equal."""
    shortest = min(_text_length(values) for values in before)
    return shortest >= 8 and all(_text_length(values) <= 0.8 * shortest for values in after)


def _text_length(values: tuple[Any, ...]) -> int:
    return sum(len(value) for value in values if isinstance(value, str))


def _shape(value: Any) -> str:
    """Return what is not random in a random value."""
    if isinstance(value, list | tuple):
        return repr(sorted(map(_shape, value)))
    if value and isinstance(value, str):
        return "UUID" if _UUID.fullmatch(value) else f"text {_FORMAT.findall(value)}"
    return repr(value) if isinstance(value, bool | str) else type(value).__name__


def _admits_more(old: Outcome, new: Outcome) -> bool:
    if old.is_unknown_route:
        return new.is_success and not new.is_root
    if old.code in (401, 403):
        return new.code not in (401, 403)
    return new.is_success and not old.is_success


def _grants_more(request: str, path: str, before: tuple[Any, ...], after: tuple[Any, ...]) -> bool:
    _, is_x509, part = path.rpartition(".x509.")
    if is_x509 and part in _RESTRICTING_EXTENSIONS:
        return bool(before)
    if is_x509 and part == "extensions" and before:
        return bool(_items(before) - _items(after) or _items(after) - _items(before) - _RESTRICTING_EXTENSIONS)
    name = path.rpartition(".")[2]
    if _PERMISSION.fullmatch(name):
        return bool(before) and after.count(True) > before.count(True)
    if _SECRET.fullmatch(name):
        return any(value and isinstance(value, str) for value in after) and not any(before)
    if "capabilities" in request or name == "capabilities":
        return bool(_items(after) - _items(before) - {"deny"})
    if not before:
        return name.endswith("policies") and any(after)
    if _RESTRICTION.fullmatch(name):
        return True
    if _EXPIRY.fullmatch(name):
        is_comparable = len({type(value) for value in (*before, *after)}) == 1
        return all(before) and not (after and all(after) and is_comparable and max(after) <= max(before))
    if _LIMIT.fullmatch(name) and all(isinstance(value, int) for value in (*before, *after)):
        return all(before) and (not after or not all(after) or max(after) > max(before))
    return False


def _items(values: tuple[Any, ...]) -> set[str]:
    return {str(item) for value in values if isinstance(value, list) for item in value}


def _show(values: tuple[Any, ...]) -> str:
    texts = [value if isinstance(value, str) else json.dumps(value) for value in values]
    return ", ".join(texts) if texts else ABSENT
