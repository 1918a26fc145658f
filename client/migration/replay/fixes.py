"""The fix for each cause of a finding."""

from holdfast.client.migration.replay.dry_run import Decision
from holdfast.client.migration.replay.report import ALLOWED, DENIED, UNKNOWN, UNSUPPORTED

_TRY = "Send the request to the imported cluster with the application's token."
_SEE_IMPORT = "If the import's report names it, correct it in Vault and import a new snapshot."

_FIXES = {
    (DENIED, "no_rule"): f'Grant "{{operation}}" on the path in one of the policies {{policies}}, or restore a policy'
    f" that is missing. {_SEE_IMPORT}",
    (DENIED, "deny"): "Rewrite {rule}. It covers more than in Vault, or the import put it in place of"
    f" a rule that Holdfast cannot enforce. {_SEE_IMPORT}",
    (DENIED, "missing_capability"): 'Add the capability "{operation}" to {rule}.',
    (DENIED, "missing_sudo"): 'Add the capability "sudo" to {rule}.',
    (DENIED, "parameter"): "Change the parameter constraints of {rule}, or the parameters that the application sends.",
    (DENIED, "wrapping_ttl"): "Change the wrapping TTL limits of {rule}, or the TTL that the application requests.",
    (DENIED, "template"): "Give the entity a value without wildcards for {rule}, or add a rule without a template."
    ' If the value must contain "/", write the policy with allow_slashes_in_identity_templates=true.',
    (DENIED, "token"): "Give the application a token for this path.",
    (DENIED, "entity"): f"Enable the entity. The import disables an entity that it cannot represent. {_SEE_IMPORT}",
    (DENIED, "address"): "Issue a token whose bound CIDRs include the application's address.",
    (DENIED, "mfa"): "Remove the MFA or approval requirement from the rule, or have the application meet it.",
    (DENIED, "renewal"): "Have the application log in again before its token expires, or restore the role's settings.",
    (UNSUPPORTED, "mount"): f"Enable a mount at this path, or move the application to another one. {_SEE_IMPORT}",
    (UNSUPPORTED, "path"): "Change the application to use a path that Holdfast serves: see 'Differences from Vault'.",
    (UNSUPPORTED, "operation"): "Change the request to one that Holdfast serves: see 'Differences from Vault'.",
    (UNSUPPORTED, "invalid_parameter"): "Remove or correct the parameter in the application's request.",
    (UNSUPPORTED, "size"): "Have the application send smaller requests: see 'Request limits'.",
    (UNSUPPORTED, "role"): f"Create it in the cluster. {_SEE_IMPORT}",
    (ALLOWED, "policy"): 'Remove the capability from {rule}, or add a rule with "deny" for the path.',
    (ALLOWED, "policy_in_use"): "Keep {rule}: the log shows requests that depend on it. If this request must stay"
    " denied, block it at the load balancer.",
    (ALLOWED, "create"): 'Vault needs "create" here, and Holdfast accepts "update". Limit {rule} to existing objects.',
    (ALLOWED, "no_policy"): "No policy applies to this path. Block it at the load balancer if it must stay closed.",
    (ALLOWED, "renewal"): "Revoke the token if it must not be renewed.",
    (UNKNOWN, "changed"): "Replay a log that begins after the change, against a snapshot from the end of that log.",
    (UNKNOWN, "effect"): "If {rule} matches the object of these requests, grant their own path in a separate rule. If"
    " that is not enough, exempt that object alone. See 'Other routes to the same object' in 'Policies'.",
    (UNKNOWN, "identity"): "Run `holdfast migrate verify`, which compares entities and groups.",
    (UNKNOWN, "hashed_value"): "Add the parameter to the mount's audit_non_hmac_request_keys in Vault, and replay a"
    " newer log.",
    (UNKNOWN, "size"): "Run `vault write sys/config/auditing/request-headers/content-length hmac=false`, and rehearse"
    " with a newer log.",
    (UNKNOWN, "raw"): "Nothing, if `holdfast migrate rollback` sent them. Any other tool must use the ordinary API.",
    (UNKNOWN, "external"): "Renew one of these tokens on an imported cluster that can reach that server.",
    (UNKNOWN, "certificate"): "Renew one of these tokens on the imported cluster, with its client certificate.",
}


def suggest_fix(kind: str, cause: str, decision: Decision) -> str:
    """Return what the operator can do about a finding."""
    rule = "the deciding rule"
    if decision.rule:
        rule = f'the rule "{decision.rule}" in the policy {" and ".join(decision.rule_policies)}'
    fix = _FIXES.get((kind, cause), _TRY)
    return fix.format(operation=decision.operation, rule=rule, policies=", ".join(decision.policies))
