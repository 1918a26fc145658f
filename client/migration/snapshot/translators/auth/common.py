"""What the translators of auth methods share: token parameters, roles, and the records that all logins depend on.

A translator sends whatever restricts all logins first, such as CRLs, and whatever enables logins last. If a
prerequisite fails, the translator stops, so the method stays mounted but accepts no login.
"""

from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields, parse_time, to_seconds
from holdfast.client.migration.snapshot.scope import Scope, Step, Translator
from holdfast.client.migration.snapshot.translators import identity, lockouts
from holdfast.common.migration.version_table import LEGACY_MFA_REMOVED

METHOD, ROLE, USER, CONFIG = "auth method", "auth role", "user", "auth configuration"
"""Kinds in the report. The token translator checks whether the first three have failed."""

Convert = Callable[[Fields], Any]
"""Handles the fields of a record that are not stored as the parameters are declared."""

_TOKEN_TYPES = ("default", "service", "batch", "default-service", "default-batch")

_LEGACY_NAMES = {
    "token_policies": ("policies", "Policies"),
    "token_bound_cidrs": ("bound_cidrs", "BoundCIDRs"),
    "token_num_uses": ("num_uses",),
    "token_no_default_policy": (),
    "token_ttl": ("ttl", "TTL"),
    "token_max_ttl": ("max_ttl", "MaxTTL"),
    "token_period": ("period", "Period"),
    "token_explicit_max_ttl": ("explicit_max_ttl",),
}
"""The token parameters, each with the fields from before Vault 1.2 that apply if it is not set."""

_DEPRECATED = ("policies", "bound_cidrs", "num_uses", "ttl", "max_ttl", "period")


class _MissingPrerequisite(Exception):
    """A record that every login depends on was not imported."""


def guarded(translate: Translator) -> Translator:
    """Return a translator that withholds the whole auth method if identity, a lockout or a prerequisite has failed."""

    def translate_guarded(scope: Scope) -> Iterator[Step]:
        try:
            if identity.is_incomplete(scope):
                raise _MissingPrerequisite("the identity store")
            if lockouts.is_incomplete(scope):
                raise _MissingPrerequisite("the list of locked users")
            _check_legacy_mfa(scope)
            yield from translate(scope)
        except _MissingPrerequisite as missing:
            scope.records.claim_all()
            scope.withhold(METHOD, "", f"logins and tokens are withheld, because {missing} was not fully imported")

    return translate_guarded


def _check_legacy_mfa(scope: Scope) -> None:
    scope.records.ignore("duo/", "mfa_config")
    if "mfa_config" in scope.records and scope.report.version.predates(LEGACY_MFA_REMOVED):
        with prerequisite(scope, CONFIG, "mfa_config"):
            if scope.records.json("mfa_config")["type"] == "duo":
                raise Unsupported("its logins require Duo, which Holdfast does not support")


@contextmanager
def prerequisite(scope: Scope, kind: str, name: str) -> Iterator[None]:
    """Translate an object, and withhold the auth method if that fails. Steps in the block must not be concurrent."""
    with scope.translating(kind, name, restriction=True):
        yield
    if scope.has_failed(kind, name):
        raise _MissingPrerequisite(f"the {kind} at {name}")


def require_batches(scope: Scope, kind: str, path: str, field: str, items: Iterable[tuple[str, Any]]) -> Iterator[Step]:
    """Yield batches of items, and withhold the auth method if one of the items is rejected."""
    for step in scope.batches(kind, path, field, items, concurrent=False, restriction=True):
        yield step
        if any(scope.report.has_failed(kind, name) for name in step.names):
            raise _MissingPrerequisite(f"the list at {path.removeprefix('import/')}")


def translate_config(
    scope: Scope, convert: Convert = lambda _: None, record: str = "config", *, path: str = ""
) -> Iterator[Step]:
    """Yield the step for a configuration record, if it exists. path: the API path, if it is not the record's name."""
    if record in scope.records:
        with prerequisite(scope, CONFIG, record):
            fields = scope.fields(record, path or record)
            convert(fields)
            yield scope.step(CONFIG, record, path or record, fields.finish(), restriction=True)


def translate_roles(
    scope: Scope, convert: Convert = lambda _: None, *, prefix: str = "role/", path: str = "role/", kind: str = ROLE
) -> Iterator[Step]:
    """Yield a step for each role or user under `prefix`."""
    for name in scope.records.names(prefix):
        with scope.translating(kind, name, restriction=True):
            fields = copy_token_parameters(scope.fields(prefix + name, f"{path}*"), _DEPRECATED)
            convert(fields)
            if name != name.lower():
                scope.note(kind, name, "skipped, because Vault looks names up in lower case and never finds it")
                continue
            yield scope.step(kind, name, path + name, fields.finish(), restriction=True, concurrent=True)


def copy_token_parameters(fields: Fields, deprecated: Container[str] = ()) -> Fields:
    """Copy the `token_*` parameters that are set. deprecated: the older names that the API path accepts."""
    for parameter, legacy_names in _LEGACY_NAMES.items():
        values = [fields.take(name) for name in (parameter, *legacy_names)]
        if value := next(filter(None, values), None):
            fields.parameters[parameter] = to_seconds(value) if parameter.endswith(("ttl", "period")) else value
            if any(values[1:]) and legacy_names[0] in deprecated:  # a read then returns both names
                fields.parameters[legacy_names[0]] = fields.parameters[parameter]
    fields.copy_if_set("alias_metadata")
    if token_type := fields.take("token_type"):
        fields.parameters["token_type"] = _TOKEN_TYPES[token_type] if isinstance(token_type, int) else token_type
    return fields


def drop_setting(scope: Scope, name: str, reason: str) -> None:
    """Report a setting that is not imported although its object is, because losing it can only reduce access."""
    scope.leave_out("auth setting", name, reason)


def unix_time(text: str | None) -> int | None:
    """Convert a stored time to whole Unix seconds, or to None for Go's zero time."""
    moment = parse_time(text)
    return None if moment is None else int(moment.timestamp())
