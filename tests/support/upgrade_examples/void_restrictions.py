"""Examples of restrictions that restrict nothing."""

OFFICE = {"cidrs": "10.0.0.0/8"}


def role_with(field: str) -> dict[str, str]:
    rules = f"rules: [{{apiGroups: [''], resources: [secrets], verbs: [get], {field}: [db]}}]"
    return {"allowed_kubernetes_namespaces": "shop", "generated_role_rules": rules}


OBJECTS = {
    "sys/network-rules/rule/plus": OFFICE | {"path": "secret/+/prod"},
    "sys/network-rules/rule/glob": OFFICE | {"path": "secret/shop/*"},
    "sys/mounts/cluster": {"type": "kubernetes"},
    "cluster/roles/misspelled": role_with("resourceName"),
    "cluster/roles/lowercase": role_with("resourcenames"),
    "auth/token/roles/json": {"disallowed_policies": '["admin","ops"]'},
    "auth/token/roles/plain": {"disallowed_policies": "admin,ops"},
    "identity/group/name/contractors": {"policies": "[no-prod]"},
}
AFFECTED = {
    "restrictions without effect": [
        "sys/network-rules/rule/plus: its path is 'secret/+/prod'",
        "cluster/roles/misspelled: Kubernetes ignores resourceName",
        "auth/token/roles/json: disallowed_policies has brackets",
        "identity/group/name/contractors: policies has brackets",
    ],
}
