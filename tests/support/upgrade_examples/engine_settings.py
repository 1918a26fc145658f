"""Examples of engine settings that cannot take effect."""

DEVICE = {"mfa_serial_number": "arn:aws:iam::123456789012:mfa/ada"}
REDIS = {"plugin_name": "redis-database-plugin", "host": "127.0.0.1", "port": 1}
TEMPLATE = {"ocsp_servers": "{{cluster_path}}/ocsp"}

OBJECTS = {
    "sys/mounts/aws": {"type": "aws"},
    "aws/roles/user": {"credential_type": "iam_user", "policy_arns": "arn:aws:iam::aws:policy/A"} | DEVICE,
    "aws/roles/session": {"credential_type": "session_token"} | DEVICE,
    "sys/mounts/caches": {"type": "database"},
    "caches/config/redis": REDIS | {"username": "admin", "password": "secret", "verify_connection": False},
    "caches/roles/unlimited": {"db_name": "redis"},
    "caches/roles/limited": {"db_name": "redis", "creation_statements": '["~shop:*", "+@read"]'},
    "sys/mounts/literal": {"type": "pki"},
    "literal/config/urls": TEMPLATE,
    "literal/roles/usage": {"key_usage": "DigitalSignatur"},
    "literal/roles/purpose": {"ext_key_usage": "ClientAuht", "server_flag": False, "client_flag": False},
    "literal/roles/server": {"key_usage": "DigitalSignatur,KeyAgreement", "ext_key_usage": "ClientAuht"},
    "sys/mounts/expanded": {"type": "pki"},
    "expanded/config/urls": TEMPLATE | {"enable_templating": True},
}
AFFECTED = {
    "PKI roles without a usage": ["literal/roles/purpose: ext_key_usage", "literal/roles/usage: key_usage"],
    "AWS MFA": ["aws/roles/user"],
    "Redis roles without rules": ["caches/roles/unlimited"],
    "PKI URL templates": ["literal/config/urls: enable_templating is false"],
}
