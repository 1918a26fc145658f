"""Translates the JSON records that correspond to one request each, such as a configuration or a role."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from holdfast.client.migration.snapshot.errors import MalformedRecord
from holdfast.client.migration.snapshot.fields import Fields, is_set
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.common.durations import parse_seconds

Convert = Callable[[Fields], Mapping[str, Any]]
"""Returns the parameters for a stored object. Raises Unsupported."""

_ROOT_ROTATION = ("rotation_period", "rotation_schedule", "rotation_window")


def translate_config(
    scope: Scope, kind: str, record: str, path: str, convert: Convert = Fields.finish, **options: Any
) -> Iterator[Step]:
    """Yield the step that writes a record to an API path, if the record exists. The report calls it by that path.

    options: further fields of `Step`.
    """
    if record in scope.records:
        with scope.translating(kind, path, restriction=options.get("restriction", False)):
            yield scope.step(kind, path, path, convert(scope.fields(record, path)), **options)


def translate_roles(
    scope: Scope, kind: str, folder: str, path: str, convert: Convert = Fields.finish
) -> Iterator[Step]:
    """Yield a step for each record in a folder, which writes it to `<path>/<name>`. A rejected role is withheld."""
    for name in scope.records.names(f"{folder}/"):
        with scope.translating(kind, name):
            parameters = convert(scope.fields(f"{folder}/{name}", f"{path}/*"))
            yield scope.step(kind, name, f"{path}/{name}", parameters, concurrent=True, restriction=True)


def report_root_rotation(scope: Scope, name: str, config: Fields) -> None:
    """Report a schedule for rotating root credentials. The credentials themselves are imported without it."""
    config.copy_if_set("disable_automated_rotation")
    is_scheduled = [is_set(config.take(field)) for field in _ROOT_ROTATION]
    config.ignore(*_ROOT_ROTATION)
    if not config.take("disable_automated_rotation") and any(is_scheduled):
        scope.leave_out("root rotation schedule", name, "Holdfast rotates root credentials only on request")


def parse_duration(text: str) -> int:
    """Convert a duration that is stored as a string, such as "1h30m", to seconds. The empty string is 0."""
    seconds = parse_seconds(text or "0")
    if seconds is None:
        raise MalformedRecord("the record has an invalid duration")
    return int(seconds)
