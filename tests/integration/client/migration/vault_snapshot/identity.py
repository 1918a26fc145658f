"""Entities, groups, MFA, identity tokens and the OIDC provider."""

import base64
import time
from contextlib import ExitStack
from datetime import datetime
from typing import Any
from urllib.parse import parse_qs, urlsplit

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.hazmat.primitives.twofactor.totp import TOTP
from support.vault.vault_snapshots import Api, RaftVault

PASSWORD = "first-password"
USERS = ("ann", "disabled", "merged", "totp", "duo", "slashed")
ALGORITHMS = ("RS256", "ES384", "EdDSA")
CALLBACK = "http://127.0.0.1:1/callback"
POLICY = """
path "identity/oidc/token/*" { capabilities = ["read"] }
path "sys/policies/acl/{{identity.entity.metadata.may_read}}" { capabilities = ["read"] }
"""
INTERN_POLICY = """
path "reviews/*" { capabilities = ["read"] }
path "reviews/{{identity.entity.metadata.team}}/*" { capabilities = ["deny"] }
"""


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    vault.write("sys/policies/acl/staff", policy=POLICY)
    for path in ("staff", "staff-local"):
        vault.write(f"sys/auth/{path}", type="userpass", local=path.endswith("local"))
    accessor = vault.read("sys/auth")["staff/"]["accessor"]
    logins = {}
    for mount, name in (*(("staff", name) for name in USERS), ("staff-local", "local")):
        vault.write(f"auth/{mount}/users/{name}", password=PASSWORD)
        logins[name] = vault.write(f"auth/{mount}/login/{name}", password=PASSWORD)["auth"]
    ids = {name: auth["entity_id"] for name, auth in logins.items()}
    vault.write(f"identity/entity/id/{ids['ann']}", name="Ann", metadata={"may_read": "staff"}, policies="Own")
    (alias,) = vault.read(f"identity/entity/id/{ids['ann']}")["aliases"]
    vault.write(f"identity/entity-alias/id/{alias['id']}", custom_metadata={"desk": "7"})
    vault.write(f"identity/entity/id/{ids['disabled']}", disabled=True)
    vault.write(f"identity/entity/id/{ids['slashed']}", name="/sales/eve")
    ids["survivor"] = vault.write("identity/entity", name="survivor", policies="staff")["data"]["id"]
    vault.write("identity/entity/merge", from_entity_ids=[ids["merged"]], to_entity_id=ids["survivor"])

    def group(name: str, **body: Any) -> str:
        return vault.write("identity/group", name=name, **body)["data"]["id"]

    groups = {"inner": group("inner", member_entity_ids=[ids["ann"]], metadata={"floor": "2"})}
    groups["external"] = group("external", type="external")
    groups["outer"] = group("outer", member_group_ids=[groups["inner"], groups["external"]], policies="staff")
    vault.write("identity/group-alias", name="Sales", mount_accessor=accessor, canonical_id=groups["external"])
    held = {"ids": ids, "groups": groups, "tokens": {name: auth["client_token"] for name, auth in logins.items()}}
    return held | _fill_jwt(vault) | _fill_mfa(vault, ids) | _fill_oidc(vault, ids["ann"], held["tokens"]["ann"])


def _fill_jwt(vault: RaftVault) -> dict[str, Any]:
    """Create aliases that are spelled differently from the claims that they match."""
    key = ec.generate_private_key(ec.SECP256R1())
    pem = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    vault.write("sys/policies/acl/intern", policy=INTERN_POLICY)
    vault.write("sys/auth/staff-jwt", type="jwt")
    vault.write("auth/staff-jwt/config", jwt_validation_pubkeys=[pem])
    vault.write("auth/staff-jwt/role/r", role_type="jwt", user_claim="sub", groups_claim="groups", bound_audiences="a")
    accessor = vault.read("sys/auth")["staff-jwt/"]["accessor"]
    for kind, name, body in (
        ("entity", "Former-Employee", {"disabled": True}),
        ("entity", "Intern", {"policies": "intern", "metadata": {"team": "eu/sales"}}),
        ("group", "Contractors", {"type": "external", "policies": "contractor"}),
    ):
        owner = vault.write(f"identity/{kind}", name=name, **body)["data"]["id"]
        vault.write(f"identity/{kind}-alias", name=name, mount_accessor=accessor, canonical_id=owner)
    return {"jwt_key": key}


def _fill_mfa(vault: RaftVault, ids: dict[str, str]) -> dict[str, Any]:
    totp = vault.write("identity/mfa/method/totp", issuer="company", method_name="app", algorithm="SHA256", digits=8)
    duo = vault.write("identity/mfa/method/duo", integration_key="i", secret_key="s", api_hostname="127.0.0.1:1")
    methods = {"totp": totp["data"]["method_id"], "duo": duo["data"]["method_id"]}
    enrolled = vault.write("identity/mfa/method/totp/admin-generate", method_id=methods["totp"], entity_id=ids["totp"])
    vault.write(f"identity/mfa/method/totp/{methods['totp']}", issuer="company", method_name="app", digits=6)
    for name, method in methods.items():
        vault.write(f"identity/mfa/login-enforcement/{name}", mfa_method_ids=[method], identity_entity_ids=[ids[name]])
    return {"methods": methods, "seed": parse_qs(urlsplit(enrolled["data"]["url"]).query)["secret"][0]}


def _fill_oidc(vault: RaftVault, entity_id: str, token: str) -> dict[str, Any]:
    vault.write("identity/oidc/config", issuer="https://127.0.0.1:1")
    signed = []
    for algorithm in ALGORITHMS:
        vault.write(f"identity/oidc/key/{algorithm}", algorithm=algorithm, allowed_client_ids=["*"])
        vault.write(f"identity/oidc/role/{algorithm}", key=algorithm, template='{"who": {{identity.entity.name}}}')
        signed.append(vault.read(f"identity/oidc/token/{algorithm}", token=token)["token"])
        vault.write(f"identity/oidc/key/{algorithm}/rotate")
        signed.append(vault.read(f"identity/oidc/token/{algorithm}", token=token)["token"])
    vault.write("identity/oidc/scope/who", template='{"who": {{identity.entity.name}}}', description="The name")
    vault.write("identity/oidc/assignment/ann", entity_ids=[entity_id])
    vault.write("identity/oidc/client/wiki", redirect_uris=[CALLBACK], assignments=["ann"], id_token_ttl="1h")
    vault.write("identity/oidc/client/cli", client_type="public", key="EdDSA", assignments=["allow_all"])
    client = vault.read("identity/oidc/client/wiki")
    vault.write("identity/oidc/provider/sso", allowed_client_ids=[client["client_id"]], scopes_supported=["who"])
    vault.write("identity/oidc/provider/default", allowed_client_ids=[client["client_id"]])
    return {"signed": signed, "client": client}


def _log_in(api: Api, name: str, mount: str = "staff", **options: Any) -> Any:
    return api.request("POST", f"auth/{mount}/login/{name}", {"password": PASSWORD}, token="", **options)


def _select(data: dict[str, Any], names: str) -> dict[str, Any]:
    """Return some fields, with lists sorted and all empty values equal."""
    values = {name: data.get(name) or None for name in names.split()}
    return {name: sorted(value) if isinstance(value, list) else value for name, value in values.items()}


def _verify(token: str, jwks: Any) -> Any:
    key = jwt.PyJWKSet.from_dict(jwks)[jwt.get_unverified_header(token)["kid"]]
    return jwt.decode(token, key, options={"verify_aud": False, "verify_iat": False})


class TestIdentity:
    @pytest.mark.parametrize("name", ["ann", "disabled", "survivor", "local", "slashed"])
    def test_an_entity_matches_vault(self, cluster: Api, vault: RaftVault, held: Any, name: str) -> None:
        actual, expected = (api.read(f"identity/entity/id/{held['ids'][name]}") for api in (cluster, vault))
        fields = "id name metadata policies disabled direct_group_ids inherited_group_ids merged_entity_ids"
        assert _select(actual, fields) == _select(expected, fields)
        assert datetime.fromisoformat(actual["creation_time"]) == datetime.fromisoformat(expected["creation_time"])
        fields = "id name mount_accessor mount_path metadata custom_metadata local"
        assert [_select(alias, fields) for alias in actual["aliases"]] == [_select(expected["aliases"][0], fields)]

    @pytest.mark.parametrize("name", ["inner", "outer", "external"])
    def test_a_group_matches_vault(self, cluster: Api, vault: RaftVault, name: str) -> None:
        actual, expected = (api.read(f"identity/group/name/{name}") for api in (cluster, vault))
        fields = "id type metadata policies member_entity_ids member_group_ids parent_group_ids modify_index"
        assert _select(actual, fields) == _select(expected, fields)
        fields = "id name mount_accessor"
        assert _select(actual["alias"], fields) == _select(expected["alias"], fields)

    def test_old_tokens_have_the_policies_of_their_entities(self, cluster: Api, held: Any) -> None:
        assert cluster.read("sys/policies/acl/staff", token=held["tokens"]["ann"])["policy"] == POLICY
        lookup = cluster.read("auth/token/lookup-self", token=held["tokens"]["merged"])
        assert (lookup["entity_id"], lookup["identity_policies"]) == (held["ids"]["survivor"], ["staff"])

    def test_a_login_finds_its_entity(self, cluster: Api, held: Any) -> None:
        for name, mount in (("ann", "staff"), ("slashed", "staff"), ("local", "staff-local")):
            assert _log_in(cluster, name, mount).json()["auth"]["entity_id"] == held["ids"][name]

    def test_a_disabled_entity_stays_disabled(self, cluster: Api, held: Any) -> None:
        assert _log_in(cluster, "disabled").status_code == 403
        assert cluster.request("GET", "auth/token/lookup-self", token=held["tokens"]["disabled"]).status_code == 403

    def test_a_login_in_another_letter_case_gets_the_same_restrictions(
        self, cluster: Api, vault: RaftVault, held: Any
    ) -> None:
        def log_in(api: Api, subject: str) -> Any:
            now = int(time.time())
            claims = {"sub": subject, "groups": ["CONTRACTORS"], "aud": "a", "iat": now, "exp": now + 600}
            body = {"role": "r", "jwt": jwt.encode(claims, jwt.Key.load(held["jwt_key"], "ES256"))}
            return api.request("POST", "auth/staff-jwt/login", body, token="")

        for api in (vault, cluster):
            assert not log_in(api, "former-employee").ok
            token = log_in(api, "INTERN").json()["auth"]["client_token"]
            assert sorted(api.read("auth/token/lookup-self", token=token)["identity_policies"]) == [
                "contractor",
                "intern",
            ]
            paths = {"paths": ["reviews/eu/other/a", "reviews/eu/sales/a"]}
            granted = api.call("POST", "sys/capabilities-self", paths, token=token)["data"]
            assert [granted[path] for path in paths["paths"]] == [["read"], ["deny"]]
        first, second = (log_in(cluster, name).json()["auth"]["entity_id"] for name in ("new", "NEW"))
        assert first != second, "an alias that was not imported is case-sensitive"

    def test_the_enrolled_authenticator_is_still_required_and_accepted(self, cluster: Api, held: Any) -> None:
        assert not _log_in(cluster, "totp").json()["auth"]["client_token"]
        code = TOTP(base64.b32decode(held["seed"]), 8, SHA256(), 30).generate(int(time.time())).decode()
        response = _log_in(cluster, "totp", headers={"X-Vault-MFA": f"{held['methods']['totp']}:{code}"})
        assert response.json()["auth"]["client_token"]

    def test_an_unsupported_mfa_method_blocks_the_login(self, cluster: Api, held: Any, imported: Any) -> None:
        assert not (_log_in(cluster, "duo").json().get("auth") or {}).get("client_token")
        assert _log_in(cluster, "duo", headers={"X-Vault-MFA": f"{held['methods']['duo']}:123456"}).status_code == 403
        (finding,) = imported.findings(f"identity/mfa/method/{held['methods']['duo']}")
        assert finding["severity"] == "withheld"

    def test_old_identity_tokens_still_verify(self, cluster: Api, held: Any) -> None:
        jwks = cluster.call("GET", "identity/oidc/.well-known/keys", token="")
        for token in held["signed"]:
            assert _verify(token, jwks)["who"] == "Ann"
            assert cluster.write("identity/oidc/introspect", token=token)["active"]

    @pytest.mark.parametrize("algorithm", ALGORITHMS)
    def test_new_identity_tokens_verify_with_vaults_keys(
        self, cluster: Api, vault: RaftVault, held: Any, algorithm: str
    ) -> None:
        jwks = vault.call("GET", "identity/oidc/.well-known/keys", token="")
        for _ in range(2):  # Vault has published the next key too
            claims = _verify(
                cluster.read(f"identity/oidc/token/{algorithm}", token=held["tokens"]["ann"])["token"], jwks
            )
            assert (claims["iss"], claims["who"]) == ("https://127.0.0.1:1/v1/identity/oidc", "Ann")
            cluster.write(f"identity/oidc/key/{algorithm}/rotate")

    @pytest.mark.parametrize(
        "path", ["key/RS256", "role/RS256", "scope/who", "assignment/ann", "client/wiki", "client/cli"]
    )
    def test_an_oidc_object_matches_vault(self, cluster: Api, vault: RaftVault, path: str) -> None:
        actual, expected = (api.read(f"identity/oidc/{path}") for api in (cluster, vault))
        assert _select(actual, " ".join(expected)) == _select(expected, " ".join(expected))

    def test_an_oidc_client_logs_users_in_with_its_old_secret(self, cluster: Api, vault: RaftVault, held: Any) -> None:
        client, provider = held["client"], "identity/oidc/provider/sso"
        common = {"client_id": client["client_id"], "redirect_uri": CALLBACK}
        request = {**common, "scope": "openid who", "response_type": "code", "state": "s", "nonce": "n"}
        code = cluster.call("POST", f"{provider}/authorize", request, token=held["tokens"]["ann"])["code"]
        exchange = {
            **common,
            "grant_type": "authorization_code",
            "code": code,
            "client_secret": client["client_secret"],
        }
        id_token = cluster.call("POST", f"{provider}/token", exchange, token="")["id_token"]
        assert _verify(id_token, vault.call("GET", f"{provider}/.well-known/keys"))["who"] == "Ann"
        assert cluster.read("identity/oidc/provider/default")["allowed_client_ids"] == [client["client_id"]]

    def test_every_identity_record_is_accounted_for(self, imported: Any) -> None:
        findings = imported.findings("identity/") + imported.findings("sys/login-mfa") + imported.findings("sys/mfa")
        assert [finding for finding in findings if finding["severity"] == "left_out"] == []
