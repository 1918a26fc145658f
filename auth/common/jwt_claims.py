"""What a token must say for a role, and what is taken from it. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import jwt
import msgspec

from holdfast.auth.common.rejections import Refused
from holdfast.auth.common.roles import AnyRole
from holdfast.core.plugin.forms import matches

ALGORITHMS = ("RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA")
"""Those whose keys can be shown to everybody."""

NAME_BYTES_MAX = 512
"""How long the name of who logs in may be."""

TIME_MAX = 1 << 40
"""No time in a token is later (Unix time)."""

LEEWAY_S, SKEW_S = 150, 60
"""How long a token without a time of its own is valid, and how far clocks may differ, in seconds."""


class Role(AnyRole, frozen=True, kw_only=True):
    """See `engine.ROLE`. Claims are JSON: strings, numbers, booleans, or lists of them."""

    role_type: str = "jwt"
    callback_mode: str = "client"
    allowed_redirect_uris: tuple[str, ...] = ()
    oidc_scopes: tuple[str, ...] = ()
    user_claim: str = ""
    bound_audiences: tuple[str, ...] = ()
    bound_subject: str = ""
    bound_claims: dict[str, Any] = msgspec.field(default_factory=dict)
    bound_claims_type: str = "string"
    groups_claim: str = ""
    claim_mappings: dict[str, str] = msgspec.field(default_factory=dict)
    clock_skew_leeway: int = 0
    expiration_leeway: int = 0
    not_before_leeway: int = 0


def verified(token: str, keys: Sequence[Any], algorithms: Sequence[str]) -> dict[str, Any]:
    """What a token says, if one of the keys has signed it. Raises Refused."""
    if not keys:
        raise Refused("it names a key that whoever signs does not have")
    problem = "no key fits"
    for key in keys:
        try:
            return dict(
                jwt.decode(
                    token, key, algorithms=list(algorithms or ALGORITHMS),
                    options={"verify_signature": True, "verify_exp": False, "verify_nbf": False, "verify_iat": False,
                             "verify_aud": False, "verify_iss": False, "verify_sub": False, "verify_jti": False},
                )
            )  # fmt: skip
        except jwt.InvalidAlgorithmError:
            problem = "its algorithm is not allowed"
        except jwt.InvalidSignatureError:
            problem = "its signature is wrong"
        except (jwt.PyJWTError, TypeError, ValueError):
            problem = "it is no token that can be read, or no key fits"
    raise Refused(problem)


Said = Mapping[str, Sequence[str]]
"""Claims that a role may be bound to, by name: those that it is bound to, as far as they fit, and iss and sub."""


def check(role: Role, claims: Mapping[str, Any], issuer: str, now: datetime) -> Said:
    """What makes a token one for a role, now. Raises Refused when it is none."""
    _check_times(role, claims, now.timestamp())
    names = ("iss", "sub", "aud", *role.bound_claims)
    return check_bound(role, {name: _texts(claim(claims, name)) for name in names}, issuer)


def check_bound(role: Role, said: Said, issuer: str) -> Said:
    """As `check`, for what was said at some time."""
    if issuer and said["iss"] != [issuer]:
        raise Refused("iss is another than bound_issuer")
    if role.bound_subject and said["sub"] != [role.bound_subject]:
        raise Refused("sub is another than bound_subject")
    fitting = {
        "iss": said["iss"],
        "sub": said["sub"],
        "aud": [one for one in said["aud"] if one in role.bound_audiences],
    }
    if role.bound_audiences and not fitting["aud"]:
        raise Refused("aud holds none of bound_audiences")
    if said["aud"] and not role.bound_audiences:
        raise Refused("aud is set, and the role has no bound_audiences")
    fits = matches if role.bound_claims_type == "glob" else str.__eq__
    for name, wanted in role.bound_claims.items():
        allowed = _texts(wanted)
        found = [text for text in said.get(name, ()) if any(fits(one, text) for one in allowed)]
        if not found:
            raise Refused(f"the claim {name} is not one of those in bound_claims")
        fitting.setdefault(name, found)
    return fitting


def _check_times(role: Role, claims: Mapping[str, Any], now: float) -> None:
    expires, begins, issued = (_number(claims.get(name)) for name in ("exp", "nbf", "iat"))
    if not (expires or begins or issued):
        raise Refused("it says neither exp, nbf nor iat")
    skew = role.clock_skew_leeway or SKEW_S
    expires = expires or max(begins, issued) + (role.expiration_leeway or LEEWAY_S)
    begins = begins or issued or expires - (role.not_before_leeway or LEEWAY_S)
    if now > expires + skew:
        raise Refused("it has ended")
    if now < begins - skew or now < issued - skew:
        raise Refused("it begins later: look at the clocks")


def claim(claims: Mapping[str, Any], name: str) -> Any:
    """A claim by its name, or by a JSON pointer such as /groups/0; None when it is not there."""
    if not name.startswith("/"):
        return claims.get(name)
    found: Any = claims
    for part in name[1:].split("/"):
        part = part.replace("~1", "/").replace("~0", "~")
        if isinstance(found, Mapping):
            found = found.get(part)
        elif isinstance(found, list) and part.isdecimal() and int(part) < len(found):
            found = found[int(part)]
        else:
            return None
    return found


def groups(role: Role, claims: Mapping[str, Any]) -> tuple[str, ...] | None:
    """The groups that a token names; None where the role asks for none. Raises Refused."""
    if not role.groups_claim:
        return None
    found = claim(claims, role.groups_claim)
    if found is None:
        return ()
    if isinstance(found, str):
        return (found,)
    if not isinstance(found, list) or not all(isinstance(one, str) for one in found):
        raise Refused("groups_claim names something that is no list of names")
    return tuple(found)


def metadata(role: Role, claims: Mapping[str, Any]) -> dict[str, str]:
    """What the token of a login says of its holder. Raises Refused."""
    found = {}
    for name, called in role.claim_mappings.items():
        value = claim(claims, name)
        if isinstance(value, str | int | float):
            found[called] = str(value).lower() if isinstance(value, bool) else str(value)
        elif value is not None:
            raise Refused(f"the claim {name} is no text, and cannot be taken as {called}")
    return found


def user(role: Role, claims: Mapping[str, Any]) -> str:
    """Who it is. Raises Refused."""
    found = claim(claims, role.user_claim)
    if not isinstance(found, str) or not found:
        raise Refused("user_claim names something that is no text")
    if not found.isprintable() or len(found.encode()) > NAME_BYTES_MAX:
        raise Refused("user_claim names a text that is too long or has control characters")
    return found


def _texts(value: Any) -> list[str]:
    found = value if isinstance(value, list) else [] if value is None else [value]
    return [str(one).lower() if isinstance(one, bool) else str(one) for one in found]


def _number(value: Any) -> float:
    """A time, or 0 for none. Raises Refused for one that never comes."""
    if not isinstance(value, int | float) or isinstance(value, bool):
        return 0.0
    if not abs(value) < TIME_MAX:  # nor NaN, with which nothing would ever end
        raise Refused("a time in it is none")
    return float(value)
