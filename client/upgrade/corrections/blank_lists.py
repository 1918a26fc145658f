"""Corrections of lists that have only blank entries, and of other empty values that lifted a restriction."""

from holdfast.client.upgrade.corrections.declaration import Correction

_SET_VARIABLE = 'Set the variable. To clear a list, send `[]` or `""`'
_CLIENTS = "your clients and scripts"

CORRECTIONS = (
    Correction(
        feature="Tokens and leases",
        area="blank policies of a new token",
        change='A token or access key whose `policies` has only blank entries, as from `-policy=""`, gets only'
        " `default`, with a warning. **It used to inherit all of the caller's policies, including `root`**",
        action="Name the policies, or omit the parameter to inherit them",
        reason="security",
        advisories=("HF-182",),
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="Auth methods and MFA",
        area="blank networks",
        change='A list of networks that has only blank entries, such as `token_bound_cidrs=[""]`, is rejected. So is an'
        " empty value at AppRole's `secret-id-bound-cidrs`. **Both used to remove the restriction**",
        action=f"{_SET_VARIABLE}; at `secret-id-bound-cidrs`, send `DELETE`",
        reason="security",
        advisories=("HF-183",),
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="Auth methods and MFA",
        area="blank constraints of a login",
        change='A constraint such as `allowed_common_names` that is written as `","`, `" "` or `[null]` matches'
        " nothing, with a warning. It used to be removed. A blank entry of `bound_audiences` no longer matches a"
        " blank audience",
        action=_SET_VARIABLE,
        reason="security",
        advisories=("HF-184",),
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="Dynamic secrets",
        area="blank AWS permissions",
        change="An AWS role whose `policy_arns` or `iam_groups` has only blank entries is stored with a warning, and"
        " issues nothing. It used to issue the assumed role's full rights",
        action=_SET_VARIABLE,
        reason="security",
        advisories=("HF-185",),
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="Auth methods and MFA",
        area="blank MFA targets",
        change="A login enforcement rejects a list of targets that has only blank entries. That used to end MFA for the"
        " earlier targets",
        action=_SET_VARIABLE,
        reason="security",
        advisories=("HF-186",),
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        area="other blank lists",
        change="Where an empty list allows or inherits everything, [a list that has only blank"
        " entries](../reference/vault-api.md#empty-and-blank-lists) is rejected, as in a CA's name constraints, a"
        " token role's policies and `pgp_keys`. In an SSH role's `allowed_critical_options`, it allows no option",
        action=_SET_VARIABLE,
        reason="security",
        advisories=("HF-187",),
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="Policies, identities and quotas",
        area="empty strict_rules",
        change='`strict_rules=""` in `sys/config/vault-mode` changes nothing. It used to turn the stricter rules off',
        action="Send `false` to turn them off",
        reason="safety",
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="KV secrets",
        area="null check-and-set",
        change='In Vault mode, `"options": {"cas": null}` is 0, so it cannot overwrite a secret. It used to skip'
        " the check",
        action="Send the current version, or omit `cas`",
        reason="safety",
        wider_access="",
        check=_CLIENTS,
    ),
    Correction(
        feature="PKI and SSH",
        area="empty safety buffers",
        change="`tidy` and `config/auto-tidy` reject an empty safety buffer. It used to be 0, which removes a"
        " certificate as soon as it expires",
        action="Send a duration, or omit the parameter. Read `config/auto-tidy`, and replace a 0 that you did not mean",
        reason="safety",
        wider_access="",
        check=_CLIENTS,
    ),
)
