"""The objects of each mount type. A type that is missing here fails `test_recovery_judge.py`."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from support.fakes.issuer import Issuer
from support.inputs.client_certificates import Authority
from support.samples import aws, database, gcp, kubernetes, ldap, rabbitmq
from support.virtual.recovery_judge.subjects import Call, Kind, delete, read, write

from holdfast.engines.aws import AwsEngine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.rabbitmq import RabbitmqEngine
from holdfast.server import plugins

_TEXT = "aGk="
_CARD = "4111-1111-1111-1111"
_SIGNER = Issuer()
_JWT = _SIGNER.token(sub="build", aud="holdfast", nbf=1, exp=4_000_000_000)
_AUTHORITY = Authority(now=datetime.fromtimestamp(1_799_990_000, UTC))


def create_plugins() -> Sequence[Callable[[], Any]]:
    """Return every built-in plugin. Those that need an external system share a fake one between the clusters."""
    fakes = {
        AwsEngine: (aws.FakeAws(),),
        DatabaseEngine: (Connections({"fake-database-plugin": database.FakeDriver()}),),
        GcpEngine: (gcp.FakeGoogle(), gcp.one_key),
        KubernetesEngine: (kubernetes.FakeCluster(),),
        LdapEngine: (ldap.FakeDirectory(),),
        RabbitmqEngine: (rabbitmq.FakeBroker(),),
    }
    return [(lambda make=make: make(*fakes[make])) if make in fakes else make for make in plugins.ENGINES]


def _named(mount_type: str, folder: str, use: Call | None = None, *setup: Call, **data: Any) -> Kind:
    """Return the kind of a role or a similar object. Without `use`, it works while it can be read."""
    path = f"<mount>/{folder}/<name>" if mount_type else f"{folder}/<name>"
    creation = [write(path, **data)]
    return Kind(
        mount_type=mount_type,
        setup=setup,
        create=creation,
        use=use or read(path),
        rewrite=creation,
        remove=[delete(path)],
    )


_SECRET = Kind(
    mount_type="mounts/kv",
    options={"version": "2"},
    create=[write("<mount>/data/<name>", data={"value": "<name>"})],
    use=read("<mount>/data/<name>"),
    expects={"data": {"value": "<name>"}},
    rewrite=[write("<mount>/metadata/<name>", custom_metadata={"team": "web"})],
    remove=[delete("<mount>/metadata/<name>")],
)
_ENCRYPTED_SECRET = replace(
    _SECRET,
    setup=[write("sys/mounts/<mount>-keys", type="transit")],
    create=[
        write("<mount>-keys/keys/<name>"),
        write("<mount>/metadata/<name>", key="<mount>-keys/<name>"),
        *_SECRET.create,
    ],
    rewrite=[write("<mount>-keys/keys/<name>/rotate"), *_SECRET.create],
)
_TRANSIT_KEY = Kind(
    mount_type="mounts/transit",
    create=[
        write("<mount>/encrypt/<name>", plaintext=_TEXT),
        write("<mount>/keys/<name>/config", deletion_allowed=True),
    ],
    use=write("<mount>/decrypt/<name>", ciphertext="<ciphertext>"),
    expects={"plaintext": _TEXT},
    rewrite=[write("<mount>/keys/<name>/rotate")],
    remove=[delete("<mount>/keys/<name>")],
)
_TOKENIZED_VALUE = Kind(
    mount_type="mounts/transform",
    setup=[
        write("<mount>/role/r", transformations="card"),
        write("<mount>/transformation/card", type="tokenization", allowed_roles="r"),
    ],
    create=[write("<mount>/encode/r", value=_CARD)],
    use=write("<mount>/decode/r", value="<encoded_value>"),
    rewrite=[write("<mount>/encode/r", value=_CARD)],
    remove=[delete("<mount>/tokens/r", token="<encoded_value>")],
    needs_own_mount=True,
)
_FPE = {"type": "fpe", "template": "builtin/creditcardnumber", "tweak_source": "internal", "deletion_allowed": True}
_TRANSFORMATION = Kind(
    mount_type="mounts/transform",
    create=[
        write("<mount>/role/<name>", transformations="<name>"),
        write("<mount>/transformation/<name>", allowed_roles="<name>", **_FPE),
        write("<mount>/encode/<name>", value=_CARD),
    ],
    use=write("<mount>/decode/<name>", value="<encoded_value>"),
    expects={"decoded_value": _CARD},
    rewrite=[write("<mount>/transformation/<name>", allowed_roles="*", **_FPE)],
    remove=[delete("<mount>/transformation/<name>")],
)
_TOTP_KEY = replace(
    _named("mounts/totp", "keys", read("<mount>/code/<name>"), generate=True, issuer="a", account_name="b", qr_size=0),
    rewrite=[write("<mount>/keys/<name>", enabled=True)],
)
_ROOT = write("<mount>/root/generate/internal", common_name="ca", key_type="ec", ttl="700h")
_PKI_ROLE = write("<mount>/roles/r", allow_any_name=True, key_type="ec", ttl="1h")
_ROOT_CA = Kind(
    mount_type="mounts/pki",
    setup=[_PKI_ROLE],
    create=[_ROOT],
    use=write("<mount>/issuer/<issuer_id>/issue/r", common_name="web"),
    rewrite=[Call("patch", "<mount>/issuer/<issuer_id>", {"issuer_name": "old"})],
    remove=[delete("<mount>/root")],
    needs_own_mount=True,
)
_CERTIFICATE = Kind(
    mount_type="mounts/pki",
    create=[write("<mount>/managed/certificates/<name>", subject="CN=web", key_type="ec")],
    use=read("<mount>/managed/certificates/<name>/latest"),
    expects={"enabled": True},
    rewrite=[write("<mount>/managed/certificates/<name>", subject="CN=web", key_type="ec")],
    remove=[delete("<mount>/managed/certificates/<name>")],
)
SSH_ROLE = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "default_user": "a"}
_SSH_CA = Kind(
    mount_type="mounts/ssh",
    setup=[write("<mount>/roles/r", **SSH_ROLE)],
    create=[write("<mount>/config/ca", key_type="ed25519")],
    use=write("<mount>/issue/r", key_type="ed25519"),
    rewrite=[write("<mount>/issuer/default", issuer_name="old")],
    remove=[delete("<mount>/config/ca")],
    needs_own_mount=True,
)
_ROTATED_SSH_CA = replace(
    _SSH_CA,
    create=[
        *_SSH_CA.create,
        write("<mount>/issuer/default", issuer_name="first"),
        write("<mount>/roles/r", issuer_ref="<issuer_id>", **SSH_ROLE),
    ],
    rewrite=[
        write("<mount>/issuers/import/next", key_type="ed25519"),
        write("<mount>/config/issuers", default="next"),
    ],
    remove=[delete("<mount>/issuer/next"), delete("<mount>/issuer/first")],
)
_LOGIN = write("<mount>/login/<name>", password="<name>").using(token="")
_USER = replace(
    _named("auth/userpass", "users", _LOGIN, password="<name>"),
    rewrite=[write("<mount>/users/<name>/policies", token_policies="web")],
)
_LOOKUP = read("auth/token/lookup-self").using(token="<client_token>")
_RENEWAL = write("auth/token/renew", token="<client_token>")
_SECRET_ID = Kind(
    mount_type="auth/approle",
    setup=[write("<mount>/role/first")],
    create=[
        write("<mount>/role/<name>", secret_id_num_uses=100),
        read("<mount>/role/<name>/role-id"),
        write("<mount>/role/<name>/secret-id"),
    ],
    use=write("<mount>/login", role_id="<role_id>", secret_id="<secret_id>").using(token=""),
    rewrite=[write("<mount>/login", role_id="<role_id>", secret_id="<secret_id>").using(token="")],
    remove=[write("<mount>/role/<name>/secret-id/destroy", secret_id="<secret_id>")],
)
_JWT_ROLE = _named(
    "auth/jwt",
    "role",
    write("<mount>/login", role="<name>", jwt=_JWT).using(token=""),
    write("<mount>/config", jwt_validation_pubkeys=[_SIGNER.pem()]),
    role_type="jwt",
    user_claim="sub",
    bound_audiences="holdfast",
)
_CREDENTIALS = read("<mount>/creds/<name>")

KINDS = {
    "secret": _SECRET,
    "destroyed version": replace(_SECRET, remove=[write("<mount>/destroy/<name>", versions=[1])]),
    "encrypted secret": _ENCRYPTED_SECRET,
    "key of a secret": replace(
        _ENCRYPTED_SECRET,
        remove=[write("<mount>-keys/keys/<name>/config", deletion_allowed=True), delete("<mount>-keys/keys/<name>")],
    ),
    "unversioned secret": replace(
        _named("mounts/kv", "apps", value="<name>"), options={"version": "1"}, expects={"value": "<name>"}
    ),
    "transit key": _TRANSIT_KEY,
    "transit key version": replace(_TRANSIT_KEY, remove=[write("<mount>/versions/<name>/1", enabled=False)]),
    "tokenized value": _TOKENIZED_VALUE,
    "transformation": _TRANSFORMATION,
    "TOTP key": _TOTP_KEY,
    "root CA": _ROOT_CA,
    "managed certificate": _CERTIFICATE,
    "disabled certificate": replace(
        _CERTIFICATE, remove=[write("<mount>/managed/certificates/<name>/1", enabled=False)]
    ),
    "SSH CA": _SSH_CA,
    "rotated SSH CA": _ROTATED_SSH_CA,
    "SSH role": _named(
        "mounts/ssh",
        "roles",
        write("<mount>/issue/<name>", key_type="ed25519"),
        write("<mount>/config/ca", key_type="ed25519"),
        **SSH_ROLE,
    ),
    "database role": _named(
        "mounts/database",
        "roles",
        _CREDENTIALS,
        write("<mount>/config/db", **database._CONFIG | {"allowed_roles": "*"}),
        **database._ROLE,
    ),
    "AWS role": _named(
        "mounts/aws",
        "roles",
        _CREDENTIALS,
        write("<mount>/config/root", **aws._ROOT),
        credential_type="iam_user",
        policy_document=aws.POLICY,
    ),
    "LDAP role": _named("mounts/ldap", "role", _CREDENTIALS, write("<mount>/config", **ldap._CONFIG), **ldap._ROLE),
    "RabbitMQ role": _named(
        "mounts/rabbitmq",
        "roles",
        _CREDENTIALS,
        write("<mount>/config/connection", **rabbitmq._CONNECTION),
        vhosts=rabbitmq.VHOSTS,
    ),
    "Kubernetes role": _named(
        "mounts/kubernetes",
        "roles",
        write("<mount>/creds/<name>"),
        write("<mount>/config", **kubernetes._CONFIG),
        **kubernetes._THERE,
    ),
    "Google role": _named(
        "mounts/gcp",
        "impersonated-account",
        read("<mount>/impersonated-account/<name>/token"),
        write("<mount>/config", credentials=gcp.credentials()),
        service_account_email=gcp._APP,
    ),
    "user": _USER,
    "password": replace(_USER, remove=[write("<mount>/users/<name>/password", password="another")]),
    "token of a login": replace(
        _USER,
        create=[*_USER.create, _LOGIN],
        use=_LOOKUP,
        rewrite=[_RENEWAL],
        remove=[write("sys/leases/revoke-prefix/<mount>/login/<name>")],
        is_issued=True,
    ),
    "secret ID": _SECRET_ID,
    "AppRole role": replace(
        _SECRET_ID, rewrite=[write("<mount>/role/<name>", token_ttl="1h")], remove=[delete("<mount>/role/<name>")]
    ),
    "JWT role": _JWT_ROLE,
    "OIDC role": replace(_JWT_ROLE, mount_type="auth/oidc"),
    "trusted certificate": _named(
        "auth/cert",
        "certs",
        write("<mount>/login", name="<name>").using(token="", certificates=_AUTHORITY.issue().chain),
        certificate=_AUTHORITY.pem,
    ),
    # A login with these methods needs a server, and virtual time has no sockets.
    "AWS login": _named("auth/aws", "role", auth_type="ec2", bound_ami_id="ami-1"),
    "Azure login": _named("auth/azure", "role", bound_resource_groups="shop"),
    "Google login": _named("auth/gcp", "role", type="gce", bound_projects="shop"),
    "GitHub team": replace(_named("auth/github", "map/teams", value="web"), expects={"value": "web"}),
    "Kerberos group": _named("auth/kerberos", "groups", policies="web"),
    "Kubernetes login": _named(
        "auth/kubernetes",
        "role",
        bound_service_account_names="web",
        bound_service_account_namespaces="*",
        audience="holdfast",
    ),
    "LDAP user": _named("auth/ldap", "users", policies="web"),
    "RADIUS user": _named("auth/radius", "users", policies="web"),
    "token": Kind(
        create=[write("auth/token/create", policies="default", ttl="24h")],
        use=_LOOKUP,
        rewrite=[_RENEWAL],
        remove=[write("auth/token/revoke", token="<client_token>")],
        is_issued=True,
    ),
    "policy": _named("", "sys/policies/acl", policy="# none"),
    "entity": _named("", "identity/entity/name", policies="web"),
    "group": _named("", "identity/group/name", policies="web"),
    "membership": Kind(
        create=[
            write("identity/entity/name/<name>-member"),
            read("identity/entity/name/<name>-member"),
            write("identity/group/name/<name>-group", member_entity_ids="<id>"),
            read("identity/entity/name/<name>-member"),  # "<id>" is the entity's again
        ],
        use=read("identity/group/name/<name>-group"),
        expects={"member_entity_ids": ["<id>"]},
        rewrite=[write("identity/entity/id/<id>", metadata={"team": "web"})],
        remove=[write("identity/group/name/<name>-group", member_entity_ids=[])],
    ),
    "mount": replace(
        _named("", "sys/mounts", type="totp"), rewrite=[write("sys/mounts/<name>/tune", description="changed")]
    ),
    "quota": _named("", "sys/quotas/rate-limit", rate=1000, path="secret/<name>"),
    "OIDC client": _named("", "identity/oidc/client", redirect_uris="https://app.example.test/"),
    "OIDC key": replace(
        _named("", "identity/oidc/key", algorithm="EdDSA", allowed_client_ids="*"),
        expects={"allowed_client_ids": ["*"]},
    ),
}
