"""Corrections of LDAP libraries and of generated Kubernetes roles."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        area="generated Kubernetes roles",
        change="The field names of a rule in `generated_role_rules` are case-insensitive, as in Vault. `resourcenames`"
        " was ignored, so the rule applied to every object. An unknown field causes a warning",
        action="Check the spelling of `resourceNames` in each role, and revoke the leases of those where it differs",
        reason="security",
        check="the objects that your applications use",
    ),
    Correction(
        area="LDAP libraries and static roles",
        change="A check-out skips accounts that are no longer in the directory, and a check-in works after"
        " `password_policy` is deleted. Both used to fail. Changing a static role's `dn` causes a warning",
        action="",
        reason="safety",
        check="the accounts in your directory",
    ),
)
