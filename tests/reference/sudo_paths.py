"""The table of paths that need `sudo`, for the CLI, which cannot ask a node about a path that its token cannot see."""

import re

from support.checkout import ROOT

from holdfast.core.mounts.vault_rights import VAULT_RIGHTS
from reference.http_paths import Json, openapi_paths

FILE = ROOT / "client/cli/requests/sudo_paths.py"

_HEADER = '''\
"""The operations that need "sudo", in either mode. `make reference` generates this from the declarations.

Each engine is at its default mount path, and `*` matches any text.
"""

# fmt: off
SUDO_PATHS: dict[str, str] = {
'''

_OPERATIONS = {"post": "write", "patch": "patch", "delete": "delete"}


def source() -> str:
    """Return what FILE should contain."""
    in_vault_mode = {
        f"{mount}/{pattern.replace('+', '*')}"
        for mount, patterns in VAULT_RIGHTS.items()
        for pattern, rights in patterns.items()
        if rights.sudo
    }
    lines = []
    for template, item in sorted(openapi_paths().items()):
        path = re.sub(r"\{[^}]*\}", "*", template.strip("/"))
        operations = [
            operation
            for verb in ("get", *_OPERATIONS)
            if verb in item and (path in in_vault_mode or "sudo" in item[verb]["x-holdfast-capabilities"])
            for operation in _name_operations(verb, item[verb])
        ]
        if operations:
            lines.append(f'    "{path}": "{" ".join(operations)}",\n')
    return f"{_HEADER}{''.join(lines)}}}\n"


def _name_operations(verb: str, operation: Json) -> list[str]:
    for parameter in operation.get("parameters", ()):
        if parameter["name"] == "list":
            return ["list"] if parameter["required"] else ["read", "list"]
    return [_OPERATIONS.get(verb, "read")]
