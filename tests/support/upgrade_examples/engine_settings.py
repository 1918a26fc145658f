"""Examples of engine settings that cannot take effect."""

DEVICE = {"mfa_serial_number": "arn:aws:iam::123456789012:mfa/ada"}
TEMPLATE = {"ocsp_servers": "{{cluster_path}}/ocsp"}

OBJECTS = {
    "sys/mounts/aws": {"type": "aws"},
    "aws/roles/user": {"credential_type": "iam_user", "policy_arns": "arn:aws:iam::aws:policy/A"} | DEVICE,
    "aws/roles/session": {"credential_type": "session_token"} | DEVICE,
    "sys/mounts/literal": {"type": "pki"},
    "literal/config/urls": TEMPLATE,
    "sys/mounts/expanded": {"type": "pki"},
    "expanded/config/urls": TEMPLATE | {"enable_templating": True},
}
AFFECTED = {
    "AWS MFA": ["aws/roles/user"],
    "PKI URL templates": ["literal/config/urls: enable_templating is false"],
}
