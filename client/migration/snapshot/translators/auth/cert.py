"""TLS certificates: CRLs, of which Vault stores only the serial numbers, the configuration and the roles."""

from collections.abc import Iterator

from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import prerequisite, translate_config, translate_roles


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the CRLs, the configuration and the roles."""
    for name in scope.records.names("crls/"):
        with prerequisite(scope, "CRL", name):
            fields = Fields(scope.records.json(f"crls/{name}")).convert(" ".join, "serials")
            fields.convert(lambda distribution_point: distribution_point["url"], url="cdp")
            yield scope.step("CRL", name, f"import/crls/{name}", fields.finish(), restriction=True)
    yield from translate_config(scope)
    yield from translate_roles(scope, lambda role: role.ignore("Name"), prefix="cert/", path="certs/")
