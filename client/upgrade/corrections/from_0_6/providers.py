"""Corrections of what cloud logins and engines take from their providers."""

from holdfast.client.upgrade.checks import Findings, roles
from holdfast.client.upgrade.corrections.declaration import Correction
from holdfast.client.upgrade.survey import Survey


def find_project_roles(survey: Survey) -> Findings:
    """Find the iam roles that compared an instance's project in place of its account's."""
    for path, role in roles(survey, "auth/gcp"):
        if role.get("type") == "iam" and role.get("bound_projects") and role.get("allow_gce_inference"):
            yield path


CORRECTIONS = (
    Correction(
        feature="Auth methods and MFA",
        area="projects of Google accounts",
        change="A `gcp` role of the type `iam` rejects a service account from outside `bound_projects`, even if its"
        " instance runs in one of them",
        action="Add the account's project to `bound_projects`, or use a `gce` role",
        reason="security",
        advisories=("HF-019",),
        wider_access="",
        check=find_project_roles,
    ),
    Correction(
        feature="Dynamic secrets",
        area="expiry at providers",
        change="If Kubernetes, AWS STS or Google shortens a credential's lifetime, its lease and its reported TTL end"
        " with it",
        action="Use the TTL in the response, not the requested one",
        reason="safety",
        wider_access="",
        check="the limits of your providers",
    ),
    Correction(
        feature="Dynamic secrets",
        area="bindings on disk snapshots",
        change="Writing a `gcp` binding on `//compute.googleapis.com/projects/P/snapshots/S` needs feature level 6, and"
        " grants the role in Compute Engine. It used to grant it on the Pub/Sub snapshot with that name",
        action="Write such bindings again",
        reason="security",
        advisories=("HF-148",),
        wider_access="The account gets the role on the disk snapshot that the binding names",
        check="the bindings of your rolesets and static accounts",
    ),
    Correction(
        feature="Migration from Vault",
        area="imported cloud roles",
        change="At feature level 6, a snapshot import sets `vault_matching` on `azure` and `gcp` login roles, and"
        " `vault_session_names` on `aws` roles. Existing roles do not change",
        action="",
        reason="Vault",
        wider_access="An imported role admits the identities that Vault's matching admits",
        check="your next import",
    ),
)
