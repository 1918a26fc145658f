"""Entities, groups, MFA and the OIDC provider."""

from dataclasses import replace

from support.empty_values.areas.common import Surroundings, at
from support.empty_values.scenarios import NETWORK, Area, Scenario, Step, login, mount, read, survives, write

_CALLBACK = "https://app.example.test/callback"
_METHOD = (mount("auth/approle"), read("sys/auth/approle", saves={"accessor": "data.accessor"}))


def _saving(variable: str, step: Step, field: str = "data.id") -> Step:
    return replace(step, saves={variable: field}, label=variable).fixed()


def _person(name: str, *policies: str, suffix: str = "$n") -> tuple[Step, ...]:
    """Return the writes for a login with an entity, whose ID is in the variable with this name.

    It is an AppRole, because a password's hash would take most of the time.
    """
    own = name + suffix
    alias = write("identity/entity-alias", name=own, mount_accessor="$accessor", canonical_id=f"${name}")
    role = write(f"auth/approle/role/{own}", bind_secret_id=False, secret_id_bound_cidrs=NETWORK)
    return (
        role.fixed(),
        write(f"{role.path}/role-id", role_id=own).fixed(),
        _saving(name, write(f"identity/entity/name/{own}", policies=list(policies))),
        _saving(f"{name}_alias", alias),
    )


def _log_in(name: str) -> Step:
    return login("auth/approle/login", role_id=f"{name}$n").fixed()


def entities(_: Surroundings) -> Area:
    """Ada must not get the policy of the entity `admin`, nor lose her own."""
    ada = _person("ada", "app")
    admin = _saving("admin", write("identity/entity/name/admin$n", policies=["admin"]))
    spare = _saving("spare", write("identity/entity/name/spare$n"))
    others = tuple(survives(read(f"identity/entity/id/${name}")) for name in ("admin", "ada"))
    probes = (_log_in("ada"), *others)
    alias = {"name": "ada$n", "mount_accessor": "$accessor", "canonical_id": "$ada"}
    changes = [
        write("identity/entity", id="$ada", name="ada$n", policies=["app"]),
        write("identity/entity/id/$ada", policies=["app"]),
        write("identity/entity/name/ada$n", policies=["app"]),
        write("identity/entity/batch-delete", entity_ids=["$spare"]),
        write("identity/entity/merge", from_entity_ids=["$spare"], to_entity_id="$ada"),
        write("identity/persona", id="$ada", name="ada$n"),
        write("identity/persona/id/$ada", name="ada$n"),
        write("identity/lookup/entity", name="ada$n"),
    ]
    for route in ("identity/entity-alias", "identity/alias"):
        changes += [Step(route, alias | {"id": "$ada_alias"}), Step(f"{route}/id/$ada_alias", alias)]
    removals = [write(f"sys/person-removal/{route}", person="spare$n") for route in ("search", "preview", "start")]
    restoration = write("sys/person-removal/restore", person="spare$n")
    disabled = write("identity/entity/id/$ada", disabled=True).only("disabled")
    return Area(
        _METHOD,
        (
            *(Scenario((*ada, admin, spare, change), probes) for change in changes),
            *(Scenario((*ada, admin, spare, removal), probes, in_vault=False) for removal in removals),
            Scenario((*ada, admin, spare, removals[-1], restoration), probes, in_vault=False),
            Scenario((*ada, disabled), (_log_in("ada").denied("disabled"),)),
        ),
    )


def groups(_: Surroundings) -> Area:
    """Ada must not become a member of the group `admins`."""
    admin = _saving("admin", write("identity/entity/name/admin$n"))
    inner = _saving("inner", write("identity/group/name/inner$n", member_entity_ids=["$admin"]))
    members = {"policies": ["admin"], "member_entity_ids": ["$admin"], "member_group_ids": ["$inner"]}
    group = _saving("group", write("identity/group/name/admins$n", **members))
    external = _saving("group", write("identity/group/name/admins$n", type="external", policies=["admin"]))
    alias = write("identity/group-alias", name="admins$n", mount_accessor="$accessor", canonical_id="$group")
    changes = (
        (group.varied(),),
        (group, write("identity/group", id="$group", **members)),
        (group, write("identity/group/id/$group", **members)),
        (group, write("identity/lookup/group", name="admins$n")),
        (external, alias),
        (external, _saving("alias", alias), at(alias, "identity/group-alias/id/$alias")),
    )
    return Area(_METHOD, tuple(Scenario((*_person("ada"), admin, inner, *own), (_log_in("ada"),)) for own in changes))


def mfa(_: Surroundings) -> Area:
    """A login that needs a second factor succeeds, but gets no token."""
    totp = write("identity/mfa/method/totp", issuer="Example", qr_size=0)
    method = _saving("method", totp, "data.method_id")
    group = _saving("group", write("identity/group/name/staff$n", member_entity_ids=["$ada"]))
    nobody = _saving("nobody", write("identity/entity", name="nobody"))
    nobody_group = _saving("nobody_group", write("identity/group", name="nobody"))
    enforcement = write("identity/mfa/login-enforcement/staff$n", mfa_method_ids=["$method"])
    others = {"identity_entity_ids": ["$nobody"], "identity_group_ids": ["$nobody_group"]}
    targets = {
        "auth_method_accessors": ["$accessor"],
        "auth_method_types": ["approle"],
        "identity_entity_ids": ["$ada"],
        "identity_group_ids": ["$group"],
    }
    ada = (*_person("ada"), group)
    enforced = (*ada, enforcement.sending(identity_entity_ids=["$ada"]).fixed())
    own_secret = {"method_id": "$method", "entity_id": "$ada"}
    generate = write("identity/mfa/method/totp/admin-generate", **own_secret)
    first_factor = _saving("request", _log_in("ada"), "auth.mfa_requirement.mfa_request_id")
    guess = login("sys/mfa/validate", mfa_request_id="$request", mfa_payload={"$method": ["000000"]})
    guess = replace(guess, after=(first_factor,)).denied("another code")
    token = _saving("token", _log_in("ada"), "auth.client_token")
    return Area(
        (*_METHOD, method, nobody, nobody_group),
        (
            Scenario((*ada, enforcement.sending(identity_entity_ids=["$ada"])), (_log_in("ada"),)),
            *(
                Scenario((*ada, enforcement.sending(**others | {name: value}).only(name)), (_log_in("ada"),))
                for name, value in targets.items()
            ),
            Scenario((*enforced, generate), (_log_in("ada"), guess)),
            Scenario(
                (*enforced, generate.fixed(), write("identity/mfa/method/totp/admin-destroy", **own_secret)),
                (_log_in("ada"), guess.fixed()),
            ),
            Scenario(
                (
                    *ada,
                    _saving("method", totp, "data.method_id").varied(),
                    at(totp, f"{totp.path}/$method"),
                    enforced[-1],
                ),
                (_log_in("ada"),),
            ),
            Scenario(
                (*ada, token),
                (Step("identity/mfa/method/totp/generate", {"method_id": "$method"}).denied("without an entity"),),
            ),
        ),
    )


def oidc_provider(_: Surroundings) -> Area:
    """Only ada may get a code, only for the client `app`, and only at its address."""
    policy = write("sys/policies/acl/oidc", policy='path "identity/oidc/*" { capabilities = ["read", "update"] }')
    people: list[Step] = []
    for name in ("ada", "bob"):
        people += _person(name, "oidc", suffix="")
        people.append(_saving(f"{name}_token", login("auth/approle/login", role_id=name), "auth.client_token"))
    key = write("identity/oidc/key/signer", algorithm="ES256", allowed_client_ids=["*"])
    assignment = write("identity/oidc/assignment/staff$n", entity_ids=["$ada"])
    client = write("identity/oidc/client/app$n", key="signer", redirect_uris=[_CALLBACK], assignments=["staff$n"])
    credentials = read(client.path, saves={"client": "data.client_id", "secret": "data.client_secret"}).fixed()
    provider = write("identity/oidc/provider/main$n", allowed_client_ids=["$client"])
    request = {"scope": "openid", "response_type": "code", "state": "state", "nonce": "nonce"}
    authorize = Step(
        f"{provider.path}/authorize",
        {"client_id": "$client", "redirect_uri": _CALLBACK, **request},
        token="$ada_token",
        saves={"code": "code"},
    ).fixed()
    bob = replace(authorize, token="$bob_token").denied("another entity")
    elsewhere = authorize.denied("another address", redirect_uri="https://other.example.test/")
    grant = {"grant_type": "authorization_code", "code": "$code", "redirect_uri": _CALLBACK, "client_id": "$client"}
    exchange = Step(f"{provider.path}/token", grant | {"client_secret": "$secret"}, token="", after=(authorize,))
    thief = exchange.denied("another secret", client_secret="guessed")
    challenged = authorize.sending(code_challenge="a" * 43, code_challenge_method="plain")
    no_verifier = replace(exchange, after=(challenged,)).denied("another verifier", code_verifier="b" * 43)
    writes = (assignment, client, credentials, provider)
    fixed = tuple(step.fixed() for step in writes)
    other_client = provider.sending(allowed_client_ids=["other"]).only("allowed_client_ids")
    own_key = write("identity/oidc/key/own$n", algorithm="ES256", allowed_client_ids=["other"])
    role = write("identity/oidc/role/web$n", key="signer", client_id="app", ttl="1h")
    sign = read("identity/oidc/token/web$n", token="$ada_token", saves={"jwt": "data.token"}).fixed()
    introspect = Step(
        "identity/oidc/introspect",
        {"token": "$jwt", "client_id": "other"},
        inspect=lambda response: {"is active": response.body.get("active") is True},
    )
    return Area(
        (policy, *_METHOD, *people, key),
        (
            Scenario(writes, (authorize, bob, elsewhere, thief.fixed())),
            Scenario((*fixed[:3], other_client), (authorize.denied("another client"),)),
            Scenario(fixed, (bob.varied(), elsewhere.varied(), exchange, thief, no_verifier)),
            Scenario((own_key, role.sending(key="own$n").fixed()), (sign.denied("another client"),)),
            Scenario((own_key.fixed(), write(f"{own_key.path}/rotate", verification_ttl="1h"))),
            Scenario((role, sign), (introspect,)),
        ),
    )


AREAS = (entities, groups, mfa, oidc_provider)
