"""Corrections of values that a request implies or omits, and of optional requests that fail."""

import re

from holdfast.client.upgrade.checks import Findings
from holdfast.client.upgrade.corrections.declaration import Correction, Difference
from holdfast.client.upgrade.survey import Survey

_CONSTRAINTS = re.compile(r"(allowed|denied)_parameters")
_SIGNING_PATH = re.compile(r'sign[/*-]|[*+]"')


def find_policies_that_constrain_signing(survey: Survey) -> Findings:
    """Find the policies that have parameter constraints and a rule that may match a path that signs a CSR."""
    if not any(survey.mounts("pki")):
        return
    for namespace in survey.namespaces():
        for path, data in survey.objects(f"{namespace}sys/policies/acl/"):
            text = data.get("policy") or ""
            if _CONSTRAINTS.search(text) and _SIGNING_PATH.search(text):
                yield path


CORRECTIONS = (
    Correction(
        feature="PKI and SSH",
        area="policies and the values in a CSR",
        change="A rule that names a parameter such as `common_name` or `alt_names` also restricts the value that a CSR"
        " supplies in its place. A `UID` that the caller may not send as `user_ids` is omitted with a warning. **A CSR"
        " used to bypass these constraints**",
        action="Allow the values that your CSRs have, and review the certificates that were signed",
        reason="security",
        advisories=("HF-194",),
        wider_access="",
        check=find_policies_that_constrain_signing,
    ),
    Correction(
        area="null in a patch",
        change="`custom_metadata: null` clears the metadata of a namespace or a KV secret. It used to be ignored",
        action="Omit the parameters that a patch should keep",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        area="paths below a mount",
        change="In Vault mode, reading or tuning a path below a mount applies to that mount. It used to fail",
        action="To test whether a mount exists, list `sys/mounts`",
        reason="Vault",
        wider_access="A caller who may read or tune a mount can also do so at the paths below it that a policy grants",
        check="your clients and scripts",
    ),
    Correction(
        area="tuning and `force_no_cache`",
        change="In Vault mode, tuning a mount ignores `force_no_cache=false` beside another change, as Vault's"
        " clients send it with every change. It used to reset the setting, which has no effect, so Terraform's next"
        " plan had a change",
        action="",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
        differences=(Difference(request=".*sys/.*", field=r".*\.force_no_cache", vault_mode=True),),
    ),
    Correction(
        feature="Auth methods and MFA",
        area="GCP endpoints without a scheme",
        change="`custom_endpoint` accepts `HOST` and `HOST:PORT`, also in an import from Vault, and uses HTTPS",
        action="",
        reason="Vault",
        wider_access="A writer of the configuration can name the same servers in another form",
        check="your clients and scripts",
    ),
    Correction(
        feature="KV secrets",
        area="repeating a KV secret's key",
        change="Setting the same transit key again warns only if a labelled version has another key or an earlier key"
        " version. It used to warn every caller who may not use the key",
        action="",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Agent, command and clients",
        area="failed refreshes of static roles",
        change="Until a static role's scheduled rotation, a failed refresh keeps its password and uses up no retry,"
        " unless it is denied. With `exit_on_retry_failure`, an outage used to end the agent and its program",
        action="",
        reason="safety",
        wider_access="While a static role cannot be read, a program keeps its password until the scheduled rotation",
        check="your agents",
    ),
)
