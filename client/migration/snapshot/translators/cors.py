"""Imports the CORS configuration."""

from __future__ import annotations

from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step

_KIND = "CORS configuration"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the step that enables CORS, if the source has enabled it."""
    with scope.translating(_KIND, ""):
        fields = Fields(scope.records.optional_json("sys/config/cors") or {})
        if fields.take("enabled"):
            data = fields.copy("allowed_origins", "allowed_headers").finish()
            yield scope.step(_KIND, "", "sys/config/cors", data)
