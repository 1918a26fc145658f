"""The fields of a Kubernetes RBAC rule. The `kubernetes` secrets engine and `upgrade-check` share them."""

RULE_FIELDS = ("apiGroups", "resources", "resourceNames", "nonResourceURLs", "verbs")
"""The API server ignores any other field, and a rule without resourceNames applies to every object."""
