"""Pure functions that read an account's names and login status from the attributes of its directory entry."""

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime

Attributes = Mapping[str, Sequence[str]]
"""The values of an entry, by attribute name in lower case."""

_TRUE_WHEN_DISABLED = ("nsaccountlock", "ds-pwp-account-disabled", "logindisabled")
_EXPIRY_TIMES = ("pwdendtime", "krbprincipalexpiration")
STATE_ATTRIBUTES = (
    "useraccountcontrol",
    "accountexpires",
    "pwdaccountlockedtime",
    *_TRUE_WHEN_DISABLED,
    *_EXPIRY_TIMES,
)
"""The attributes that `is_disabled` and `expiry` read."""

_ACCOUNTDISABLE = 0x2
"""The flag in Active Directory's userAccountControl."""

_LOCKED_BY_ADMINISTRATOR = "000001010000Z"
"""The value of OpenLDAP's pwdAccountLockedTime that means that an administrator has locked the account.

Other values are ignored: they result from failed logins, which anyone can cause, and remain after the lockout ends.
"""

_FILETIME_TO_UNIX_S = 11_644_473_600
_USERNAME_TEST = re.compile(r"\(([A-Za-z][\w;-]*)[^=()]*=([^()]*)\{\{\s*\.Username\s*\}\}([^()]*)\)")


def name_patterns(user_filter: str, suffix: str = "") -> list[tuple[str, re.Pattern[str]]]:
    """List the attributes that a filter compares with the user name, each with a pattern that extracts the name from a
    value. suffix: is appended to the name before the comparison."""

    def pattern(text: str) -> str:
        return ".*".join(map(re.escape, text.lower().split("*")))

    return [
        (attribute.lower(), re.compile(f"{pattern(before)}(.+?){pattern(suffix + after)}", re.IGNORECASE | re.ASCII))
        for attribute, before, after in _USERNAME_TEST.findall(user_filter)
    ]


def candidate_names(attributes: Attributes, patterns: Sequence[tuple[str, re.Pattern[str]]]) -> list[str]:
    """List the user names, in lower case, with which a filter may find an entry."""
    matches = (pattern.fullmatch(value.lower()) for name, pattern in patterns for value in attributes.get(name, ()))
    return sorted({match[1] for match in matches if match})


def spellings(
    names: Sequence[str], attributes: Attributes, patterns: Sequence[tuple[str, re.Pattern[str]]]
) -> list[str]:
    """Return lower-case user names as the entry spells them. Some attributes, such as memberUid, are case-sensitive."""
    matches = (pattern.fullmatch(value) for name, pattern in patterns for value in attributes.get(name, ()))
    return sorted({match[1] for match in matches if match and match[1].lower() in names})


def canonical_value(dn: str, attribute: str, attributes: Attributes) -> str:
    """Return the value that identifies an entry, or "" if it has none. A directory returns several values in any
    order, so the one in the DN is used, or else the first alphabetically."""
    values = sorted(attributes.get(attribute, ()), key=str.lower)
    in_dn = [value for value in values if dn.lower().startswith(f"{attribute}={value.lower()},")]
    return next(iter(in_dn or values), "")


def is_disabled(attributes: Attributes) -> bool:
    """Whether an administrator has disabled the account."""
    return (
        any(value.isdecimal() and int(value) & _ACCOUNTDISABLE for value in attributes.get("useraccountcontrol", ()))
        or _LOCKED_BY_ADMINISTRATOR in attributes.get("pwdaccountlockedtime", ())
        or any(value.lower() == "true" for name in _TRUE_WHEN_DISABLED for value in attributes.get(name, ()))
    )


def expiry(attributes: Attributes) -> float | None:
    """Return when the account expires, in Unix seconds, or None for never."""
    filetimes = [int(value) for value in attributes.get("accountexpires", ()) if value.isdecimal()]
    times = [value / 10**7 - _FILETIME_TO_UNIX_S for value in filetimes if value]
    times += [generalized_time(value) for name in _EXPIRY_TIMES for value in attributes.get(name, ())]
    return min(times, default=None)


def generalized_time(text: str) -> float:
    """Parse an LDAP time. One that cannot be parsed counts as past."""
    try:
        moment = datetime.fromisoformat(f"{text[:8]}T{text[8:]}")
    except ValueError:
        return 0
    return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()
