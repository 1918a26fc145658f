"""Recognizes settings that are written without a value, as a template leaves them for an unset variable.

Most of them read as if they were omitted. That is an error if the setting restricts something, and otherwise causes a
warning, because configuration generators write empty values.
"""

from collections.abc import Iterator

from holdfast.common.blank_lists import is_blank_list
from holdfast.common.spelling import find_intended

EMPTY_SETTING = "is empty or blank, as an unset variable leaves it: give it a value, or remove it"
"""The error or the warning, which follows the setting's name."""

RESTRICTING_SETTINGS = frozenset(
    (
        # A listener of a node or of the agent
        "proxy_protocol_behavior",
        "require_request_header",
        "socket_group",
        "socket_mode",
        "socket_user",
        "tls_cipher_suites",
        "tls_min_version",
        "tls_require_and_verify_client_cert",
        "x_forwarded_for_reject_not_authorized",
        "x_forwarded_for_reject_not_present",
        # A node
        "allowed_destinations",
        "default_lease_ttl",
        "initialize_pgp_keys",
        "insecure_settings",
        "join_ids",
        "max_lease_ttl",
        "pgp_keys",
        "plugin_user",
        "unsafe_allow_api_audit_creation",
        # The agent
        "function_blacklist",
        "function_denylist",
        "sandbox_path",
        "secret_id_response_wrapping_path",
        "wrap_ttl",
    )
)
"""The settings whose absence drops a protection, without their sections, in node.yaml and in Vault's formats."""


def describe_misspelling(name: str) -> str:
    """Return the error for an unknown setting that resembles a restricting one, to follow its name; otherwise ""."""
    intended = None if name in RESTRICTING_SETTINGS else find_intended(name, RESTRICTING_SETTINGS)
    return f"is not a setting, so it would restrict nothing: did you mean {intended}?" if intended else ""


def is_empty_setting(value: object) -> bool:
    """Return whether a value is null, an empty string or a blank list. `[]` is deliberate, so it is not."""
    return value is None or value == "" or is_blank_list(value)


def find_empty_settings(value: object, name: str = "") -> Iterator[str]:
    """Yield the name of each empty setting in a document, such as `api.listeners[0].socket_mode`."""
    if is_empty_setting(value):
        yield name
    elif isinstance(value, dict):
        for key, member in value.items():
            yield from find_empty_settings(member, f"{name}.{key}" if name else str(key))
    elif isinstance(value, list):
        for index, entry in enumerate(value):
            if isinstance(entry, dict):
                yield from find_empty_settings(entry, f"{name}[{index}]")
