"""Validates a JWT's claims against a role, and extracts the user, groups and metadata."""

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Annotated, Any

import jwt
import msgspec
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey

from holdfast.auth.common.alias_names import is_valid_alias
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.common.roles import AnyRole, Constraints, empty_risks, never_matches, template_risks
from holdfast.common import insecure
from holdfast.common.unpadded_base64 import decode_unpadded
from holdfast.core.plugin import Boolean, Duration, IfEmpty, Object, Text, Texts
from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Written, no_effect
from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.presentation import Format

ALGORITHMS = ("RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA")
"""The supported JWT signature algorithms, all of which are asymmetric."""

NAME_BYTES_MAX = 512
"""The length limit of the user claim."""

TIME_MAX = 1 << 40
"""The upper limit of time claims, in Unix seconds."""

LEEWAY_S, SKEW_S = 150, 60
"""The default validity of a JWT without exp or nbf, and the default clock skew, in seconds."""


class _Leeway(Duration):
    """A duration that may be negative, which turns the leeway off."""

    def read(self, value: Any, name: str) -> Any:
        if isinstance(value, int | str) and str(value).startswith("-"):
            return -super().read(str(value)[1:], name)
        return super().read(value, name)


class Role(AnyRole, frozen=True, kw_only=True):
    """A JWT role. Bound claims are JSON scalars or lists of them.

    is_untyped: role_type has never been set explicitly, so the role accepts JWT logins and, if it has
        allowed_redirect_uris, OIDC logins.
    """

    role_type: Annotated[
        str,
        Text(
            "Type of login: jwt (the client presents a JWT) or oidc (the user logs in at the provider). Without it, a"
            " role accepts JWTs, and also OIDC logins if it has allowed_redirect_uris.",
            choices=("jwt", "oidc"),
        ),
    ] = "jwt"
    is_untyped: bool = False
    callback_mode: Annotated[
        str,
        Text(
            "OIDC flow: client (the browser is redirected to the client) or device (the user enters a code on"
            " another device).",
            choices=("client", "device"),
        ),
    ] = "client"
    allowed_redirect_uris: Annotated[
        tuple[str, ...],
        Texts(
            "Allowed values of redirect_uri in OIDC logins.",
            distinct=False,
            value_format=Format.LINES,
            if_empty=IfEmpty.NOTHING,
        ),
        NULL_UNTIL_WRITTEN,
    ] = ()
    oidc_scopes: Annotated[
        tuple[str, ...],
        Texts("OIDC scopes to request in addition to openid.", distinct=False, if_empty=IfEmpty.NOTHING),
        NULL_UNTIL_WRITTEN,
    ] = ()
    user_claim: Annotated[str, Text("Claim that identifies the user and becomes the entity alias.")] = ""
    bound_audiences: Annotated[
        tuple[str, ...],
        Constraints("Accepted audiences. The aud claim must contain at least one of them."),
        NULL_UNTIL_WRITTEN,
    ] = ()
    bound_subject: Annotated[str, Text("Required value of the sub claim.")] = ""
    bound_claims: Annotated[
        dict[str, Any],
        Object("Required claims: a map from claim name or JSON pointer to the accepted values.", count_max=64),
        NULL_UNTIL_WRITTEN,
    ] = msgspec.field(default_factory=dict)
    bound_claims_type: Annotated[
        str,
        Text(
            "How bound_claims values are matched: string (exactly) or glob (* matches any characters).",
            choices=("string", "glob"),
        ),
    ] = "string"
    groups_claim: Annotated[str, Text("Claim that lists the user's groups, which become group aliases.")] = ""
    claim_mappings: Annotated[
        dict[str, str],
        Object(
            "Claims to copy into token metadata: a map from claim name or JSON pointer to metadata key.",
            values=Text("Metadata key that receives the claim's value."),
            pairs=True,
        ),
        NULL_UNTIL_WRITTEN,
    ] = msgspec.field(default_factory=dict)
    clock_skew_leeway: Annotated[int, _Leeway("Allowed clock skew. 0 means 60 seconds, and -1 none.")] = 0
    expiration_leeway: Annotated[
        int, _Leeway("Validity of a JWT that has no exp claim. 0 means 150 seconds, and -1 none.")
    ] = 0
    not_before_leeway: Annotated[
        int,
        _Leeway(
            "How long before its expiration a JWT without nbf and iat becomes valid. 0 means 150 seconds, and -1 none."
        ),
    ] = 0
    max_age: Annotated[
        int, Duration("For OIDC logins: the maximum time since the user last authenticated at the provider.")
    ] = 0
    user_claim_json_pointer: Annotated[
        bool, Boolean(no_effect("a user_claim that begins with / is always a JSON pointer"))
    ] = False
    verbose_oidc_logging: Annotated[bool, Boolean(no_effect("tokens and claims are never logged"))] = False
    written: Written = ()

    @property
    def accepts_oidc(self) -> bool:
        """Whether the role allows interactive logins through the OIDC provider."""
        return self.role_type == "oidc" or (self.is_untyped and bool(self.allowed_redirect_uris))


def read_header(token: str, name: str) -> str:
    """Return a parameter of a JWT's unverified header, or "" unless it is a string. Raises LoginRejected.

    `jwt.get_unverified_header` would check each character of the other segments too, as the verification does again.
    """
    try:
        value = json.loads(decode_unpadded(token.partition(".")[0], strict=False)).get(name)
    except ValueError, AttributeError, RecursionError:
        raise LoginRejected("the JWT is malformed") from None
    return value if isinstance(value, str) else ""


def verify_jwt(token: str, keys: Sequence[Any], algorithms: Sequence[str]) -> dict[str, Any]:
    """Return a JWT's claims if one of the keys verifies its signature. Raises LoginRejected."""
    if not keys:
        raise LoginRejected("the JWT names a key that is not in the issuer's key set")
    algorithm = read_header(token, "alg")
    if algorithm not in (algorithms or ALGORITHMS):
        raise LoginRejected("the JWT's algorithm is not allowed")
    problem = "no key matches the JWT"
    for key in keys:
        if isinstance(key, RSAPrivateKey):  # PyJWT cannot verify with it
            problem = "the issuer's key set contains a private key: replace that key, and publish only the public one"
            continue
        try:
            return dict(
                jwt.decode(
                    token,
                    jwt.Key.load(key, algorithm),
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
        except jwt.InvalidSignatureError:
            problem = "the JWT's signature is invalid"
        except jwt.PyJWTError, TypeError, ValueError:
            problem = "the JWT is malformed, or no key matches it"
    raise LoginRejected(problem)


MatchedClaims = Mapping[str, Sequence[str]]
"""Claim values by name: iss, sub, and the values that matched the role's bound audiences and claims."""


def check(role: Role, claims: Mapping[str, Any], issuer: str, now: datetime) -> MatchedClaims:
    """Validate the times and bound claims of a JWT, and return the values that matched. Raises LoginRejected."""
    _check_times(role, claims, now.timestamp())
    return check_bindings(role, claims, issuer)


def check_bindings(role: Role, claims: Mapping[str, Any], issuer: str = "") -> MatchedClaims:
    """Validate a JWT's claims like `check`, except for the times."""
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
        "aud": [value for value in claims["aud"] if value.strip() and value in role.bound_audiences],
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
    skew = max(role.clock_skew_leeway or SKEW_S, 0)
    expires = expires or max(begins, issued) + max(role.expiration_leeway or LEEWAY_S, 0)
    begins = begins or issued or expires - max(role.not_before_leeway or LEEWAY_S, 0)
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


def groups(role: Role, claims: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the groups in a JWT, which are none if the role has no groups_claim. Raises LoginRejected."""
    if not role.groups_claim:
        return ()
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
    if not is_valid_alias(value, NAME_BYTES_MAX):
        raise LoginRejected("the claim in user_claim is too long or has control characters")
    return value


def readable_name(claims: Mapping[str, Any]) -> str:
    """Return what the standard claims call a person, or "". An address that is marked as unverified is skipped."""
    is_unverified = claims.get("email_verified") in (False, "false")
    names = (None if is_unverified else claims.get("email"), *map(claims.get, ("preferred_username", "upn", "name")))
    return next((name.strip() for name in names if isinstance(name, str) and name.strip()), "")


def check_patterns(role: Role) -> list[str]:
    """Return a warning for each role parameter that can never match, or whose "*" is matched literally.

    Raises InvalidArgument for the former if the node forbids insecure settings.
    """
    risks = empty_risks("bound_audiences", role.bound_audiences)
    if not all(map(_claim_strings, role.bound_claims.values())):
        risks.append(never_matches("bound_claims", "it has no value", "list the accepted values"))
    patterns = {
        "bound_subject": [role.bound_subject],
        "bound_audiences": role.bound_audiences,
        "bound_claims": [text for values in role.bound_claims.values() for text in _claim_strings(values)],
        "allowed_redirect_uris": role.allowed_redirect_uris,
    }
    for name, values in patterns.items():
        risks += template_risks(name, values)
    if role.bound_claims_type == "glob":
        del patterns["bound_claims"]
    return list(insecure.accept(risks)) + [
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
