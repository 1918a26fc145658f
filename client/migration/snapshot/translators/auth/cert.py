"""TLS certificates: CRLs, of which Vault stores only the serial numbers, the configuration and the roles."""

from __future__ import annotations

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
    yield from translate_config(scope, _config)
    yield from translate_roles(scope, _role, prefix="cert/", path="certs/")


def _config(fields: Fields) -> None:
    fields.copy("disable_binding", "enable_identity_alias_metadata")
    fields.copy("ocsp_cache_size", "role_cache_size", "enable_metadata_on_failures")


def _role(fields: Fields) -> None:
    fields.copy_if_written(
        certificate="Certificate",
        display_name="DisplayName",
        allowed_names="AllowedNames",
        allowed_common_names="AllowedCommonNames",
        allowed_dns_sans="AllowedDNSSANs",
        allowed_email_sans="AllowedEmailSANs",
        allowed_uri_sans="AllowedURISANs",
        allowed_organizational_units="AllowedOrganizationalUnits",
        allowed_organizations="AllowedOrganizations",
        required_extensions="RequiredExtensions",
        allowed_metadata_extensions="AllowedMetadataExtensions",
        ocsp_enabled="OcspEnabled",
        ocsp_ca_certificates="OcspCaCertificates",
        ocsp_servers_override="OcspServersOverride",
        ocsp_fail_open="OcspFailOpen",
        ocsp_query_all_servers="OcspQueryAllServers",
    )
    fields.seconds(ocsp_this_update_max_age="OcspThisUpdateMaxAge").copy(ocsp_max_retries="OcspMaxRetries").ignore(
        "Name"
    )
