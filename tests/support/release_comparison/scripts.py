"""Random scripts for what has no conformance samples: token histories, the AWS and Azure APIs, and commands.

A step's path begins with a slash for Azure's API. Its operation may also be an HTTP method, AWS or COMMAND.
"""

from collections.abc import Iterator
from typing import Any

from support.clients.aws_clients import POLICY
from support.histories.dice import ADDRESSES, DURATIONS, Dice
from support.histories.history import RULES
from support.histories.methods import ROLES
from support.histories.observer import SECRETS
from support.virtual.races.steps import Step, delete, read, write

AWS = "AWS"
COMMAND = "holdfast"
METHODS = {"read": "GET", "list": "LIST", "create": "POST", "update": "POST", "patch": "PATCH", "delete": "DELETE"}

_NAMES = ("first", "second")
_BOOLEANS = (False, True)
_KV = write("sys/mounts/secret", type="kv", options={"version": "2"})


def draw_token_history(dice: Dice) -> Iterator[Step]:
    yield write("sys/mounts/kv", type="kv", options={"version": "1"})
    yield from (write(path, value=path) for path in SECRETS)
    for name, (path, capabilities) in RULES.items():
        yield write(f"sys/policies/acl/{name}", policy=f'path "{path}" {{ capabilities = [{capabilities}] }}')
    yield write("sys/auth/approle", type="approle")
    tokens = []
    for role in ROLES:
        tokens.append(f"<{role}>")
        yield write(f"auth/token/roles/{role}", **dice.token_role())
        yield write(f"auth/approle/role/{role}", role_id=role, **{"token_policies": "create"} | dice.login_parameters())
        yield write(f"auth/approle/role/{role}/secret-id").saving("<secret-id>", "secret_id")
        login = write("auth/approle/login", role_id=role, secret_id="<secret-id>").using(token="")
        yield login.saving(tokens[-1], "client_token")
    for number in range(20):
        token = dice.choice(tokens[: len(ROLES)] if dice.chance(0.6) else tokens)
        path = dice.choice(("create", "create-orphan", *(f"create/{role}" for role in ROLES)))
        parameters = dice.token_parameters(["default"], has_role=path.endswith(ROLES))
        creation = write(f"auth/token/{path}", **parameters).saving(f"<token-{number}>", "client_token")
        weighted = (
            (creation, 2),
            (creation.using(token=token), 8),
            (write("auth/token/renew-self", **dice.some(0.5, increment=DURATIONS)).using(token=token), 4),
            (write(f"auth/token/roles/{dice.choice(ROLES)}", **dice.token_role()), 2),
            (write("sys/auth/token/tune", default_lease_ttl=DURATIONS[0], max_lease_ttl=dice.choice(DURATIONS)), 1),
            (write(f"auth/token/{dice.choice(('revoke', 'revoke-orphan'))}", token=token), 1),
        )
        (step,) = dice.choices(*zip(*weighted, strict=True))
        tokens += step.saves
        yield step


def draw_azure_requests(dice: Dice) -> Iterator[Step]:
    yield _KV
    yield from (write(f"sys/mounts/{name}", type=name) for name in ("transit", "pki"))
    for kind in ("certificates", "keys", "secrets"):
        for number in range(6):
            name = f"{kind}-{_NAMES[number % 2]}"
            creation, *changes = _draw_azure_writes(dice, kind, name)
            yield creation if number < len(_NAMES) else dice.choice([creation, *changes])
            views = (kind, "secrets", "keys") if kind == "certificates" else (kind,)
            yield from (read(f"/{view}/{name}") for view in views)
        yield from map(read, (f"/{kind}", f"/{kind}/{name}/versions"))
        yield delete(f"/{kind}/{name}")
        yield read(f"/deleted{kind}/{name}")
        yield dice.choice((write(f"/deleted{kind}/{name}/recover"), delete(f"/deleted{kind}/{name}")))
        yield read(f"/{kind}/{name}")


def _draw_azure_writes(dice: Dice, kind: str, name: str) -> list[Step]:
    """Return the creation of an object, and other writes to it."""
    path = f"/{kind}/{name}"
    common = {"attributes": dice.some(0.3, enabled=_BOOLEANS)} | dice.some(0.4, tags=({}, {"team": "web"}))
    update = Step("patch", path, common)
    if kind == "secrets":
        return [Step("PUT", path, common | {"value": dice.choice(_NAMES)} | dice.some(0.4, contentType=_NAMES)), update]
    if kind == "keys":
        settings = dice.some(0.3, crv=("P-256", "P-384"), key_ops=(["sign"], ["verify"]))
        signing = write(f"{path}/sign", alg="ES256", value="A" * 43)
        return [write(f"{path}/create", kty="EC", **settings, **common), update, write(f"{path}/rotate"), signing]
    policy = {
        "issuer": {"name": dice.choice(("Self", "Self", "Unknown"))},
        "key_props": {"kty": "EC"} | dice.some(0.6, exportable=_BOOLEANS, reuse_key=_BOOLEANS),
        "secret_props": dice.some(0.6, contentType=("application/x-pem-file", "application/x-pkcs12")),
        "x509_props": {"subject": "CN=www.example.com"} | dice.some(0.3, validity_months=(1, 24)),
    }
    return [write(f"{path}/create", policy=policy, **common), update, Step("patch", f"{path}/policy", policy)]


def draw_aws_requests(dice: Dice) -> Iterator[Step]:
    def call(action: str, user: str = "writer", **parameters: Any) -> Step:
        return Step(AWS, action, parameters).using(token=f"<{user}-id> <{user}-key>", source=dice.choice(ADDRESSES))

    yield _KV
    policies = {"writer": POLICY, "reader": 'path "secret/+/first" { capabilities = ["read"] }'}
    for user, policy in policies.items():
        yield write(f"sys/policies/acl/{user}", policy=policy)
        key = write("auth/token/access-key", policies=[user])
        yield key.saving(f"<{user}-id>", "access_key_id").saving(f"<{user}-key>", "secret_access_key")
    yield from (call("CreateSecret", Name=name, SecretString=name, ClientRequestToken="f" * 32) for name in _NAMES)
    for number in range(10):
        name = dice.choice(_NAMES)
        value = dice.choice(({"SecretString": str(number)}, {"SecretBinary": "AAEC"}))
        value["ClientRequestToken"] = str(number) * 32
        writes = {
            "PutSecretValue": value | dice.some(0.4, VersionStages=(["AWSPENDING"], ["AWSCURRENT", "blue"])),
            "UpdateSecret": value | dice.some(0.5, Description=_NAMES),
            "UpdateSecretVersionStage": {"VersionStage": "blue", "MoveToVersionId": "f" * 32},
            "TagResource": {"Tags": [{"Key": "team", "Value": str(number)}]},
            "UntagResource": {"TagKeys": ["team"]},
            "DeleteSecret": dice.some(0.3, RecoveryWindowInDays=(1, 7), ForceDeleteWithoutRecovery=_BOOLEANS),
            "RestoreSecret": {},
        }
        action = dice.choice(list(writes))
        yield call(action, "reader" if dice.chance(0.15) else "writer", SecretId=name, **writes[action])
        yield call("GetSecretValue", dice.choice(list(policies)), SecretId=name)
        yield call(dice.choice(("DescribeSecret", "ListSecretVersionIds", "GetResourcePolicy")), SecretId=name)
    for user in policies:
        yield call("ListSecrets", user)
        yield call("BatchGetSecretValue", user, SecretIdList=_NAMES)


_COMMANDS = (
    *("kv put {} n=2", "kv put -cas=1 {} n=3", "kv patch {} m=1", "kv get {}", "kv get -field=m {}", "kv list secret"),
    *("kv delete {}", "kv undelete -versions=1 {}", "kv destroy -versions=1 {}", "kv rollback -version=1 {}"),
    *("kv metadata get {}", "kv metadata put -max-versions=2 {}", "token capabilities {}", "token lookup <user>"),
    *("token renew <user>", "policy list", "policy read default", "policy read absent", "secrets list", "auth list"),
    *("auth enable approle", "auth disable approle", "namespace list", "lease lookup absent", "unwrap absent"),
)


def draw_commands(dice: Dice) -> Iterator[Step]:
    yield Step(COMMAND, "secrets enable -path=secret kv-v2")
    yield Step(COMMAND, "kv put secret/first n=1")
    yield Step(COMMAND, "token create -policy=default").saving("<user>", "client_token")
    for line in dice.sample(_COMMANDS, len(_COMMANDS)):
        step = Step(COMMAND, line.format(f"secret/{dice.choice(_NAMES)}"))
        yield step.using(token="<user>") if dice.chance(0.2) else step
