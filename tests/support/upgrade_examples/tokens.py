"""Examples of token roles and templates through which a caller could choose more access."""

CLAIM = "{{identity.entity.aliases.auth_jwt_0123abcd.metadata.team}}"
OPERATORS = "{{identity.entity.metadata.team}}"
SSH_ROLE = {"key_type": "ca", "allow_user_certificates": True, "allowed_users_template": True}

OBJECTS = {
    "auth/token/roles/any": {"token_explicit_max_ttl": "10m"},
    "auth/token/roles/service": {"token_explicit_max_ttl": "10m", "token_type": "service"},
    "sys/policies/acl/claim": {"policy": f'path "kv/{CLAIM}/*" {{ capabilities = ["read"] }}'},
    "sys/policies/acl/entity": {"policy": f'path "kv/{OPERATORS}/*" {{ capabilities = ["read"] }}'},
    "sys/policies/acl/creator": {"policy": 'path "auth/token/create" { capabilities = ["update"] }'},
    "sys/policies/acl/broker": {"policy": 'path "auth/token/create" { capabilities = ["update", "sudo"] }'},
    "sys/policies/acl/denial": {"policy": 'path "other/prod" { capabilities = ["deny"] }'},
    "sys/mounts/ssh": {"type": "ssh"},
    "ssh/roles/claim": SSH_ROLE | {"allowed_users": f"deploy,{CLAIM}"},
    "ssh/roles/entity": SSH_ROLE | {"allowed_users": OPERATORS},
}
AFFECTED = {
    "token creation": ["sys/policies/acl/creator"],
    "batch token limits": ["auth/token/roles/any: token_explicit_max_ttl"],
    "login metadata": ["sys/policies/acl/claim"],
    "SSH principals": ["ssh/roles/claim: allowed_users"],
}
