"""Examples of policies that restrict more than in the previous release. Each has its own mount or folder."""


def rule(pattern: str, capabilities: str, more: str = "") -> str:
    listed = ", ".join(f'"{name}"' for name in capabilities.split())
    return f'path "{pattern}" {{ capabilities = [{listed}] {more} }}\n'


POLICIES = {
    "overruling": rule("a/data/shop/*", "read") + rule("a/data/+/prod/*", "deny"),
    "exception": rule("b/*", "deny") + rule("b/data/shop/*", "read"),
    "inner": rule("c/data/*", "read") + rule("c/data/prod/*", "deny"),
    "reader": rule("d/data/*", "read"),
    "mistyped": rule("d/data/*/prod/*", "deny"),
    "short": rule("short/data/*", "read") + rule("short/prod/*", "deny"),
    "protecting": rule("kept/*", "read delete") + rule("kept/data/keep", "deny"),
    "hiding": rule("keys/*", "read") + rule("keys/data/keep", "deny"),
    "cleanup": rule("clean/metadata/*", "delete") + rule("clean/data/*", "deny"),
    "lister": rule("e/*", "list") + rule("e/hr/*", "deny"),
    "corrected": rule("h/*", "list") + rule("h/hr/*", "deny") + rule("h/hr", "deny"),
    "upper": rule("sys/policies/acl/*", "update") + rule("sys/policies/acl/Admin", "deny"),
    "upper-kv": rule("c/data/Admin", "deny"),
    "leases": rule("sys/leases/renew/db/*", "deny"),
    "empty": rule("f/db", "read", 'min_wrapping_ttl = ""'),
    "choice": rule("i/create", "update", 'required_parameters = ["Tags"] allowed_parameters = { tags = ["a"] }'),
    "any-value": rule("j/create", "update", 'required_parameters = ["tags"] allowed_parameters = { tags = [] }'),
    "by-name": rule("g/{{identity.entity.name}}/*", "read"),
    "by-id": rule("g/{{identity.entity.id}}/*", "read"),
}
OBJECTS = {
    "sys/mounts/keys": {"type": "kv", "options": {"version": "2"}},
    **{f"sys/mounts/{name}": {"type": "kv", "options": {"version": "2"}} for name in ("c", "short", "kept", "clean")},
    **{f"sys/policies/acl/{name}": {"policy": text} for name, text in POLICIES.items()},
}
AFFECTED = {
    "denials": [
        "sys/policies/acl/hiding: line 2 keeps line 1 from reading the keys of its secrets",
        "sys/policies/acl/lister: line 2 overrules line 1",
        "sys/policies/acl/mistyped: line 1 overrules line 1 of reader",
        "sys/policies/acl/overruling: line 2 overrules line 1",
        "sys/policies/acl/protecting: line 2 keeps line 1 from changing or removing its secrets",
        "sys/policies/acl/short: line 2 overrules line 1",
    ],
    "letter case in policies": ["sys/policies/acl/upper: line 2 also restricts sys/policies/acl/admin"],
    "rules on leases": ["sys/policies/acl/leases: line 1 also restricts sys/leases/renew"],
    "empty restrictions": ["sys/policies/acl/empty: line 1 has an empty min_wrapping_ttl"],
    "required lists": ["sys/policies/acl/choice: line 1 requires tags"],
    "slashes in templates": ["sys/policies/acl/by-name: line 1 uses identity.entity.name"],
    "administrators": [],
}
