"""Examples of engine settings that cannot take effect."""

DEVICE = {"mfa_serial_number": "arn:aws:iam::123456789012:mfa/ada"}
TEMPLATE = {"ocsp_servers": "{{cluster_path}}/ocsp"}

OBJECTS = {
    "sys/mounts/aws": {"type": "aws"},
    "aws/roles/user": {"credential_type": "iam_user", "policy_arns": "arn:aws:iam::aws:policy/A"} | DEVICE,
    "aws/roles/session": {"credential_type": "session_token"} | DEVICE,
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
    "PKI URL templates": ["literal/config/urls: enable_templating is false"],
}
