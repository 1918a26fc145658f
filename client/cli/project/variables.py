"""Turns the keys of an environment into variables."""

import re
from collections.abc import Container, Mapping
from typing import Any

from holdfast.client.config import VARIABLE_PREFIXES
from holdfast.client.local_errors import LocalError

_RESERVED = {
    "which cluster a program uses, or which servers it trusts": (
        *(f"{prefix}_*" for prefix in VARIABLE_PREFIXES),
        *("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "GRPC_PROXY", "HOSTALIASES", "SSLKEYLOGFILE"),
        *("SSL_CERT_FILE", "SSL_CERT_DIR", "CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"),
        *("NODE_EXTRA_CA_CERTS", "NODE_TLS_REJECT_UNAUTHORIZED", "GIT_SSL_*"),
    ),
    "which code a program runs": (
        *("PATH", "PATHEXT", "COMSPEC", "HOME", "USERPROFILE", "XDG_CONFIG_HOME", "GCONV_PATH", "OPENSSL_CONF"),
        *("LD_PRELOAD", "LD_AUDIT", "LD_LIBRARY_PATH", "DYLD_*"),
        *("SHELL", "SHELLOPTS", "BASH_ENV", "PROMPT_COMMAND", "PS4", "ZDOTDIR", "BROWSER", "EDITOR", "PAGER"),
        *("NODE_OPTIONS", "NODE_PATH", "NPM_CONFIG_NODE_OPTIONS", "NPM_CONFIG_SCRIPT_SHELL"),
        *("PYTHONPATH", "PYTHONHOME", "PYTHONSTARTUP", "PYTHONUSERBASE", "PYTHONWARNINGS"),
        *("PERL5OPT", "PERL5LIB", "PERLLIB", "RUBYOPT", "RUBYLIB", "PHPRC", "PHP_INI_SCAN_DIR", "DOTNET_STARTUP_HOOKS"),
        *("CLASSPATH", "JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"),
        *("GIT_SSH", "GIT_SSH_COMMAND", "GIT_ASKPASS", "GIT_EXEC_PATH", "GIT_CONFIG*", "SSH_ASKPASS"),
    ),
}
"""The variables that no layer may set, by what they decide. A final "*" stands for any text.

A cloned repository chooses the layers, and could choose a secret that its author can write. Through these names, it
would set the address, CA, token or command that the project file itself cannot. No such list can be complete.
"""


def name_variable(key: str) -> str:
    """Return a key's variable. It keeps its letter case, and gets "_" for each character that a shell would reject."""
    return re.sub(r"[^A-Za-z0-9_]", "_", key)


def to_variables(data: Mapping[str, Any], overridden: Container[str] = ()) -> dict[str, Any]:
    """Return an environment's values by variable, except the `overridden` variables. Raises LocalError."""
    keys: dict[str, str] = {}
    for key in data:
        variable = name_variable(key)
        if variable in overridden:
            continue
        if not variable or variable[0].isdigit():
            raise LocalError(f"the key {key!r} is not a valid variable name. Rename it.", field="environment")
        if effect := _find_effect(variable):
            raise LocalError(
                f"an environment cannot set {variable}, which decides {effect}. Remove the key, or allow it with"
                f" -env={variable}=PATH#{key}.",
                field="environment",
            )
        if keys.setdefault(variable, key) != key:
            raise LocalError(
                f"the keys {keys[variable]!r} and {key!r} are both the variable {variable}. Rename one.",
                field="environment",
            )
    return {variable: data[key] for variable, key in keys.items()}


def _find_effect(variable: str) -> str:
    """Return what a reserved variable decides, or "". Case is ignored, as by Windows, npm and most HTTP clients."""
    name = variable.upper()
    for effect, patterns in _RESERVED.items():
        if any(name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern for pattern in patterns):
            return effect
    return ""
