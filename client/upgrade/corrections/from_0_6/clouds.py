"""Corrections of cloud engines, cloud logins and seal providers."""

from holdfast.client.upgrade.checks import mounts
from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Dynamic secrets",
        area="queued cloud deletions",
        change="Disabling an `aws`, `azure` or `gcp` mount, or deleting its namespace, first deletes the accounts,"
        " bindings and replaced keys that it has queued for deletion. Those that remain continue afterwards, or"
        " fail the request below feature level 6. Deleting"
        " a `gcp` static account waits up to five seconds for the deletion of its key",
        action="Repeat a request that fails. If the cloud account is gone, disable the mount with"
        " `abandon_deletions=true`",
        reason="security",
        advisories=("HF-007",),
        wider_access="",
        check="your scripts that disable mounts",
    ),
    Correction(
        feature="Auth methods and MFA",
        area="deleted Google identities",
        change="`gcp` logins and renewals look up the instance or service account, and logins fail while that API is"
        " unreachable. A mount without the credentials or the permission skips the lookup until it has succeeded once"
        " in that project. A stopped or suspended instance is rejected",
        action="Grant `compute.instances.get` and `iam.serviceAccounts.get` in every project whose identities log in,"
        " and let the nodes reach both APIs",
        reason="security",
        advisories=("HF-008",),
        wider_access="",
        check=mounts("auth/gcp"),
    ),
    Correction(
        area="TLS server names",
        change="The TLS server name for Cloud KMS and for joining a cluster has no port",
        action="Remove the port from a firewall rule that matches the name",
        reason="safety",
        wider_access="",
        check="your firewalls",
    ),
)
