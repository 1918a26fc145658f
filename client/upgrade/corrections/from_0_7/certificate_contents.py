"""Corrections of the usages, URLs and subjects of certificates."""

from holdfast.client.upgrade.access_checks import in_vault_mode
from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.corrections.declaration import Correction
from holdfast.client.upgrade.survey import Survey
from holdfast.common.extended_key_usages import is_restricted_only_in_holdfast


def find_unrestricted_roles(survey: Survey) -> Findings:
    """Find the roles whose certificates had no extended key usage, because all their names were ignored."""
    for mount in survey.mounts("pki"):
        yield from (
            path for path, role in survey.objects(f"{mount.path}roles/") if is_restricted_only_in_holdfast(role)
        )


def find_roles_with_user_ids(survey: Survey) -> Findings:
    """Find the roles that allow a user ID."""
    for mount in survey.mounts("pki"):
        yield from (path for path, role in survey.objects(f"{mount.path}roles/") if role.get("allowed_user_ids"))


CORRECTIONS = (
    Correction(
        feature="PKI and SSH",
        area="certificates without an extended key usage",
        change="In Vault mode, a name such as `client_auth` in `ext_key_usage` applies if the certificate would"
        " otherwise have no extended key usage, also in `sign-verbatim`. **Such certificates were valid for every"
        " purpose.** Any other ignored name causes a warning",
        action="Replace and revoke those certificates. If they need another usage, add it, and write all names like"
        " `ClientAuth`",
        reason="security",
        advisories=("HF-047",),
        wider_access="A verifier that requires the named usage, as for OCSP or code signing, accepts the certificate",
        check=in_vault_mode(find_unrestricted_roles),
    ),
    Correction(
        feature="PKI and SSH",
        area="URL templates before templating",
        change="`config/urls` accepts a template while `enable_templating` is false, with a warning",
        action="Enable templating before you issue certificates",
        reason="safety",
        wider_access="A certificate that is issued in between has unusable URLs, so clients may miss its revocation",
        check="your clients and scripts",
    ),
    Correction(
        feature="PKI and SSH",
        area="user IDs in CSRs",
        change="Unless the request has `user_ids`, `sign/ROLE` certifies the `UID` attributes of the CSR that"
        " `allowed_user_ids` allows. It omits the others with a warning. It used to omit all",
        action="If a service compares the whole subject, update it, or remove `UID` from the CSR",
        reason="Vault",
        wider_access="A caller gets a user ID that the role allows, even if a policy denies the parameter `user_ids`",
        check=find_roles_with_user_ids,
    ),
)
