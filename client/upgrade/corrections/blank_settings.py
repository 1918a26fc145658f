"""Corrections of further settings that an unset variable could lift."""

from holdfast.client.upgrade.corrections.declaration import Correction

_CLIENTS = "your clients and scripts"

CORRECTIONS = (
    Correction(
        feature="Dynamic secrets",
        area="blank cloud permissions",
        change="An AWS role rejects a `policy_document` of white space, and a GCP impersonated account `token_scopes`"
        " with only blank entries. **They used to issue the assumed role's full rights, and the scope"
        " `cloud-platform`**",
        action='Set the variable. To clear the parameter, send `""`',
        reason="security",
        advisories=("HF-195",),
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="Auth methods and MFA",
        area="blank deprecated GCP bindings",
        change="A `gcp` role's deprecated binding, such as `project_id` or `bound_zone`, matches nothing if it has only"
        " blank entries and its replacement is not sent. It used to be ignored, so a new role lacked the binding",
        action="Set the variable, or omit the parameter",
        reason="security",
        advisories=("HF-196",),
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="PKI and SSH",
        area="blank PKI settings",
        change="An empty `eab_policy` cannot replace `always-required`. `cn_validations` and a CA's URLs, such as"
        " `crl_distribution_points`, are rejected if they have only blank entries."
        " They used to admit ACME accounts without a binding, allow"
        " both types of common name, and remove the URLs from certificates",
        action='Set the variable. To clear a list, send `[]` or `""`',
        reason="safety",
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="Dynamic secrets",
        area="blank LDIFs and GCP credentials",
        change="An LDAP role rejects a `creation_ldif` or `deletion_ldif` of white space, and both GCP plugins such"
        " `credentials`. They used to count as empty: the role had no LDIF, and the plugin no key of its own",
        action="Set the variable",
        reason="safety",
        wider_access="",
        check=_CLIENTS,
    ),
)
