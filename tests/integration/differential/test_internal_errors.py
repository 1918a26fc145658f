"""The failures for which Vault returns status 500."""

from support.differential import Servers

CLOSED = "127.0.0.1:1"
DATABASE = {
    "plugin_name": "postgresql-database-plugin",
    "connection_url": f"postgresql://admin:secret@{CLOSED}/app",
    "allowed_roles": "app",
}
UNCONFIGURED = (
    "auth/approle/login",
    "auth/aws/roletag-denylist/absent",
    "auth/azure/rotate-root",
    "auth/gcp/config/rotate-root",
    "auth/github/login",
    "auth/ldap/login/ada",
    "cubbyhole/empty",
    "database/reset/absent",
    "database/rotate-root/absent",
    "gcp/config/rotate-root",
    "ldap/rotate-root",
    "pki/issuer/absent/revoke",
    "pki/key/absent",
    "sys/capabilities",
    "sys/decode-token",
)
SIGNING = (
    *("root/sign-intermediate", "sign-verbatim", "sign-verbatim/app", "sign/app", "sign/absent", "issue/app"),
    *(f"issuer/default/{action}" for action in ("sign-intermediate", "sign-verbatim", "sign/app", "issue/app")),
)


def test_internal_errors(servers: Servers) -> None:
    with servers.compare("internal-errors") as api:
        for name in ("approle", "aws", "azure", "gcp", "github", "jwt", "kerberos", "ldap", "oidc", "userpass"):
            api.post(f"sys/auth/{name}", type=name)
        for name in ("database", "gcp", "ldap", "pki", "rabbitmq", "transit"):
            api.post(f"sys/mounts/{name}", type=name)

        for path in UNCONFIGURED:
            api.reject(path)
        for path in ("pki/cert/crl", "pki/cert/delta-crl", "transit/backup/absent", "transit/byok-export/a/b"):
            api.get(path, error="")
        api.reject("auth/azure/config", resource="https://example.test")
        api.reject("auth/github/login", token="a")
        api.reject("auth/kerberos/login", authorization="Negotiate AAAA")
        api.reject("auth/ldap/login/ada", password="a")
        api.reject("auth/userpass/login/ada")
        api.reject("sys/decode-token", encoded_token="YQ")
        api.reject("sys/decode-token", encoded_token="YQ", otp="ab")
        api.post("identity/oidc/introspect")
        api.reject("pki/config/acme", enabled=True)
        api.reject("ldap/config", bindpass="a")
        api.reject("ldap/role/app", deletion_ldif="a")
        api.post("database/roles/orphan", db_name="absent", creation_statements="SELECT 1")
        api.get("database/creds/orphan", error="")
        api.post("transit/keys/generated")
        for action in ("import", "import_version"):
            api.reject(f"transit/keys/generated/{action}", ciphertext="AAAA")
        api.post("sys/mounts/other", type="pki")
        csr = api.post("other/intermediate/generate/internal", common_name="a", key_type="ec")["data.csr"]
        for path in ("root/sign-intermediate", "sign-verbatim", "issuer/a/sign-intermediate", "issuer/a/sign-verbatim"):
            api.reject(f"pki/{path}", csr=csr, common_name="a")
        api.post("pki/roles/app", allow_any_name=True)
        for path in SIGNING:
            api.reject(f"pki/{path}")
        for server in servers.all:
            root = {"common_name": "a", "key_type": "ec"}
            assert server.send("POST", "pki/root/generate/internal", root).status == 200
        for path in SIGNING:
            api.reject(f"pki/{path}")

        api.reject("auth/jwt/config", jwks_url=f"https://{CLOSED}/keys")
        api.reject("auth/oidc/config", oidc_discovery_url=f"https://{CLOSED}")
        api.reject("database/config/closed", **DATABASE)
        for server in servers.all:  # the warnings about these connections differ
            for path, body in {
                "database/config/closed": {**DATABASE, "verify_connection": False},
                "database/roles/app": {"db_name": "closed", "creation_statements": "SELECT '{{name}}{{password}}'"},
                "auth/github/config": {"organization": "a", "organization_id": 1, "base_url": f"https://{CLOSED}/"},
                "rabbitmq/config/connection": {
                    "connection_uri": f"https://{CLOSED}",
                    "username": "a",
                    "password": "b",
                    "verify_connection": False,
                },
                "rabbitmq/roles/app": {"tags": "management"},
                "ldap/config": {"url": f"ldaps://{CLOSED}", "binddn": "cn=a", "bindpass": "b"},
            }.items():
                assert server.send("POST", path, body).status < 300, path
        api.get("database/creds/app", error="")
        api.get("rabbitmq/creds/app", error="")
        api.reject("auth/github/login", token="a")
        api.reject("ldap/static-role/app", username="app", dn="cn=app", rotation_period="1h")
