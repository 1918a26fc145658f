"""Corrections of what engines remove in external systems."""

from holdfast.client.upgrade.checks import mounts
from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Dynamic secrets",
        area="credentials that are not found",
        change="A revocation fails if `deletion_ldif` misses an account that still exists, or if the credential is not"
        " found and its `aws`, `kubernetes`, `ldap` or `rabbitmq` mount now uses another server or account",
        action="Correct `deletion_ldif`. Delete such credentials yourself, and then force their revocation",
        reason="security",
        advisories=("HF-020",),
        wider_access="",
        check=mounts("ldap"),
    ),
    Correction(
        feature="Dynamic secrets",
        area="names without a random part",
        change="A `rabbitmq` mount does not overwrite a user that none of its leases in the cluster has. A `kubernetes`"
        " mount does not delete an existing role or binding of the generated name",
        action="Add a random part to `username_template`",
        reason="security",
        advisories=("HF-181",),
        wider_access="",
        check="the `username_template` of each `rabbitmq` engine",
    ),
    Correction(
        feature="Dynamic secrets",
        area="attachments of IAM users",
        change="A revoked IAM user is deleted with its console password, MFA devices and other credentials",
        action="Let the engine list and delete those, if your users get them",
        reason="security",
        advisories=("HF-165",),
        wider_access="",
        check="the IAM policy of each `aws` engine",
    ),
    Correction(
        feature="Dynamic secrets",
        area="earlier Google grants",
        change="From feature level 6, a `gcp` static account does not revoke a role that existed before it named it",
        action="Revoke such roles yourself",
        reason="safety",
        wider_access="The account keeps the roles that it had before",
        check="your scripts that delete static accounts",
    ),
)
