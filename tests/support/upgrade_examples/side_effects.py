"""Mounts with purge protection and with several SSH issuers, beside ordinary ones."""

_KEY = {"key_type": "ed25519"}

OBJECTS = {
    "sys/mounts/protected": {"type": "kv", "options": {"version": "2"}},
    "protected/config": {"recovery_window": "168h", "purge_protection": True},
    "sys/mounts/recoverable": {"type": "kv", "options": {"version": "2"}},
    "recoverable/config": {"recovery_window": "168h"},
    "sys/mounts/keys": {"type": "transit"},
    "keys/config/recovery": {"purge_protection": True},
    "sys/mounts/one": {"type": "ssh"},
    "one/config/ca": _KEY,
    "sys/mounts/two": {"type": "ssh"},
    "two/config/ca": _KEY,
    "two/issuers/import/next": _KEY,
}

AFFECTED = {"Mounts with purge protection": ["keys/", "protected/"], "SSH mounts with several issuers": ["two/"]}
