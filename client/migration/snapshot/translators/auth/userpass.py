"""Userpass: users with their bcrypt password hashes."""

import base64
from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import USER, translate_roles


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the users."""
    return translate_roles(scope, _user, prefix="user/", path="import/users/", kind=USER)


def _user(fields: Fields) -> None:
    fields.convert(lambda encoded: base64.b64decode(encoded).decode(), password_hash="PasswordHash")  # noqa: S106
