"""The auth methods that accept another service's token: JWT, OIDC, Kubernetes and GitHub."""

import json
import time
from collections.abc import Mapping
from dataclasses import replace
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import jwt
from support.empty_values.areas.common import APP_POLICY, TOKEN_LIMITS, Surroundings, at, logins, sign
from support.empty_values.scenarios import Area, Outcome, Scenario, Step, login, mount, read, write
from support.fakes.github import GitHub
from support.fakes.issuer import Issuer, issuer
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.inputs.client_certificates import Authority

_CALLBACK = "https://app.example.test/callback"
_BINDINGS = {
    "user_claim": "sub",
    "bound_audiences": ["app"],
    "bound_subject": "web",
    "bound_claims": {"team": "shop", "env": ["test", "prod"]},
}
_DENIED_CLAIMS: Mapping[str, Any] = {"aud": "other", "sub": "other", "team": "other", "env": "other"}


def _claims(provider: Issuer) -> dict[str, Any]:
    now = int(time.time())
    times = {"iat": now, "nbf": now, "exp": now + 7200}
    return {"iss": provider.url, "aud": "app", "sub": "web", "team": "shop", "env": "prod", **times}


def jwt_method(surroundings: Surroundings) -> Area:
    provider = surroundings.stack.enter_context(issuer())
    claims = _claims(provider)

    def probes(path: str) -> tuple[Step, ...]:
        member = login(f"{path}/login", role="web$n", jwt=provider.token(**claims)).fixed()
        changes = {**_DENIED_CLAIMS, "iss": "other", "exp": claims["iat"] - 7200}
        tokens = {f"another {name}": provider.token(**claims | {name: value}) for name, value in changes.items()}
        for name in ("aud", "team"):
            tokens[f"no {name}"] = provider.token(**{key: value for key, value in claims.items() if key != name})
        tokens["another key"] = Issuer().token(**claims)
        return logins(member, *(member.denied(label, jwt=token) for label, token in tokens.items()))

    keys = {"jwt_validation_pubkeys": [provider.pem()], "jwt_supported_algs": ["ES256"], "bound_issuer": provider.url}
    role = write("auth/jwt/role/web$n", role_type="jwt", **_BINDINGS, **TOKEN_LIMITS)
    own_mount = (mount("auth/jwt$n"), write("auth/jwt$n/config", **keys), at(role, "auth/jwt$n/role/web$n").fixed())
    member, _, denied_step, *_ = probes("auth/jwt")
    other_algorithm = own_mount[1].sending(jwt_supported_algs=["ES384"]).only("jwt_supported_algs")
    bearer = read("auth/token/lookup-self", token=provider.token(**claims)).denied("a JWT as a token").fixed()
    explain = write("auth/jwt/explain/web$n", jwt=provider.token(**claims))
    return Area(
        (APP_POLICY, mount("auth/jwt"), write("auth/jwt/config", **keys)),
        (
            Scenario((role,), probes("auth/jwt")),
            Scenario((role.fixed(),), (member.varied(), denied_step.varied())),
            Scenario(own_mount, probes("auth/jwt$n")),
            Scenario((own_mount[0], other_algorithm, own_mount[2]), (probes("auth/jwt$n")[0].denied("ES256"),)),
            Scenario((role.fixed(), write("auth/jwt/config/bearer", roles=[])), (bearer, explain), in_vault=False),
        ),
    )


def oidc(surroundings: Surroundings) -> Area:
    provider = surroundings.stack.enter_context(issuer())
    client = {"oidc_client_id": "app", "oidc_client_secret": "secret", "jwt_supported_algs": ["ES256"]}
    config = write("auth/oidc$n/config", oidc_discovery_url=provider.url, **client)
    role = write("auth/oidc$n/role/web", allowed_redirect_uris=[_CALLBACK], **_BINDINGS, **TOKEN_LIMITS)
    start = replace(
        login("auth/oidc$n/oidc/auth_url", role="web", redirect_uri=_CALLBACK, client_nonce="mine"),
        saves={"url": "data.auth_url"},
        inspect=lambda response: {"gets a URL": bool((response.body.get("data") or {}).get("auth_url"))},
    )

    def finish(**changes: Any) -> Step:
        def consent(variables: Mapping[str, str]) -> str:
            query = dict(parse_qsl(urlsplit(variables.get("url", "")).query))
            provider.id_token = provider.token(**_claims(provider) | changes, nonce=query.get("nonce"))
            return query.get("state", "none")

        body = {"state": consent, "code": "code", "client_nonce": "mine"}
        return Step("auth/oidc$n/oidc/callback", body, method="GET", token="", after=(start,)).fixed()

    elsewhere = replace(start.denied("elsewhere", redirect_uri="https://other.example.test/"), outcome=Outcome.DIFFERS)
    denied_steps = [finish(**{name: value}).denied(f"another {name}") for name, value in _DENIED_CLAIMS.items()]
    probes = (*logins(finish(), *denied_steps), elsewhere.fixed())
    another_client = finish().denied("another client", client_nonce="other").varied()
    return Area(
        (APP_POLICY,),
        (
            Scenario((mount("auth/oidc$n"), config, role), probes),
            Scenario((mount("auth/oidc$n"), config.fixed(), role.fixed()), (elsewhere, another_client)),
        ),
    )


def _answer_as_kubernetes(request: ReceivedRequest) -> tuple[int, bytes]:
    """Review a token by its claims. Each namespace has its name as the label `team`."""
    if request.method == "GET":
        name = request.path.rpartition("/")[2]
        return 200, json.dumps({"kind": "Namespace", "metadata": {"name": name, "labels": {"team": name}}}).encode()
    review = json.loads(request.body)["spec"]
    claims = jwt.decode(review["token"], options={"verify_signature": False})
    audiences = [name for name in review.get("audiences") or claims["aud"] if name in claims["aud"]]
    status = {"authenticated": bool(audiences), "audiences": audiences, "user": {"username": claims["sub"], "uid": "1"}}
    return 200, json.dumps({"status": status}).encode()


def kubernetes(surroundings: Surroundings) -> Area:
    url = surroundings.stack.enter_context(stub_http_server(_answer_as_kubernetes, "application/json"))

    def present(name: str = "web", namespace: str = "shop", audience: str = "app", issuer: str = "cluster") -> Step:
        account = {"kubernetes.io": {"namespace": namespace, "serviceaccount": {"name": name, "uid": "1"}}}
        token = sign(iss=issuer, aud=[audience], sub=f"system:serviceaccount:{namespace}:{name}", **account)
        return login("auth/kubernetes$n/login", role="web", jwt=token).fixed()

    server = {"kubernetes_host": url, "kubernetes_ca_cert": Authority().pem, "disable_local_ca_jwt": True}
    checks = {"issuer": "cluster", "disable_iss_validation": False, "token_reviewer_jwt": sign(sub="reviewer")}
    config = write("auth/kubernetes$n/config", **server, **checks)
    role = write("auth/kubernetes$n/role/web", bound_service_account_names=["web"], audience="app", **TOKEN_LIMITS)
    by_name = role.sending(bound_service_account_namespaces=["shop"])
    selector = {"bound_service_account_namespace_selector": '{"matchLabels": {"team": "shop"}}'}
    other_key = config.sending(pem_keys=[Issuer().pem()]).only("pem_keys")
    denied_steps = [
        present(**{name: "other"}).denied(f"another {name}") for name in ("name", "namespace", "audience", "issuer")
    ]
    probes = logins(present(), *denied_steps)
    enable = mount("auth/kubernetes$n")
    return Area(
        (APP_POLICY,),
        (
            Scenario((enable, config, by_name), probes),
            Scenario((enable, config.fixed(), role.sending(**selector).only(*selector)), probes),
            Scenario((enable, other_key, by_name.fixed()), (present().denied("another key"),)),
            Scenario((enable, config.fixed(), by_name.fixed()), (present().varied(), denied_steps[0].varied())),
        ),
    )


def github(surroundings: Surroundings) -> Area:
    url = surroundings.stack.enter_context(stub_http_server(GitHub().answer, "application/json"))
    config = write("auth/github$n/config", organization="Acme", organization_id=7, base_url=f"{url}/", **TOKEN_LIMITS)
    member = login("auth/github$n/login", token="ghp_ada").fixed()
    denied_step = member.denied("another organization", token="ghp_eve")
    unused_team = write("auth/github$n/map/teams/ops", value="ops")
    unused_user = write("auth/github$n/map/users/eve", value="eve")
    return Area(
        (APP_POLICY,),
        (Scenario((mount("auth/github$n"), config, unused_team, unused_user), logins(member, denied_step.varied())),),
    )


AREAS = (jwt_method, oidc, kubernetes, github)
