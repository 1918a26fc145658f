"""Conformance samples for the built-in engines."""

from support.fakes.issuer import Issuer
from support.inputs.client_certificates import Authority
from support.node.memoized_compute import asked_by_an_operator

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.aws import AwsMethod
from holdfast.auth.azure import AzureMethod
from holdfast.auth.cert import CertMethod
from holdfast.auth.gcp.engine import GcpMethod
from holdfast.auth.github import GithubMethod
from holdfast.auth.jwt import JwtMethod
from holdfast.auth.kerberos import KerberosMethod
from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.auth.ldap import LdapMethod
from holdfast.auth.radius import RadiusMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.tokens.cubbyhole import CubbyholeEngine
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import Conflict, FailedPrecondition, InvalidArgument, NotFound, Unauthenticated

SECRET = {"password": "hunter-2-hunter"}

_RESOURCE_POLICY = (
    '{"Version": "2012-10-17", "Statement":'
    ' {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::000000000000:role/x"}, "Action": "*", "Resource": "*"}}'
)

KV = Conformance(
    KvEngine,
    [
        Sample("read", "data/app/db", rejected=NotFound),
        Sample("update", "data/app/db", {"data": SECRET, "options": {"cas": 0}}),
        Sample("update", "data/app/db", {"data": SECRET, "options": {"cas": 0}}, rejected=Conflict),
        Sample("update", "data/app/db", {"data": SECRET, "colour": "red"}, rejected=InvalidArgument),
        Sample("create", "data/app/db", {"data": {"user": "admin"}}),
        Sample("read", "data/app/db", {"version": "1"}),
        Sample("patch", "data/app/db", {"data": {"user": None, "password": "hunter-3-hunter"}}),
        Sample("read", "subkeys/app/db", {"depth": 1}),
        Sample("delete", "data/app/db"),
        Sample("update", "undelete/app/db", {"versions": [3]}),
        Sample("update", "delete/app/db", {"versions": "1"}),
        Sample("update", "destroy/app/db", {"versions": [2]}),
        Sample("update", "metadata/app/db", {"max_versions": 2, "custom_metadata": {"owner": "web"}}),
        Sample("patch", "metadata/app/db", {"max_versions": 3, "custom_metadata": {"owner": None, "team": "web"}}),
        Sample("update", "data/app/db", {"data": {"a": [1, 2.5, None]}}),
        Sample("read", "metadata/app/db"),
        Sample("update", "metadata/app", {"delete_version_after": "1h", "cas_required": True}),
        Sample("list", "metadata/app", answers={"keys": ["db"]}),
        Sample("list", "metadata/", {"limit": 1}),
        Sample("list", "metadata/", {"details": True, "recursive": True, "deleted": False}),
        Sample("update", "attributes/app/db", {"enabled": False, "content_type": "json", "tags": {"env": "test"}}),
        Sample("read", "data/app/db", rejected=FailedPrecondition),
        Sample("update", "attributes/app/db", {"enabled": True}),
        Sample("update", "data/app/db", {"text": "hunter-4-hunter", "version_id": "4" * 32, "stages": ["NEXT"]}),
        Sample("read", "data/app/db", {"stage": "NEXT", "details": True}),
        Sample("update", "stages/app/db", {"stage": "AWSCURRENT", "move_to": "4" * 32}, rejected=InvalidArgument),
        Sample("update", "stages/app/db", {"stage": "NEXT", "remove_from": "4" * 32}),
        Sample("update", "validate-resource-policy", {"policy": "{}"}),
        Sample("update", "resource-policy/app/db", {"policy": "{}"}, rejected=InvalidArgument),
        Sample("update", "resource-policy/app/db", {"policy": _RESOURCE_POLICY}),
        Sample("read", "resource-policy/app/db", answers={"policy": _RESOURCE_POLICY}),
        Sample("delete", "resource-policy/app/db"),
        Sample("update", "random-password", {"length": 8, "exclude_punctuation": True}),
        Sample("update", "rotation/app/db", rejected=InvalidArgument),
        Sample("update", "rotators/default", {"type": "http"}, rejected=InvalidArgument),
        Sample("update", "rotators/default", {"type": "password"}),
        Sample("read", "rotators/default", answers={"type": "password"}),
        Sample("list", "rotators", answers={"keys": ["default"]}),
        Sample("update", "rotation/app/db", {"after_days": 30}, answers={"step": "createSecret"}),
        Sample("update", "rotation/app/db", rejected=FailedPrecondition),
        Sample("read", "rotation/app/db", answers={"enabled": True}),
        Sample("delete", "rotation/app/db"),
        Sample("delete", "rotators/default"),
        Sample("delete", "metadata/app/db", {"recovery_window": "7d"}),
        Sample("update", "data/app/db", {"data": SECRET}, rejected=FailedPrecondition),
        Sample("update", "recover/app/db"),
        Sample("read", "backup/app/db"),
        Sample("update", "restore", {"backup": "AAAA"}, rejected=InvalidArgument),
        Sample("update", "purge/app/db", {"deleted": True}, rejected=NotFound),
        Sample("update", "purge/app/db"),
        Sample("update", "data/app/db", {"binary": "AAEC"}),
        Sample("delete", "metadata/app/db"),
        Sample("read", "data/app/db", rejected=NotFound),
        Sample(
            "update",
            "import/app/db",
            {"versions": [{"version": 7, "data": SECRET}], "created_time": "2020-01-01T00:00:00Z"},
        ),
        Sample("update", "import/app/db", {"versions": [{"version": 7, "data": SECRET}]}, rejected=Conflict),
        Sample(
            "update",
            "import",
            {"secrets": [{"path": f"many/{name}", "versions": [{"version": 1, "data": SECRET}]} for name in "ab"]},
            answers={"imported": 2},
        ),
        Sample("create", "config", {"max_versions": 2}),
        Sample("update", "config", {"cas_required": True}),
        Sample("read", "config"),
        Sample("update", "data/app/db", {"data": SECRET}, rejected=InvalidArgument),
    ],
)

PLAIN_KV = Conformance(
    lambda: KvEngine().variant({"version": "1"}),
    [
        Sample("read", "app/db", rejected=NotFound),
        Sample("update", "app/db", {}, rejected=InvalidArgument),
        Sample("create", "app/db", SECRET),
        Sample("update", "app/db", {"user": "admin"}),
        Sample("read", "app/db", answers={"user": "admin"}),
        Sample("list", "app", {"limit": 1}, answers={"keys": ["db"]}),
        Sample("list", "", {"recursive": True}, answers={"keys": ["app/db"]}),
        Sample("delete", "app/db"),
        Sample("read", "app/db", rejected=NotFound),
    ],
    options={"version": "1"},
    context=asked_by_an_operator,
)

CUBBYHOLE = Conformance(
    CubbyholeEngine,
    [
        Sample("read", "a/b", rejected=NotFound),
        Sample("update", "a/b", {"x": "hunter-2-hunter"}),
        Sample("read", "a/b", answers={"x": "hunter-2-hunter"}),
        Sample("list", "a", answers={"keys": ["b"]}),
        Sample("delete", "a/b"),
    ],
)

_PASSWORD = "correct horse battery"

USERPASS = Conformance(
    UserpassMethod,
    [
        Sample("update", "users/alice", {"password": _PASSWORD, "token_policies": "web"}),
        Sample("read", "users/alice"),
        Sample("list", "users", answers={"keys": ["alice"]}),
        Sample("update", "login/alice", {"password": _PASSWORD}),
        Sample("update", "login/alice", {"password": "another horse"}, rejected=Unauthenticated),
        Sample("update", "users/alice/password", {"password": "another horse"}),
        Sample("update", "users/alice/policies", {"token_policies": "db"}),
        Sample("delete", "users/alice"),
    ],
)

_SIGNER = Issuer()
_SHOWN = _SIGNER.token(sub="build-7", aud="holdfast", nbf=1, exp=4_000_000_000)

JWT = Conformance(
    JwtMethod,
    [
        Sample("update", "login", {"role": "ci", "jwt": _SHOWN}, rejected=Unauthenticated),
        Sample("update", "config", {"jwt_validation_pubkeys": [_SIGNER.pem()]}),
        Sample("read", "config", answers={"bound_issuer": ""}),
        Sample("update", "role/ci", {"user_claim": "sub", "bound_audiences": "holdfast", "token_policies": "ci"}),
        Sample("update", "role/ci", {"bound_claims": {"env": "prod"}, "groups_claim": "groups"}),
        Sample("update", "login", {"role": "ci", "jwt": _SHOWN}, rejected=Unauthenticated),
        Sample("update", "config/bearer", {"roles": []}),
        Sample("read", "config/bearer", answers={"roles": []}),
        Sample("update", "explain/ci", {"jwt": _SHOWN}, answers={"accepted": False}),
        Sample("update", "role/ci", {"bound_claims": {}}),
        Sample("update", "login", {"role": "ci", "jwt": _SHOWN}, rejected=Unauthenticated),  # it has no groups claim
        Sample("update", "role/ci", {"groups_claim": ""}),
        Sample("update", "login", {"role": "ci", "jwt": _SHOWN}),
        Sample("read", "role/ci", answers={"user_claim": "sub"}),
        Sample("update", "oidc/auth_url", {"role": "ci", "redirect_uri": "http://localhost"}, rejected=InvalidArgument),
        Sample("read", "oidc/callback", {"state": "x", "code": "y"}, rejected=Unauthenticated),
        Sample("update", "oidc/callback", {"state": "x", "code": "y"}, rejected=Unauthenticated),
        Sample("update", "oidc/poll", {"state": "x"}, rejected=Unauthenticated),
        Sample("list", "role", answers={"keys": ["ci"]}),
        Sample("delete", "role/ci"),
    ],
)

KUBERNETES = Conformance(  # test_kubernetes_login.py uses a real API server
    KubernetesMethod,
    [
        Sample("read", "config", rejected=NotFound),
        Sample("update", "login", {"role": "web", "jwt": "a.b.c"}, rejected=FailedPrecondition),
        Sample("update", "config", {"kubernetes_host": "https://"}, rejected=InvalidArgument),
        Sample("update", "config", {"kubernetes_host": "https://kubernetes.example.com"}),
        Sample("read", "config", answers={"kubernetes_host": "https://kubernetes.example.com"}),
        Sample("update", "role/web", {"bound_service_account_names": "web"}, rejected=InvalidArgument),
        Sample(
            "update", "role/web",
            {"bound_service_account_names": "web", "bound_service_account_namespaces": "*", "audience": "holdfast"},
        ),
        Sample("read", "role/web", answers={"bound_service_account_names": ["web"]}),
        Sample("list", "role", answers={"keys": ["web"]}),
        Sample("delete", "role/web"),
        Sample("update", "login", {"role": "web", "jwt": "a.b.c"}, rejected=Unauthenticated),
    ],
)  # fmt: skip

_AUTHORITY = Authority()

CERT = Conformance(  # test_certificate_login.py presents certificates
    CertMethod,
    [
        Sample("read", "config", answers={"disable_binding": False}),
        Sample("update", "config", {"enable_identity_alias_metadata": True}),
        Sample("update", "certs/web", {"certificate": "none"}, rejected=InvalidArgument),
        Sample("update", "certs/web", {"certificate": _AUTHORITY.pem, "allowed_dns_sans": "*.example.com"}),
        Sample("read", "certs/web", answers={"allowed_dns_sans": ["*.example.com"]}),
        Sample("list", "certs", answers={"keys": ["web"]}),
        Sample("update", "crls/main", {"crl": _AUTHORITY.revoke()}),
        Sample("read", "crls/main", answers={"serials": {}}),
        Sample("list", "crls", answers={"keys": ["main"]}),
        Sample("delete", "crls/main"),
        Sample("update", "login", {"name": "web"}, rejected=Unauthenticated),
        Sample("delete", "certs/web"),
    ],
)

AWS = Conformance(  # test_aws_login.py uses moto's server
    AwsMethod,
    [
        Sample("update", "config/rotate-root", rejected=FailedPrecondition),
        *(
            sample
            for name in ("identity-accesslist", "identity-whitelist", "roletag-denylist", "roletag-blacklist")
            for sample in (
                Sample("update", f"config/tidy/{name}", {"safety_buffer": "1h"}),
                Sample("read", f"config/tidy/{name}", answers={"safety_buffer": 3600}),
                Sample("delete", f"config/tidy/{name}"),
                Sample("update", f"tidy/{name}"),
            )
        ),
        Sample("read", "config/client", rejected=NotFound),
        Sample("update", "config/client", {"sts_endpoint": "sts.example.com"}, rejected=InvalidArgument),
        Sample("update", "config/client", {"sts_endpoint": "http://127.0.0.1:1", "secret_key": _PASSWORD}),
        Sample("read", "config/client", answers={"sts_endpoint": "http://127.0.0.1:1"}),
        Sample("update", "config/identity", {"iam_alias": "unique_id"}),
        Sample("read", "config/identity", answers={"iam_alias": "unique_id", "ec2_alias": "role_id"}),
        Sample("update", "config/certificate/eu", {"aws_public_cert": _AUTHORITY.pem}),
        Sample("read", "config/certificate/eu"),
        Sample("list", "config/certificates", answers={"keys": ["eu"]}),
        Sample("delete", "config/certificate/eu"),
        Sample("update", "config/sts/123456789012", {"sts_role": "arn:aws:iam::123456789012:role/look"}),
        Sample("read", "config/sts/123456789012"),
        Sample("list", "config/sts", answers={"keys": ["123456789012"]}),
        Sample("delete", "config/sts/123456789012"),
        Sample("update", "role/web", {"bound_ami_id": "ami-1"}, rejected=InvalidArgument),
        Sample("update", "role/web", {"auth_type": "ec2", "bound_ami_id": "ami-1"}),
        Sample("read", "role/web", answers={"bound_ami_id": ["ami-1"]}),
        Sample("list", "role", answers={"keys": ["web"]}),
        Sample("list", "roles", answers={"keys": ["web"]}),
        Sample("update", "role/web/tag", {"instance_id": "i-1"}, rejected=FailedPrecondition),
        Sample("update", "role/web", {"auth_type": "ec2", "role_tag": "holdfast"}),
        Sample("update", "role/web/tag", {"instance_id": "i-1"}, answers={"tag_key": "holdfast"}),
        Sample("delete", "role/web"),
        Sample("list", "roletag-denylist", rejected=NotFound),
        Sample("update", "roletag-denylist/v1:taken-back"),
        Sample("read", "roletag-denylist/v1:taken-back"),
        Sample("list", "roletag-denylist", answers={"keys": ["v1:taken-back"]}),
        Sample("delete", "roletag-denylist/v1:taken-back"),
        Sample("list", "identity-accesslist", rejected=NotFound),
        Sample("read", "identity-accesslist/i-1", rejected=NotFound),
        Sample("delete", "identity-accesslist/i-1"),
        Sample("list", "identity-whitelist", rejected=NotFound),
        Sample("read", "identity-whitelist/i-1", rejected=NotFound),
        Sample("delete", "identity-whitelist/i-1"),
        Sample("update", "roletag-blacklist/absent", rejected=InvalidArgument),
        Sample("read", "roletag-blacklist/v1:taken-back", rejected=NotFound),
        Sample("delete", "roletag-blacklist/v1:taken-back"),
        Sample("list", "roletag-blacklist", rejected=NotFound),
        Sample("update", "login", {"role": "web", "identity": "e30=", "signature": "AA=="}, rejected=Unauthenticated),
        Sample("delete", "config/client"),
    ],
)

AZURE = Conformance(  # test_auth_azure_gcp.py has keys to fetch
    AzureMethod,
    [
        Sample("update", "rotate-root", rejected=FailedPrecondition),
        Sample("read", "config", rejected=NotFound),
        Sample("update", "login", {"role": "web", "jwt": _SHOWN}, rejected=FailedPrecondition),
        Sample(
            "update", "config", {"tenant_id": "t", "resource": "x", "jwks_url": "http://x"}, rejected=InvalidArgument
        ),
        Sample("update", "config", {"tenant_id": "t", "resource": "x", "jwks_url": "http://127.0.0.1:1"}),
        Sample("read", "config", answers={"tenant_id": "t"}),
        Sample("update", "role/web", {"bound_locations": "eastus"}),
        Sample("update", "role/web", {"bound_resource_groups": "shop"}),
        Sample("read", "role/web", answers={"bound_resource_groups": ["shop"]}),
        Sample("list", "role", answers={"keys": ["web"]}),
        Sample("delete", "role/web"),
        Sample("update", "login", {"role": "web", "jwt": _SHOWN}, rejected=Unauthenticated),
        Sample("delete", "config"),
    ],
)

GCP = Conformance(  # as above
    GcpMethod,
    [
        Sample("update", "config/rotate-root", rejected=FailedPrecondition),
        Sample("read", "config", rejected=NotFound),
        Sample("update", "config", {"custom_endpoint": {"api": "ftp://x"}}, rejected=InvalidArgument),
        Sample("update", "config", {"custom_endpoint": {"api": "http://127.0.0.1:1"}, "iam_alias": "unique_id"}),
        Sample("read", "config", answers={"iam_alias": "unique_id"}),
        Sample("update", "role/web", {"type": "iam"}, rejected=InvalidArgument),
        Sample("update", "role/web", {"type": "gce", "bound_projects": "shop"}),
        Sample("update", "role/web/labels", {"add": "a:b,c:d", "remove": "c"}),
        Sample("update", "role/web/service-accounts", {"add": "a@b"}, rejected=InvalidArgument),
        Sample("read", "role/web", answers={"bound_projects": ["shop"], "bound_labels": {"a": "b"}}),
        Sample("list", "role", answers={"keys": ["web"]}),
        Sample("list", "roles", answers={"keys": ["web"]}),
        Sample("delete", "role/web"),
        Sample("update", "login", {"role": "web", "jwt": _SHOWN}, rejected=Unauthenticated),
    ],
)

RADIUS = Conformance(  # test_radius_login.py uses a real server
    RadiusMethod,
    [
        Sample("read", "config", rejected=NotFound),
        Sample("update", "login/ada", {"password": _PASSWORD}, rejected=FailedPrecondition),
        Sample("update", "config", {"host": "127.0.0.1"}, rejected=InvalidArgument),
        Sample("update", "config", {"host": "127.0.0.1", "port": 1, "secret": _PASSWORD, "read_timeout": 1}),
        Sample("read", "config", answers={"host": "127.0.0.1"}),
        Sample("update", "users/ada", {"policies": "ops"}),
        Sample("read", "users/ada", answers={"policies": ["ops"]}),
        Sample("list", "users", answers={"keys": ["ada"]}),
        Sample("delete", "users/ada"),
        Sample("update", "login", {"username": "ada ", "password": _PASSWORD}, rejected=Unauthenticated),
    ],
)

GITHUB = Conformance(  # test_auth_github.py fakes GitHub's API
    GithubMethod,
    [
        Sample("read", "config", rejected=NotFound),
        Sample("update", "login", {"token": _PASSWORD}, rejected=InvalidArgument),
        Sample("update", "login", {"token": "ghp_1"}, rejected=FailedPrecondition),
        Sample("update", "config", {"organization": "acme", "base_url": "ftp://x"}, rejected=InvalidArgument),
        Sample("update", "config", {"organization": "acme", "organization_id": 7, "base_url": "http://127.0.0.1:1"}),
        Sample("read", "config", answers={"organization_id": 7}),
        Sample("update", "map/teams/Dev", {"value": "dev"}),
        Sample("read", "map/teams/dev", answers={"key": "dev", "value": "dev"}),
        Sample("list", "map/teams", answers={"keys": ["dev"]}),
        Sample("delete", "map/teams/dev"),
        Sample("update", "map/users/ada", {"value": "ops"}),
        Sample("read", "map/users/ada", answers={"value": "ops"}),
        Sample("list", "map/users", answers={"keys": ["ada"]}),
        Sample("delete", "map/users/ada"),
    ],
)

KEYTAB = (  # of HTTP/vault.example.com in EXAMPLE.COM, without a key
    "BQIAAAA1AAIAC0VYQU1QTEUuQ09NAARIVFRQABF2YXVsdC5leGFtcGxlLmNvbQAAAAEAAAAAAQASAAA="
)

KERBEROS = Conformance(  # test_kerberos_login.py has tickets of a real server
    KerberosMethod,
    [
        Sample("read", "login"),
        Sample("read", "config", rejected=NotFound),
        Sample("update", "login", {"authorization": "Negotiate YQ=="}, rejected=FailedPrecondition),
        Sample("update", "config", {"keytab": KEYTAB, "service_account": "HTTP/x"}, rejected=InvalidArgument),
        Sample("update", "config", {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com"}),
        Sample("read", "config", answers={"service_account": "HTTP/vault.example.com"}),
        Sample("read", "config/ldap", rejected=NotFound),
        Sample("update", "config/ldap", {"url": "ldaps://127.0.0.1:1", "userdn": "dc=example"}),
        Sample("read", "config/ldap", answers={"userdn": "dc=example"}),
        Sample("update", "groups/ops", {"policies": "ops"}),
        Sample("read", "groups/ops", answers={"policies": ["ops"]}),
        Sample("list", "groups", answers={"keys": ["ops"]}),
        Sample("delete", "groups/ops"),
        Sample("update", "login", {"authorization": "Bearer x"}, rejected=Unauthenticated),
    ],
)

LDAP = Conformance(  # test_ldap_login.py uses a real directory
    LdapMethod,
    [
        Sample("update", "config/rotate-root", rejected=FailedPrecondition),
        Sample("read", "config", rejected=NotFound),
        Sample("update", "login/ada", {"password": _PASSWORD}, rejected=FailedPrecondition),
        Sample(
            "update", "config", {"url": "http://ldap.example.com", "userdn": "dc=example"}, rejected=InvalidArgument
        ),
        Sample("update", "config", {"url": "ldaps://127.0.0.1:1", "userdn": "dc=example", "bindpass": _PASSWORD}),
        Sample("read", "config", answers={"userattr": "cn", "starttls": False}),
        Sample("update", "groups/ops", {"policies": "ops"}),
        Sample("read", "groups/ops", answers={"policies": ["ops"]}),
        Sample("list", "groups", answers={"keys": ["ops"]}),
        Sample("update", "users/ada", {"policies": "own", "groups": "ops"}),
        Sample("read", "users/ada", answers={"policies": ["own"], "groups": "ops"}),
        Sample("list", "users", answers={"keys": ["ada"]}),
        Sample("delete", "users/ada"),
        Sample("delete", "groups/ops"),
    ],
)

_SECRET_ID = "correct-horse-battery"

_ROLE_PARAMETERS = {
    "bind_secret_id": True,
    "bound_cidr_list": "10.0.0.0/8",
    "secret_id_bound_cidrs": "10.0.0.0/8",
    "local_secret_ids": False,
    "secret_id_num_uses": 5,
    "secret_id_ttl": "20m",
    "policies": "ci",
    "period": "0s",
    "token_bound_cidrs": "10.0.0.0/8",
    "token_ttl": "1h",
    "token_max_ttl": "2h",
    "token_explicit_max_ttl": "3h",
    "token_no_default_policy": True,
    "token_num_uses": 4,
    "token_period": "0s",
    "token_policies": "ci",
    "token_type": "service",
}

APPROLE = Conformance(
    ApproleMethod,
    [
        Sample("update", "role/ci", {"token_policies": "ci", "secret_id_num_uses": 3}),
        Sample("read", "role/ci"),
        Sample("list", "role", answers={"keys": ["ci"]}),
        Sample("update", "role/ci", {"bind_secret_id": False}, rejected=InvalidArgument),
        Sample("update", "role/ci/role-id", {"role_id": "ci-role"}),
        Sample("read", "role/ci/role-id", answers={"role_id": "ci-role"}),
        *(
            sample
            for name, value in _ROLE_PARAMETERS.items()
            for path in [f"role/ci/{name.replace('_', '-')}"]
            for sample in (Sample("update", path, {name: value}), Sample("read", path), Sample("delete", path))
        ),
        Sample("update", "role/ci/secret-id", {"ttl": "10m", "metadata": {"host": "a"}}),
        Sample("update", "role/ci/custom-secret-id", {"secret_id": _SECRET_ID, "num_uses": 1}),
        Sample("list", "role/ci/secret-id"),
        Sample("update", "role/ci/secret-id/lookup", {"secret_id": _SECRET_ID}),
        Sample("update", "login", {"role_id": "ci-role", "secret_id": "another"}, rejected=Unauthenticated),
        Sample("update", "login", {"role_id": "ci-role", "secret_id": _SECRET_ID}),
        Sample("update", "login", {"role_id": "ci-role", "secret_id": _SECRET_ID}, rejected=Unauthenticated),
        Sample("update", "role/ci/custom-secret-id", {"secret_id": _SECRET_ID}),
        Sample("update", "role/ci/secret-id/destroy", {"secret_id": _SECRET_ID}),
        Sample("delete", "role/ci/secret-id/destroy", {"secret_id": _SECRET_ID}),
        Sample("update", "role/ci/secret-id-accessor/lookup", {"secret_id_accessor": "none"}, rejected=NotFound),
        Sample("update", "role/ci/secret-id-accessor/destroy", {"secret_id_accessor": "none"}),
        Sample("delete", "role/ci/secret-id-accessor/destroy", {"secret_id_accessor": "none"}),
        Sample("update", "tidy/secret-id"),
        Sample("delete", "role/ci"),
        Sample("update", "login", {"role_id": "ci-role", "secret_id": _SECRET_ID}, rejected=Unauthenticated),
    ],
)

LEASES = Conformance(
    LeaseEngine,
    [
        Sample("read", "creds/web", rejected=NotFound),
        Sample("update", "config/web", {"ttl": "1m", "max_ttl": "1h"}),
        Sample("read", "creds/web"),
        Sample("read", "creds/web"),
        Sample("list", "live"),
        Sample("read", "live"),
        Sample("read", "live/1-1", rejected=NotFound),
        Sample("list", "gone"),
        Sample("read", "gone"),
        Sample("read", "gone/1-1", rejected=NotFound),
    ],
)
