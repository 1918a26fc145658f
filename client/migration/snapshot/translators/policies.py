"""Imports ACL policies, including `default`, and password policies."""

from collections.abc import Iterator

from holdfast.client.migration.snapshot.errors import DECODING_ERRORS, Unsupported
from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.layout import is_openbao
from holdfast.client.migration.snapshot.scope import Scope, Step

_BUILT_IN = ("response-wrapping", "control-group")
_BLOCKED = "so its tokens are denied every request until you rewrite it as an ACL policy"


def translate(scope: Scope) -> Iterator[Step]:
    """Yield a step for each policy. The cluster turns the rules that it cannot enforce into deny rules."""
    records = scope.records
    if any(records.names("sys/policy-egp/")):
        raise Unsupported("Holdfast cannot enforce Sentinel endpoint policies: replace them with ACL policies in Vault")
    if not scope.namespace.path and is_openbao(records):
        scope.note("Vault mode", "strict_rules", "the source is OpenBao, so lists keep its rules")
    records.ignore(*(f"sys/policy/{name}" for name in _BUILT_IN))
    for name in records.names("sys/policy/"):
        if name not in _BUILT_IN:
            yield _translate_acl(scope, name)
    for name in records.names("sys/policy-rgp/"):
        records.read(f"sys/policy-rgp/{name}")
        scope.withhold("policy", name, f"it is a Sentinel policy, {_BLOCKED}")
        yield _block(scope, name)
    for name in records.names("sys/password_policy/"):
        with scope.translating("password policy", name):
            data = scope.fields(f"sys/password_policy/{name}", "sys/policies/password/*").finish()
            yield scope.step("password policy", name, f"sys/policies/password/{name}", data, concurrent=True)


def _translate_acl(scope: Scope, name: str) -> Step:
    try:
        fields = Fields(scope.records.json(f"sys/policy/{name}")).copy(policy="Raw")
        fields.copy_if_set(allow_slashes_in_identity_templates="AllowSlashesInIdentityTemplates")
        # OpenBao's fields. A policy that expires must not outlive its expiration here, so that field is not ignored.
        data = fields.ignore("Version", "Templated", "Type", "DataVersion", "CASRequired", "Modified").finish()
    except Unsupported as error:
        scope.withhold("policy", name, f"{error}, {_BLOCKED}")
    except DECODING_ERRORS:
        scope.withhold("policy", name, f"its record cannot be read, {_BLOCKED}")
    else:
        options = {"concurrent": True, "restriction": True, "fallback": [_block(scope, name)]}
        return scope.step("policy", name, "sys/import/policy", {**data, "name": name}, **options)
    return _block(scope, name)


def _block(scope: Scope, name: str) -> Step:
    return scope.step("policy", name, "sys/import/policy", {"name": name, "block": True}, required=True, counted=False)
