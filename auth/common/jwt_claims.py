"""Validates a JWT's claims against a role, and extracts the user, groups and metadata."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import jwt
import msgspec

from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.common.roles import AnyRole, reject_templates
from holdfast.core.plugin.forms import matches
from holdfast.proto.errors import InvalidArgument

ALGORITHMS = ("RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA")
"""The supported JWT signature algorithms, all of which are asymmetric."""

NAME_BYTES_MAX = 512
"""The length limit of the user claim."""

TIME_MAX = 1 << 40
"""The upper limit of time claims, in Unix seconds."""

LEEWAY_S, SKEW_S = 150, 60
"""The default validity of a JWT without exp or nbf, and the default clock skew, in seconds."""


class Role(AnyRole, frozen=True, kw_only=True):
    """A JWT role. `auth.jwt.engine.ROLE` describes the fields. Bound claims are JSON scalars or lists of them.

    is_untyped: role_type has never been set explicitly, so the role accepts JWT logins and, if it has
        allowed_redirect_uris, OIDC logins. Releases before 0.3.0 ignore this field and accept only JWT logins for the
        role.
    """

    role_type: str = "jwt"
    is_untyped: bool = False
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
    max_age: int = 0
    user_claim_json_pointer: bool = False

    @property
    def accepts_oidc(self) -> bool:
        """Whether the role allows interactive logins through the OIDC provider."""
        return self.role_type == "oidc" or (self.is_untyped and bool(self.allowed_redirect_uris))


def verify_jwt(token: str, keys: Sequence[Any], algorithms: Sequence[str]) -> dict[str, Any]:
    """Return a JWT's claims if one of the keys verifies its signature. Raises LoginRejected."""
    if not keys:
        raise LoginRejected("the JWT names a key that is not in the issuer's key set")
    problem = "no key matches the JWT"
    for key in keys:
        try:
            return dict(
                jwt.decode(
                    token,
                    key,
                    algorithms=list(algorithms or ALGORITHMS),
                    options={
                        "verify_signature": True,
                        "verify_exp": False,
                        "verify_nbf": False,
                        "verify_iat": False,
                        "verify_aud": False,
                        "verify_iss": False,
                        "verify_sub": False,
                        "verify_jti": False,
                    },
                )
            )
        except jwt.InvalidAlgorithmError:
            problem = "the JWT's algorithm is not allowed"
        except jwt.InvalidSignatureError:
            problem = "the JWT's signature is invalid"
        except (jwt.PyJWTError, TypeError, ValueError):
            problem = "the JWT is malformed, or no key matches it"
    raise LoginRejected(problem)


MatchedClaims = Mapping[str, Sequence[str]]
"""Claim values by name: iss, sub, and the values that matched the role's bound audiences and claims."""


def check(role: Role, claims: Mapping[str, Any], issuer: str, now: datetime) -> MatchedClaims:
    """Validate the times and bound claims of a JWT, and return the values that matched. Raises LoginRejected."""
    _check_times(role, claims, now.timestamp())
    names = ("iss", "sub", "aud", *role.bound_claims)
    return check_bound(role, {name: _claim_strings(claim(claims, name)) for name in names}, issuer)


def check_bound(role: Role, claims: MatchedClaims, issuer: str) -> MatchedClaims:
    """Validate only the bound claims. Renewal calls this with the values recorded at login."""
    if issuer and claims["iss"] != [issuer]:
        raise LoginRejected("the iss claim does not match bound_issuer")
    if role.bound_subject and claims["sub"] != [role.bound_subject]:
        raise LoginRejected("the sub claim does not match bound_subject")
    fitting = {
        "iss": claims["iss"],
        "sub": claims["sub"],
        "aud": [value for value in claims["aud"] if value in role.bound_audiences],
    }
    if role.bound_audiences and not fitting["aud"]:
        raise LoginRejected("the aud claim matches none of bound_audiences")
    if claims["aud"] and not role.bound_audiences:
        raise LoginRejected("the JWT has an aud claim, but the role has no bound_audiences")
    fits = matches if role.bound_claims_type == "glob" else str.__eq__
    for name, wanted in role.bound_claims.items():
        allowed = _claim_strings(wanted)
        matching = [text for text in claims.get(name, ()) if any(fits(value, text) for value in allowed)]
        if not matching:
            raise LoginRejected(f"the claim {name} does not match bound_claims")
        fitting.setdefault(name, matching)
    return fitting


def _check_times(role: Role, claims: Mapping[str, Any], now: float) -> None:
    expires, begins, issued = (_number(claims.get(name)) for name in ("exp", "nbf", "iat"))
    if not (expires or begins or issued):
        raise LoginRejected("the JWT has none of the claims exp, nbf and iat")
    skew = role.clock_skew_leeway or SKEW_S
    expires = expires or max(begins, issued) + (role.expiration_leeway or LEEWAY_S)
    begins = begins or issued or expires - (role.not_before_leeway or LEEWAY_S)
    if now > expires + skew:
        raise LoginRejected("the JWT has expired")
    if now < begins - skew or now < issued - skew:
        raise LoginRejected("the JWT is not valid yet: check the clocks")
    if role.max_age and now > _number(claims.get("auth_time")) + role.max_age + skew:
        raise LoginRejected("the auth_time claim is missing or older than max_age")


def claim(claims: Mapping[str, Any], name: str) -> Any:
    """Return a claim by name or by a JSON pointer such as /groups/0, or None if it is absent."""
    if not name.startswith("/"):
        return claims.get(name)
    value: Any = claims
    for part in name[1:].split("/"):
        part = part.replace("~1", "/").replace("~0", "~")
        if isinstance(value, Mapping):
            value = value.get(part)
        elif isinstance(value, list) and part.isdecimal() and int(part) < len(value):
            value = value[int(part)]
        else:
            return None
    return value


def groups(role: Role, claims: Mapping[str, Any]) -> tuple[str, ...] | None:
    """Return the groups in a JWT, or None if the role has no groups_claim. Raises LoginRejected."""
    if not role.groups_claim:
        return None
    names = claim(claims, role.groups_claim)
    if names is None:
        return ()
    if isinstance(names, str):
        return (names,)
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise LoginRejected("the claim in groups_claim is not a string or a list of strings")
    return tuple(names)


def metadata(role: Role, claims: Mapping[str, Any]) -> dict[str, str]:
    """Return the token metadata that claim_mappings selects. Raises LoginRejected."""
    values = {}
    for name, called in role.claim_mappings.items():
        value = claim(claims, name)
        if isinstance(value, str | int | float):
            values[called] = str(value).lower() if isinstance(value, bool) else str(value)
        elif value is not None:
            raise LoginRejected(
                f"the claim {name} is not a string, number or boolean, so it cannot be mapped to {called}"
            )
    return values


def user(role: Role, claims: Mapping[str, Any]) -> str:
    """Return the value of the user claim. Raises LoginRejected."""
    value = claim(claims, role.user_claim)
    if not isinstance(value, str) or not value:
        raise LoginRejected("the claim in user_claim is missing, empty or not a string")
    if not value.isprintable() or len(value.encode()) > NAME_BYTES_MAX:
        raise LoginRejected("the claim in user_claim is too long or has control characters")
    return value


def check_patterns(role: Role) -> list[str]:
    """Raise InvalidArgument for a bound claim that can never match.

    Return a warning for each role parameter that contains a "*" which is matched literally, not as a wildcard.
    """
    if not all(map(_claim_strings, role.bound_claims.values())):
        raise InvalidArgument("a claim in bound_claims has no value, so it can never match", field="bound_claims")
    patterns = {
        "bound_subject": [role.bound_subject],
        "bound_audiences": role.bound_audiences,
        "bound_claims": [text for values in role.bound_claims.values() for text in _claim_strings(values)],
        "allowed_redirect_uris": role.allowed_redirect_uris,
    }
    for name, values in patterns.items():
        reject_templates(name, values)
    if role.bound_claims_type == "glob":
        del patterns["bound_claims"]
    return [
        f'"*" in {name} matches only itself: it is a wildcard only in bound_claims with bound_claims_type=glob'
        for name, values in patterns.items()
        if any("*" in value for value in values)
    ]


def _claim_strings(value: Any) -> list[str]:
    items = value if isinstance(value, list) else [] if value is None else [value]
    return [str(item).lower() if isinstance(item, bool) else str(item) for item in items]


def _number(value: Any) -> float:
    """Return a time claim, or 0 if it is absent. Raises LoginRejected if it is out of range."""
    if not isinstance(value, int | float) or isinstance(value, bool):
        return 0.0
    if not abs(value) < TIME_MAX:  # also rejects NaN, which would never expire
        raise LoginRejected("a time claim in the JWT is out of range")
    return float(value)
