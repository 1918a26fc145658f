"""Mounts that rely on the node's cloud identity, or cannot check an account at a renewal."""

_AWS_ROLE = {"credential_type": "assumed_role", "role_arns": ["arn:aws:iam::123456789012:role/reader"]}
_RADIUS = {"host": "127.0.0.1", "secret": "shared"}
_IN_CLUSTER = {"kubernetes_host": "https://kubernetes.default.svc"}

OBJECTS = {
    "sys/mounts/keyless": {"type": "aws"},
    "keyless/roles/reader": _AWS_ROLE,
    "sys/mounts/keyed": {"type": "aws"},
    "keyed/config/root": {"access_key": "AKIAEXAMPLE", "secret_key": "secret"},
    "keyed/roles/reader": _AWS_ROLE,
    "sys/mounts/pod": {"type": "kubernetes"},
    "pod/config": _IN_CLUSTER,
    "sys/mounts/account": {"type": "kubernetes"},
    "account/config": {**_IN_CLUSTER, "service_account_jwt": "token"},
    "sys/auth/pod": {"type": "kubernetes"},
    "auth/pod/config": _IN_CLUSTER,
    "sys/auth/reviewer": {"type": "kubernetes"},
    "auth/reviewer/config": {**_IN_CLUSTER, "token_reviewer_jwt": "token"},
    "sys/auth/gcp": {"type": "gcp"},
    "auth/gcp/role/web": {"type": "gce", "bound_projects": ["shop"]},
    "sys/auth/unlimited": {"type": "radius"},
    "auth/unlimited/config": _RADIUS,
    "sys/auth/limited": {"type": "radius"},
    "auth/limited/config": {**_RADIUS, "token_max_ttl": "72h"},
}

AFFECTED = {
    "cloud identity": ["keyless/", "pod/", "auth/pod/", "auth/gcp/"],
    "plugins in namespaces": [],
    "overdue CRLs": [],
    "external groups": [],
    "unchecked renewals": ["auth/unlimited/config", "auth/gcp/role/web"],
    "Kubernetes renewals": ["auth/pod/", "auth/reviewer/"],
    "PKI staleness": [],
    "Azure variables": [],
}
