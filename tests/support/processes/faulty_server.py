"""`holdfastd` with differences from Vault that earlier releases had. The first argument names them, with commas."""

import sys

from holdfast.core import identity_templates as templates
from holdfast.core.mounts import vault_rights
from holdfast.core.tokens import renewal
from holdfast.server.main import main


def _replace(module: object, name: str, value: object) -> None:
    assert hasattr(module, name), f"{name} has moved"
    setattr(module, name, value)


def _drop_rights(*mounts: str) -> None:
    rights = {mount: paths for mount, paths in vault_rights.VAULT_RIGHTS.items() if mount not in mounts}
    _replace(vault_rights, "VAULT_RIGHTS", rights)


FAULTS = {
    "sudo": lambda: _drop_rights("sys", "auth/token"),
    "existence-check": lambda: _drop_rights("database"),
    "template-value": lambda: _replace(templates, "_is_safe", lambda value, slashes: "-repo" not in value),
    "renewal-policies": lambda: _replace(renewal, "_VAULT_IGNORES_POLICY_CHANGES", frozenset()),
}

if __name__ == "__main__":
    for fault in sys.argv.pop(1).split(","):
        FAULTS[fault]()
    main()
