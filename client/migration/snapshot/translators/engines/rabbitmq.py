"""Translates the RabbitMQ engine: its connection, lease configuration and roles."""

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.engines.objects import translate_config, translate_roles

_CONFIG = "rabbitmq configuration"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a RabbitMQ mount."""
    yield from translate_config(scope, _CONFIG, "config/lease", "config/lease", restriction=True)
    if scope.has_failed(_CONFIG, "config/lease"):
        scope.records.ignore("config/connection")
        scope.withhold(_CONFIG, "config/connection", "config/lease, which limits the lifetime of users, is missing")
    else:
        yield from translate_config(scope, _CONFIG, "config/connection", "config/connection", _convert_connection)
    yield from translate_roles(scope, "rabbitmq role", "role", "roles")


def _convert_connection(connection: Fields) -> dict[str, Any]:
    connection.copy("connection_uri", "username", "password", "password_policy", "username_template")
    return {**connection.finish(), "verify_connection": False}


def convert_lease(scope: Scope, secret: Mapping[str, Any]) -> dict[str, Any]:  # noqa: ARG001
    """Return the user of a lease."""
    return {"username": secret["username"]}
