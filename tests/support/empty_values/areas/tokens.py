"""Tokens, token roles, access keys and leases."""

from dataclasses import replace

from support.differential.comparison import Response
from support.empty_values.areas.common import APP_POLICY, PASSWORD, PASSWORD_HASH, Surroundings, at
from support.empty_values.effects import HOUR_S
from support.empty_values.scenarios import NETWORK, Area, Effects, Scenario, Step, login, mount, read, survives, write

_ROLE = "auth/token/roles/web$n"
_LIMITS = {
    "policies": ["app"],
    "ttl": "1h",
    "explicit_max_ttl": "3h",
    "num_uses": 9,
    "no_default_policy": True,
    "renewable": False,
}
_CREATOR = 'path "auth/token/*" { capabilities = ["read", "update", "sudo"] }'
_SAVES = {"token": "auth.client_token", "accessor": "auth.accessor"}


def tokens(_: Surroundings) -> Area:
    parent = Step("auth/token/create", {"policies": ["creator", "app"]}, saves={"parent": "auth.client_token"})
    create = Step("auth/token/create", _LIMITS)
    creations = [at(create, f"auth/token/{route}") for route in ("create", "create-orphan")]
    creations += [replace(step, token="$parent", label="as an ordinary login") for step in creations]
    with_role = at(create, "auth/token/create/web$n")
    limits = {"token_bound_cidrs": NETWORK, "token_explicit_max_ttl": "3h", "token_num_uses": 9, "renewable": False}
    role = write(_ROLE, allowed_policies=["app"], token_no_default_policy=True, **limits)
    plain = write(with_role.path).fixed()
    admin = plain.denied("another policy", policies=["admin"])
    lists = {
        "allowed_policies_glob": ["ap*"],
        "disallowed_policies": ["admin"],
        "disallowed_policies_glob": ["adm*"],
    }
    aliases = role.sending(allowed_entity_aliases=["web"]).only("allowed_entity_aliases")
    return Area(
        (APP_POLICY, write("sys/policies/acl/creator", policy=_CREATOR), parent),
        (
            *(Scenario((step,)) for step in creations),
            Scenario((role,), (plain, admin)),
            Scenario((role.fixed(), with_role)),
            Scenario((write(_ROLE).fixed(), with_role)),
            *(Scenario((write(_ROLE, **{name: value}).only(name),), (admin,)) for name, value in lists.items()),
            Scenario((aliases,), (plain.denied("another alias", entity_alias="other"),)),
            Scenario((write(_ROLE, bound_cidrs=NETWORK).only("bound_cidrs"),), (plain.sending(policies=["app"]),)),
        ),
    )


def _describe_access_key(response: Response) -> Effects:
    data = response.body["data"]
    hours = data["ttl"] / HOUR_S or float("inf")
    return {"key hours": hours, **{f"has the policy {name}": 1 for name in data["policies"] if name.strip(", ")}}


def access_keys(_: Surroundings) -> Area:
    limits = {"policies": ["app"], "ttl": "1h"}
    create = Step("auth/token/access-key", limits, saves={"accessor": "data.accessor"}, never_cleared=("policies",))
    with_role = Step("auth/token/access-key/web$n", saves=create.saves)
    lookup = Step("auth/token/lookup-accessor", {"accessor": "$accessor"}, inspect=_describe_access_key).fixed()
    role = write(_ROLE, allowed_policies=["app"], token_explicit_max_ttl="3h").fixed()
    return Area(
        (APP_POLICY,),
        (Scenario((create,), (lookup,), in_vault=False), Scenario((role, with_role), (lookup,), in_vault=False)),
    )


def token_operations(_: Surroundings) -> Area:
    """An empty token or accessor must not select the caller's own token."""
    caller = Step("auth/token/create", {"policies": ["creator"], "ttl": "1h"}, saves={"caller": "auth.client_token"})
    target = Step("auth/token/create", {"policies": ["app"], "ttl": "1h"}, label="the target", saves=_SAVES)
    created = (caller.fixed(), target.fixed())
    own_token = survives(read("auth/token/lookup-self", token="$caller"))
    by_token, by_accessor = {"token": "$token"}, {"accessor": "$accessor"}
    increment = {"increment": "2h"}
    requests = {
        **dict.fromkeys(("lookup", "revoke", "revoke-orphan"), by_token),
        **dict.fromkeys(("lookup-accessor", "revoke-accessor"), by_accessor),
        "renew": by_token | increment,
        "renew-accessor": by_accessor | increment,
        "renew-self": increment,
    }

    def list_rights(response: Response) -> Effects:
        return {f"reports {name}": 1 for name in response.body["data"].get("capabilities", ()) if name != "deny"}

    questions = {"": by_token, "-accessor": by_accessor, "-self": {}}
    capabilities = [
        Step(f"sys/capabilities{suffix}", {"paths": ["sys/seal"], **body}, inspect=list_rights)
        for suffix, body in questions.items()
    ]
    return Area(
        (APP_POLICY, write("sys/policies/acl/creator", policy=_CREATOR)),
        (
            *(
                Scenario((*created, Step(f"auth/token/{route}", body, token="$caller")), (own_token,))
                for route, body in requests.items()
            ),
            Scenario(created, tuple(capabilities)),
        ),
    )


def leases(_: Surroundings) -> Area:
    """An empty lease or prefix must not revoke another one."""

    def log_in(name: str) -> Step:
        step = login(f"auth/userpass/login/{name}", password=PASSWORD)
        return replace(step, saves={name: "auth.client_token"}).fixed()

    def issue(name: str) -> Step:
        return Step(f"ssh/creds/{name}", {"ip": "192.0.2.1"}, saves={name: "lease_id"}).fixed()

    logged_in = (log_in("ada"), log_in("bob"))
    bob = survives(read("auth/token/lookup-self", token="$bob"))
    issued = (issue("first"), issue("second"))
    second = survives(write("sys/leases/lookup", lease_id="$second"))
    setup = (
        mount("auth/userpass"),
        mount("ssh"),
        *(write(f"auth/userpass/users/{name}", password_hash=PASSWORD_HASH) for name in ("ada", "bob")),
        *(
            write(f"ssh/roles/{name}", key_type="otp", default_user="ada", cidr_list="192.0.2.0/24")
            for name in ("first", "second")
        ),
    )
    scenarios = [Scenario(issued, (write("sys/leases/lookup", lease_id="$first"),))]
    for folder in ("sys", "sys/leases"):
        revocations = (write(f"{folder}/revoke", lease_id="$first", sync=True), write(f"{folder}/revoke/$first"))
        scenarios += [Scenario((*issued, step), (second,)) for step in revocations]
        renewals = (write(f"{folder}/renew", lease_id="$first"), write(f"{folder}/renew/$first"))
        scenarios.append(Scenario(issued, tuple(step.denied("not renewable") for step in renewals)))
        for route, body in (("revoke-prefix", {"sync": True}), ("revoke-force", {})):
            scenarios.append(Scenario((*logged_in, Step(f"{folder}/{route}/auth/userpass/login/ada", body)), (bob,)))
    return Area(setup, tuple(scenarios))


AREAS = (tokens, access_keys, token_operations, leases)
