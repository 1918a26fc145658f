"""The auth methods that ask no other server."""

import math
from dataclasses import replace

from cryptography import x509
from support.differential.comparison import Response
from support.empty_values.areas.common import (
    APP_POLICY,
    PASSWORD,
    PASSWORD_HASH,
    TOKEN_LIMITS,
    Surroundings,
    at,
    logins,
)
from support.empty_values.effects import HOUR_S
from support.empty_values.scenarios import (
    NETWORK,
    Area,
    Effects,
    Outcome,
    Scenario,
    Step,
    login,
    mount,
    read,
    survives,
    write,
)
from support.inputs.client_certificates import Authority

_ROLE = "auth/approle/role/web$n"
_EXTENSION = "1.2.3.4"


def _describe_secret_id(response: Response) -> Effects:
    if not (data := response.body.get("data")):
        return {}
    return {"hours": data["secret_id_ttl"] / HOUR_S or math.inf, "uses": data["secret_id_num_uses"] or math.inf}


def approle(_: Surroundings) -> Area:
    role_id = read(f"{_ROLE}/role-id", saves={"role_id": "data.role_id"}).fixed()
    secret_id = Step(
        f"{_ROLE}/secret-id", saves={"secret_id": "data.secret_id", "accessor": "data.secret_id_accessor"}
    ).fixed()
    member = login("auth/approle/login", role_id="$role_id", secret_id="$secret_id")
    denied_step = member.denied("another secret ID", secret_id="guessed")
    probes = (member.fixed(), denied_step.fixed(), replace(member.from_outside(), outcome=Outcome.DIFFERS))
    lookup = Step(f"{_ROLE}/secret-id/lookup", {"secret_id": "$secret_id"}, inspect=_describe_secret_id).fixed()
    limits = {"secret_id_ttl": "1h", "secret_id_num_uses": 50}
    plain = write(_ROLE, token_policies=["app"]).fixed()

    def restricted_by(*writes: Step, in_vault: bool = True) -> Scenario:
        return Scenario((*writes, role_id, secret_id), (lookup, *probes), in_vault=in_vault)

    def one_parameter(name: str, value: object, *, in_vault: bool = True) -> Scenario:
        own_route = write(f"{_ROLE}/{name.replace('_', '-')}", **{name: value})
        role = write(_ROLE, **{key: item for key, item in TOKEN_LIMITS.items() if key != name}).fixed()
        if "cidr" in name:
            role = plain
        return restricted_by(role, own_route, in_vault=in_vault)

    def restricted_secret(route: str, **parameters: object) -> Scenario:
        own = at(secret_id, f"{_ROLE}/{route}").sending(ttl="1h", num_uses=50, **parameters).varied()
        return Scenario((plain, role_id, own), (lookup, *probes))

    def destroyed(route: str, **parameters: str) -> Scenario:
        other = replace(secret_id, label="another", saves={"other": "data.secret_id"})
        destroy = write(f"{_ROLE}/{route}/destroy", **parameters)
        return Scenario((plain, role_id, other, secret_id, destroy), (survives(member.sending(secret_id="$other")),))

    many_uses = write(_ROLE, **TOKEN_LIMITS).fixed()
    lookups = (
        lookup.varied(),
        write(f"{_ROLE}/secret-id-accessor/lookup", secret_id_accessor="$accessor"),
    )
    own_routes = {**limits, **TOKEN_LIMITS, "policies": ["app"], "period": "1h"}
    only_here = {
        "token_period": "1h",
        "token_type": "service",
        **{name: own_routes.pop(name) for name in ("token_policies", "token_explicit_max_ttl")},
        "token_no_default_policy": own_routes.pop("token_no_default_policy"),
    }
    return Area(
        (APP_POLICY, mount("auth/approle")),
        (
            restricted_by(write(_ROLE, bind_secret_id=True, **limits, **TOKEN_LIMITS)),
            restricted_by(write(_ROLE, secret_id_bound_cidrs=NETWORK).only("secret_id_bound_cidrs")),
            restricted_by(write(_ROLE, bound_cidr_list=NETWORK).only("bound_cidr_list")),
            restricted_by(many_uses, write(f"{_ROLE}/role-id", role_id="chosen$n")),
            *(one_parameter(name, value) for name, value in own_routes.items()),
            *(one_parameter(name, value, in_vault=False) for name, value in only_here.items()),
            *(one_parameter(name, NETWORK) for name in ("secret_id_bound_cidrs", "bound_cidr_list")),
            one_parameter("bind_secret_id", True),
            restricted_secret("secret-id", cidr_list=NETWORK),
            restricted_secret("secret-id", token_bound_cidrs=NETWORK),
            restricted_secret("custom-secret-id", secret_id="chosen$n", cidr_list=NETWORK),
            restricted_secret("custom-secret-id", secret_id="chosen$n", token_bound_cidrs=NETWORK),
            Scenario((many_uses, role_id, secret_id), (member, denied_step, *lookups)),
            destroyed("secret-id", secret_id="$secret_id"),
            destroyed("secret-id-accessor", secret_id_accessor="$accessor"),
        ),
    )


def userpass(_: Surroundings) -> Area:
    user = write("auth/userpass/users/ada$n", password_hash=PASSWORD_HASH, **TOKEN_LIMITS)
    member = login("auth/userpass/login/ada$n", password=PASSWORD)
    older_name = write(user.path, password_hash=PASSWORD_HASH, bound_cidrs=NETWORK).only("bound_cidrs")
    blank = [member.denied(f"password {text!r}", password=text).fixed() for text in ("", " ")]
    return Area(
        (APP_POLICY, mount("auth/userpass")),
        (
            Scenario((user,), logins(member.fixed())),
            Scenario((user.fixed(),), (member, member.denied("another password", password="guessed"))),
            Scenario((older_name,), logins(member.fixed())),
            Scenario((user.fixed(), write(f"{user.path}/password", password_hash=PASSWORD_HASH)), (*blank,)),
            Scenario((user.fixed(), write(f"{user.path}/policies", token_policies=["app"])), (member.fixed(),)),
        ),
    )


def cert(_: Surroundings) -> Area:
    authority = Authority()

    def present(name: str) -> Step:
        names = [
            x509.DNSName(f"{name}.example.test"),
            x509.RFC822Name(f"{name}@example.test"),
            x509.UniformResourceIdentifier(f"spiffe://example.test/{name}"),
        ]
        extension = x509.UnrecognizedExtension(x509.ObjectIdentifier(_EXTENSION), b"\x0c\x03" + name.encode())
        certificate = authority.issue(name, unit=name, names=names, more=[extension])
        return Step("auth/cert/login", {"name": "web$n"}, token="", certificate=certificate).fixed()

    member, denied_step = present("web"), present("bad").denied("another certificate")
    role = write("auth/cert/certs/web$n", certificate=authority.pem)
    constraints = {
        "allowed_names": "web",
        "allowed_common_names": "web",
        "allowed_dns_sans": "web.example.test",
        "allowed_email_sans": "web@example.test",
        "allowed_uri_sans": "spiffe://example.test/web",
        "allowed_organizational_units": "web",
        "required_extensions": f"{_EXTENSION}:web",
    }
    restricted = role.sending(allowed_common_names=["web"], **TOKEN_LIMITS)
    crl = write("auth/cert/crls/main$n", crl=authority.revoke(denied_step.certificate))
    organization = role.sending(allowed_organizations=["Example"]).only("allowed_organizations")
    return Area(
        (APP_POLICY, mount("auth/cert")),
        (
            Scenario((restricted,), logins(member, denied_step)),
            *(
                Scenario((role.sending(**{name: [value]}).only(name),), (member, denied_step))
                for name, value in constraints.items()
            ),
            Scenario((organization,), (denied_step,), in_vault=False),
            Scenario((restricted.fixed(),), (member.varied(), denied_step.varied())),
            Scenario((role.fixed(), crl), (member, denied_step)),
        ),
    )


AREAS = (approle, userpass, cert)
