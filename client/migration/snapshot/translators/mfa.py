"""Login MFA: methods, enforcements, and the TOTP secrets of entities. The scope is the identity mount."""

from collections.abc import Iterable, Iterator
from typing import Any

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.scope import Scope, Step

_KIND = "MFA configuration"
_ALGORITHMS = ("SHA1", "SHA256", "SHA512")


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the methods and enforcements of a namespace. Raises Unsupported if they cannot be imported."""
    methods = [_method(scope, message) for message in _own_records(scope, "sys/login-mfa/method/", 10)]
    enforcements = list(map(_enforcement, _own_records(scope, "sys/login-mfa/enforcement/", 2)))
    scope.namespace.records.ignore("sys/mfa/totpkeys/")  # unless they are read: Vault keeps those of deleted entities
    if methods or enforcements:
        data = {"methods": methods, "enforcements": enforcements}
        yield scope.step(_KIND, "mfa", "import/mfa", data, restriction=True)
        if scope.has_failed(_KIND, "mfa"):
            raise Unsupported("the cluster rejected the MFA configuration, so logins and their tokens are withheld")


def totp_secrets(scope: Scope, entity_id: str, entries: Iterable[Message]) -> Iterator[dict[str, Any]]:
    """Yield an entity's TOTP secrets. entries: its map from method ID to the settings at the time of enrollment."""
    for entry in entries:
        method_id, secret = entry.string(1), entry.message(2).message(2)
        name = f"sys/mfa/totpkeys/{method_id}/{entity_id}"
        keys = [records.json(name)["key"] for records in _trees(scope) if name in records]
        if key := next(iter(keys), secret.string(9)):
            yield {"method_id": method_id, "key": key, "account_name": secret.string(8), **_totp_settings(secret)}


def _trees(scope: Scope) -> list[Records]:
    """Return the records of the namespace and of its parents, any of which may have the namespace's MFA data."""
    return [other.records for other in scope.namespaces if scope.namespace.path.startswith(other.path)]


def _own_records(scope: Scope, prefix: str, namespace_field: int) -> Iterator[Message]:
    for records in _trees(scope):
        for name in records.names(prefix):
            if (records.peek.message(prefix + name).string(namespace_field) or "root") == scope.namespace.id:
                yield records.message(prefix + name)


def _totp_settings(message: Message) -> dict[str, Any]:
    """Return the fields that a method and a secret have in common."""
    numbers = {"period": message.integer(2), "digits": message.integer(4), "skew": message.integer(5)}
    return {"issuer": message.string(1).replace(":", " "), "algorithm": _ALGORITHMS[message.integer(3)], **numbers}


def _method(scope: Scope, message: Message) -> dict[str, Any]:
    """Return a TOTP method. Any other method becomes a TOTP method without enrolled users, which nobody can pass."""
    method_id, totp = message.string(3), message.message(6)
    if message.string(1) != "totp":
        reason = (
            f"Holdfast has no {message.string(1)} MFA, so this is now a TOTP method. Logins that require it fail"
            " until their users are enrolled (identity/mfa/method/totp/admin-generate)"
        )
        scope.withhold("MFA method", f"mfa/method/{method_id}", reason)
        return {"id": method_id, **rules.totp_method(message.string(2), {"issuer": "Holdfast"})}
    sizes = {"key_size": totp.integer(6), "qr_size": totp.integer(7), "max_validation_attempts": totp.integer(8)}
    return {"id": method_id, **rules.totp_method(message.string(2), _totp_settings(totp) | sizes)}


def _enforcement(message: Message) -> dict[str, Any]:
    message.reject_unknown(*range(1, 9))
    lists = {"methods": 3, "accessors": 4, "types": 5, "groups": 6, "entities": 7}
    return {
        "id": message.string(8),
        "name": message.string(1),
        **{name: message.strings(number) for name, number in lists.items()},
    }
