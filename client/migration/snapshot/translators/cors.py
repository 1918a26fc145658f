"""Imports the CORS configuration."""

from collections.abc import Iterator

from holdfast.client.migration.snapshot.scope import Scope, Step

_KIND = "CORS configuration"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the step that enables CORS, if the source has enabled it."""
    with scope.translating(_KIND, ""):
        fields = scope.fields(scope.records.optional_json("sys/config/cors") or {}, "sys/config/cors")
        if fields.take("enabled"):
            yield scope.step(_KIND, "", "sys/config/cors", fields.finish())
