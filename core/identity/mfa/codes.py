"""Parses the MFA codes of a request, from Vault's `X-Vault-MFA` header or `mfa_payload` parameter."""

from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.core.identity.mfa.settings import Method
from holdfast.proto.errors import InvalidArgument

CODES_MAX = 16
"""The maximum number of codes in one request."""

_PASSCODE = "passcode="


class Codes:
    """MFA codes, by method ID or name."""

    def __init__(self, by_method: Mapping[str, str]) -> None:
        self._by_method = by_method

    def __bool__(self) -> bool:
        return bool(self._by_method)

    def of(self, method: Method) -> str:
        """Return the code for a method, or ""."""
        return self._by_method.get(method.id) or (self._by_method.get(method.name, "") if method.name else "")

    def __repr__(self) -> str:
        return f"<Codes of {len(self._by_method)}>"


def from_headers(values: Iterable[str]) -> Codes:
    """Parse header values, each `METHOD:CODE` or `METHOD:passcode=CODE`. Raises InvalidArgument."""
    codes: dict[str, str] = {}
    for value in values:
        method, colon, code = value.strip().partition(":")
        if not method or not colon:
            raise InvalidArgument(
                "X-Vault-MFA must be METHOD:CODE, where METHOD is the name or ID of the MFA method", field="mfa"
            )
        codes.setdefault(method, _strip_prefix(code))
    return _check_limits(codes)


def from_payload(payload: Mapping[str, Any]) -> Codes:
    """Parse `mfa_payload`, which maps each method to a code or a list of one code. Raises InvalidArgument."""
    codes: dict[str, str] = {}
    for method, value in payload.items():
        code = value[0] if isinstance(value, list) and len(value) == 1 else value
        if not isinstance(code, str):
            raise InvalidArgument("mfa_payload must map each method to a list with one code", field="mfa_payload")
        codes[method] = _strip_prefix(code)
    return _check_limits(codes)


def _strip_prefix(code: str) -> str:
    return code.strip().removeprefix(_PASSCODE)


def _check_limits(codes: dict[str, str]) -> Codes:
    if len(codes) > CODES_MAX or any(len(code) > 64 for code in codes.values()):
        raise InvalidArgument(
            f"a request can include at most {CODES_MAX} MFA codes of up to 64 characters each", field="mfa"
        )
    return Codes(codes)
