"""The auth methods: configuration, roles, and logins against local providers."""

import base64
import json
import time
from pathlib import Path
from typing import Any

from support.differential import Servers, Session
from support.fakes.issuer import issuer
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.inputs.client_certificates import Authority
from support.servers import slapd

METHODS = "userpass approle jwt oidc cert ldap kubernetes aws azure gcp github radius kerberos"
TTL = {"token_ttl": "1h"}
NOWHERE = "http://127.0.0.1:1"


def test_auth_methods(servers: Servers, tmp_path: Path) -> None:
    with servers.compare("auth-methods") as api:
        for method in METHODS.split():
            api.post(f"sys/auth/{method}", type=method)
        compare_userpass(api)
        compare_approle(api)
        compare_jwt(api)
        compare_kubernetes(api)
        compare_clouds(api)
        with slapd.slapd(tmp_path) as directory:
            compare_ldap(api, directory)
        api.get("auth/cert/config")
        api.configure("auth/cert/config", disable_binding=False)
        api.crud("auth/cert/certs", {"certificate": Authority().pem}, TTL)
        api.configure("auth/github/config", organization="example", organization_id=1, base_url=f"{NOWHERE}/")
        api.configure("auth/github/map/teams/ops", value="a,b")
        api.get("auth/github/map/teams/absent")
        api.configure("auth/radius/config", host="127.0.0.1", secret="a-long-shared-secret")
        api.crud("auth/radius/users", {"policies": "a"}, {"policies": "b"})


def log_in(api: Session, path: str, /, **body: Any) -> None:
    login = api.request("POST", path, body, token="")
    api.get("auth/token/lookup-self", token=login["auth.client_token"])
    api.request("POST", "auth/token/renew-self", {}, token=login["auth.client_token"])
    api.get(f"identity/entity/id/{login['auth.entity_id']}")


def compare_userpass(api: Session) -> None:
    api.crud("auth/userpass/users", {"password": "long-password"}, TTL)
    api.post("auth/userpass/users/ada", password=12345678901234)
    log_in(api, "auth/userpass/login/ada", password="12345678901234")
    api.reject("auth/userpass/login/ada", "invalid username or password", password="wrong")


def compare_approle(api: Session) -> None:
    api.crud("auth/approle/role", {"token_policies": "app"}, TTL)
    role = "auth/approle/role/web"
    api.post(role, token_policies="app")
    role_id = api.get(f"{role}/role-id")["data.role_id"]
    secret_id = api.post(f"{role}/secret-id", metadata='{"a": "b"}')["data.secret_id"]
    api.post(f"{role}/secret-id/lookup", secret_id=secret_id)
    log_in(api, "auth/approle/login", role_id=role_id, secret_id=secret_id)
    api.post(f"{role}/secret-id/destroy", secret_id=secret_id)
    api.reject("auth/approle/login", "invalid role or secret ID", role_id=role_id, secret_id=secret_id)
    for setting in ("policies", "token-ttl", "secret-id-ttl", "secret-id-num-uses", "bind-secret-id", "period"):
        api.get(f"{role}/{setting}")


def compare_jwt(api: Session) -> None:
    api.get("auth/jwt/config", error="")
    with issuer() as provider:
        api.configure("auth/jwt/config", jwt_validation_pubkeys=[provider.pem().strip()])
        role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "app"}
        api.crud("auth/jwt/role", role, {"role_type": "jwt", **TTL})
        api.post("auth/jwt/role/web", **role)
        token = provider.token(sub="ada", aud="app", iat=int(time.time()), exp=int(time.time()) + 3600)
        log_in(api, "auth/jwt/login", role="web", jwt=token)
        api.post("auth/jwt/role/grouped", groups_claim="groups", **role)
        api.reject("auth/jwt/login", role="grouped", jwt=token)
    browser = {"user_claim": "sub", "bound_audiences": "app", "allowed_redirect_uris": f"{NOWHERE}/callback"}
    api.configure("auth/oidc/role/browser", **browser)

    def discover(request: ReceivedRequest) -> tuple[int, bytes]:
        return 200, json.dumps({"issuer": url, "jwks_uri": f"{url}/keys", "keys": []}).encode()

    with stub_http_server(discover) as url:
        api.post("auth/oidc/config", oidc_discovery_url=url)  # a provider that has no keys yet


def compare_kubernetes(api: Session) -> None:
    now, subject = int(time.time()), "system:serviceaccount:shop-1:web"
    pod = {"namespace": "shop-1", "serviceaccount": {"name": "web", "uid": "uid-1"}}
    claims = {"aud": ["api"], "iat": now, "nbf": now, "exp": now + 3600, "sub": subject, "kubernetes.io": pod}
    parts = ({"alg": "RS256"}, {"iss": "kubernetes/serviceaccount", **claims}, "unsigned")
    token = ".".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts)
    review = {"status": {"authenticated": True, "audiences": ["api"], "user": {"username": subject, "uid": "uid-1"}}}
    with stub_http_server(lambda _: (201, json.dumps(review).encode())) as url:
        api.configure(
            "auth/kubernetes/config", kubernetes_host=url, kubernetes_ca_cert=Authority().pem, disable_local_ca_jwt=True
        )
        role = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop-*", "audience": "api"}
        api.crud("auth/kubernetes/role", role, TTL)
        api.post("auth/kubernetes/role/web", **role)
        log_in(api, "auth/kubernetes/login", role="web", jwt=token)


def compare_clouds(api: Session) -> None:
    """Only records are written: no request here makes a server contact a cloud."""
    endpoints = dict.fromkeys(("endpoint", "sts_endpoint", "iam_endpoint"), NOWHERE)
    api.configure("auth/aws/config/client", access_key="test", secret_key="test", sts_region="us-east-1", **endpoints)
    api.configure("auth/aws/config/identity", iam_alias="role_id")
    api.configure("auth/aws/config/identity", iam_metadata=None)
    principal = "arn:aws:iam::123456789012:user/web"
    role = {"auth_type": "iam", "bound_iam_principal_arn": principal, "resolve_aws_unique_ids": False}
    api.crud("auth/aws/role", role, TTL)
    api.configure("auth/azure/config", tenant_id="tenant", resource=NOWHERE)
    api.crud("auth/azure/role", {"bound_service_principal_ids": "a"}, TTL)
    api.get("auth/gcp/config")
    api.configure("auth/gcp/config", iam_alias="unique_id")
    api.crud("auth/gcp/role", {"type": "gce", "bound_projects": "shop"}, TTL)


def compare_ldap(api: Session, directory: slapd.Slapd) -> None:
    settings = {
        "url": directory.secure,
        "certificate": directory.certificate,
        "binddn": slapd.SEARCHER,
        "bindpass": slapd.PASSWORDS["searcher"],
        "userdn": f"ou=people,{slapd.BASE}",
        "userattr": "uid",
    }
    api.get("auth/ldap/config")
    api.configure("auth/ldap/config", **settings)
    api.crud("auth/ldap/groups", {"policies": "a"}, {"policies": "b"})
    api.crud("auth/ldap/users", {"policies": "a"}, {"groups": "b"})
    log_in(api, "auth/ldap/login/bob", password=slapd.PASSWORDS["bob"])
    api.post("auth/ldap/config", **settings, upndomain="example.com", username_as_alias=True)
    api.configure("auth/kerberos/config/ldap", **settings)
    api.crud("auth/kerberos/groups", {"policies": "a"}, {"policies": "b"})
