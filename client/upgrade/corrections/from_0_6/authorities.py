"""Corrections of the PKI engine's revocations, chains and URLs, and of the CRLs that logins fetch."""

from collections.abc import Iterator
from typing import Any

from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.corrections.declaration import Correction, Difference
from holdfast.client.upgrade.survey import Survey

_URLS = ("issuing_certificates", "crl_distribution_points", "delta_crl_distribution_points", "ocsp_servers")
_SCRIPTS = "your clients and scripts"
_CRL_DISTRIBUTION_POINTS = r'"2\.5\.29\.31"'


def find_unpublished_revocations(survey: Survey) -> Findings:
    """Find the revoked issuers that no CRL lists, and then the revoked certificates whose CA is not recorded."""
    for mount, path, issuer in _read_issuers(survey):
        if not issuer.get("revoked"):
            continue
        stored = survey.read(f"{mount}cert/{issuer['serial_number']}")
        if not (stored.get("revocation_time") and stored["certificate"] == issuer["certificate"]):
            yield f"{path}: the revoked issuer is on no CRL"
    for mount in (mount.path for mount in survey.mounts("pki")):
        if not survey.read(f"{mount}certs/revoked/"):
            continue
        for serial, summary in survey.scan(f"{mount}certs/detailed"):
            if summary["revocation_time"] and not summary["issuer_id"]:
                yield f"{mount}cert/{serial}: it was imported without its CA, {summary['issuer']}"


def find_derived_chains(survey: Survey) -> Findings:
    """Find the signing issuers whose chain omits another issuer, which may be an ancestor."""
    for mount, path, issuer in _read_issuers(survey):
        count = len(survey.read(f"{mount}issuers/")["keys"])
        if issuer["key_id"] and not issuer["manual_chain"] and len(issuer["ca_chain"]) < count:
            yield path


def find_unlinked_keys(survey: Survey) -> Findings:
    """Find the unused keys of mounts that have an issuer without one."""
    for mount in survey.mounts("pki"):
        used = {entry["key_id"] for entry in survey.read(f"{mount.path}issuers/").get("key_info", {}).values()}
        if "" in used:
            keys = survey.read(f"{mount.path}keys/").get("keys", ())
            yield from (f"{mount.path}key/{key}" for key in keys if key not in used)


def find_wrong_urls(survey: Survey) -> Findings:
    """Find the issuers with templating but no URLs, and templates without templating."""
    for _, path, issuer in _read_issuers(survey):
        urls = _join_urls(issuer)
        if (not urls) if issuer["enable_aia_url_templating"] else "{{" in urls:
            yield path
    for mount in survey.mounts("pki"):
        config = survey.read(f"{mount.path}config/urls")
        if "{{" in _join_urls(config) and not config["enable_templating"]:
            yield f"{mount.path}config/urls"


def find_prefixed_usages(survey: Survey) -> Findings:
    """Find the roles with an extended key usage that Vault does not recognize."""
    for mount in survey.mounts("pki"):
        for path, role in survey.objects(f"{mount.path}roles/"):
            if any("_" in usage or "keyusage" in usage.lower() for usage in role.get("ext_key_usage") or ()):
                yield path


def find_http_crls(survey: Survey) -> Findings:
    """Find the CRLs that the `cert` method fetches without TLS."""
    for mount in survey.mounts("auth/cert"):
        for path, crl in survey.objects(f"{mount.path}crls/"):
            if (crl.get("cdp") or {}).get("url", "").lower().startswith("http:"):
                yield path


def _read_issuers(survey: Survey) -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yield each issuer's mount, path and fields."""
    for mount in survey.mounts("pki"):
        for issuer_id, entry in survey.read(f"{mount.path}issuers/").get("key_info", {}).items():
            path = f"{mount.path}issuer/{issuer_id}"
            if issuer := survey.read(path):
                yield mount.path, path, entry | issuer


def _join_urls(settings: dict[str, Any]) -> str:
    return " ".join(url for name in _URLS for url in settings.get(name) or ())


CORRECTIONS = (
    Correction(
        feature="PKI and SSH",
        area="unpublished revocations",
        change="Revoked issuers and imported certificates that reached no CRL [are"
        " published](../secrets-engines/pki.md#revocation) if the mount has their CA. **Clients then reject them, and"
        " all certificates below such an issuer**",
        action="Replace those that are still in use. Revoke the others at their own CA, and distrust a revoked root",
        reason="security",
        advisories=("HF-016",),
        wider_access="",
        check=find_unpublished_revocations,
    ),
    Correction(
        feature="PKI and SSH",
        area="equal serial numbers",
        change="`revoke` identifies a certificate by its CA too. It revoked any stored certificate with that serial"
        " number instead. An ambiguous `serial_number` is rejected",
        action="If two CAs of a mount number their certificates sequentially, repeat their revocations at level 6",
        reason="security",
        advisories=("HF-016",),
        wider_access="",
        check="the requests in your audit log",
    ),
    Correction(
        feature="PKI and SSH",
        area="CA chains",
        change="`ca_chain` includes [every renewed and cross-signed parent](../secrets-engines/pki.md#chains). Name"
        " constraints come from a parent's root or renewed certificate, not from the one that was imported first",
        action="Set `manual_chain` for clients that need exactly one path, or to enforce the constraints of another",
        reason="Vault",
        wider_access="A CA can issue names that only its parent's first imported certificate excludes",
        check=find_derived_chains,
    ),
    Correction(
        feature="PKI and SSH",
        area="CA keys",
        change="A key that was imported after its certificate is linked to that issuer, which can then sign",
        action="Delete the key beforehand if the issuer must not sign",
        reason="Vault",
        wider_access="Callers who may use such an issuer get certificates from it",
        check=find_unlinked_keys,
    ),
    Correction(
        feature="PKI and SSH",
        area="certificate URLs",
        change="An issuer with templating but no URLs uses the mount's. A template that would not be expanded is"
        " rejected. Without templating, an issuer accepts it with a warning, as does `config/urls` from 0.8.0",
        action="Enable templating in the write that sets a template. Reissue certificates that lack valid URLs",
        reason="Vault",
        wider_access="",
        check=find_wrong_urls,
        differences=(
            Difference(
                request=r"(POST|holdfast write) pki/(.+/)?(issue|sign).*",
                field=r"data\.certificate\.x509\.extensions",
                before=f"(?!.*{_CRL_DISTRIBUTION_POINTS}).*",
                after=f".*{_CRL_DISTRIBUTION_POINTS}.*",
            ),
        ),
    ),
    Correction(
        feature="PKI and SSH",
        area="CA rotation",
        change="`root/rotate` names the issuer `next` by default. A retired issuer serves a CRL while its reissue signs"
        " them. With `default_follows_latest_issuer`, a bundle of several CAs with keys leaves the default unchanged",
        action="",
        reason="Vault",
        wider_access="",
        check=_SCRIPTS,
        differences=(Difference(request=".* pki/.*", field=".*issuer_name", after=".*next.*"),),
    ),
    Correction(
        feature="PKI and SSH",
        area="CRL dates",
        change="`crl/rotate` renews the CRLs, so it needs the primary's leader. A restore, a promotion and a new issuer"
        " renew them too. No CRL is dated ahead",
        action="",
        reason="safety",
        wider_access="",
        check=_SCRIPTS,
    ),
    Correction(
        feature="PKI and SSH",
        area="unified CRLs",
        change="Vault's `unified-crl` and `unified-ocsp` paths are aliases, and need no token. Its parameters for them"
        " in `config/crl` are ignored instead of rejected",
        action="",
        reason="Vault",
        wider_access="Anyone can read the public CRLs and OCSP responses at a second path",
        check=_SCRIPTS,
        differences=(
            Difference(
                request=r".* pki/(cert/|issuer/[^/]+/)?unified-(delta-crl|crl|ocsp).*",
                field=r"status|exit_code|Content-Type|X-Holdfast-Error\.reason",
            ),
        ),
    ),
    Correction(
        feature="PKI and SSH",
        area="tidying revoked certificates",
        change="An expired, revoked certificate is deleted by `tidy_revoked_certs`, with its CRL entry. After"
        " `tidy_cert_store` alone, OCSP reported it as good",
        action="Set both parameters",
        reason="safety",
        wider_access="",
        check=_SCRIPTS,
    ),
    Correction(
        feature="PKI and SSH",
        area="PKI URLs of secondaries",
        change="A write to `config/cluster` at a performance secondary applies only there, and a change needs feature"
        " level 6. It replaced the primary's URLs",
        action="Write the shared URLs at the primary",
        reason="Vault",
        wider_access="",
        check=_SCRIPTS,
    ),
    Correction(
        feature="PKI and SSH",
        area="extended key usages",
        change="In Vault mode, a name with a prefix or an underscore, such as `ExtKeyUsageOCSPSigning`, is ignored",
        action="If the usage is intended, write it like `OCSPSigning`",
        reason="Vault",
        wider_access="In 0.7.0 only, a certificate that is left without an extended key usage is valid for every"
        " purpose",
        check=find_prefixed_usages,
    ),
    Correction(
        feature="Auth methods and MFA",
        area="unverified CRLs",
        change="From feature level 6, a CRL that the `cert` method fetches over HTTP, and whose CA no role has, [undoes"
        " no revocation](../auth-methods/cert.md#revocation-checks) unless a login's chain verifies it",
        action="Add the CA to a role, or use an `https` URL. Then write the CRL again",
        reason="security",
        advisories=("HF-017",),
        wider_access="",
        check=find_http_crls,
    ),
)
