"""The secrets engines that create credentials on another server, which shows what they can do."""

import json
from dataclasses import replace

import jwt
from support.differential.comparison import Response
from support.empty_values.areas.common import Surroundings, at, sign, stored
from support.empty_values.effects import HOUR_S
from support.empty_values.scenarios import Area, Effects, Scenario, Step, delete, mount, read, write
from support.fakes.aws_cloud import ACCOUNT, aws_cloud
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.servers import postgres, slapd

_POLICY_ARN = "arn:aws:iam::aws:policy/ReadOnlyAccess"
_DOCUMENT = json.dumps(
    {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:Get*", "Resource": "*"}]}
)


def aws_engine(surroundings: Surroundings) -> Area:
    cloud = surroundings.stack.enter_context(aws_cloud())
    surroundings.stack.callback(cloud.violations.clear)  # blank values reach the mock
    admin, other = (cloud.add_role(name).arn for name in ("admin", "other"))
    cloud.add_user("app")

    def describe_session(_: Response) -> Effects:
        call = cloud.calls["AssumeRole"][-1]
        return {
            "has all rights of the IAM role": not (call.get("Policy") or call.get("PolicyArns")),
            f"assumes {call['RoleArn']}": 1,
            "session hours": call.get("DurationSeconds", HOUR_S) / HOUR_S,
        }

    def describe_user(_: Response) -> Effects:
        return {"has no boundary": not cloud.calls["CreateUser"][-1].get("PermissionsBoundary")}

    role = write("aws/roles/web$n", credential_type="assumed_role", role_arns=[admin], default_sts_ttl="20m")
    restricted = role.sending(policy_arns=[_POLICY_ARN], max_sts_ttl="30m")
    session = Step("aws/sts/web$n", inspect=describe_session).fixed()
    probes = (session, session.denied("another role", role_arn=other))
    boundary = {"permissions_boundary_arn": f"arn:aws:iam::{ACCOUNT}:policy/boundary"}
    user = write(role.path, credential_type="iam_user", policy_arns=[_POLICY_ARN], **boundary).only(*boundary)
    return Area(
        (mount("aws"), write("aws/config/root", **cloud.config(), region="us-east-1", max_retries=0)),
        (
            Scenario((restricted,), probes),
            Scenario((role.sending(policy_document=_DOCUMENT).only("policy_document"),), probes),
            Scenario((role.sending(iam_groups=["unknown"]).only("iam_groups"),), (session.denied("no group"),)),
            Scenario((user,), (read("aws/creds/web$n", inspect=describe_user).fixed(),)),
            Scenario((restricted.fixed(),), (session.varied(), at(session, "aws/creds/web$n").varied())),
            stored(write("aws/static-roles/app", username="app", rotation_period="24h"), in_vault=True),
        ),
    )


def gcp_engine(surroundings: Surroundings) -> Area:
    """Vault names an account after the current second, so it cannot repeat these writes quickly."""
    cloud, email = surroundings.google, "app@shop.iam.gserviceaccount.com"
    cloud.add_account(email)
    cloud.policies["shop"] = {"version": 3, "etag": "0", "bindings": []}
    scopes = {"token_scopes": ["https://www.googleapis.com/auth/devstorage.read_only"]}
    bindings = 'resource "//cloudresourcemanager.googleapis.com/projects/shop" { roles = ["roles/viewer"] }'

    def narrow_scope(step: Step) -> Scenario:
        probe = read(
            step.path,
            inspect=lambda response: {
                f"has the scope {name}": 1 for name in response.body["data"]["token_scopes"] if name.strip(", ")
            },
        )
        return Scenario((step,), (probe.fixed(),), in_vault=False)

    static = write("gcp/static-account/web$n", service_account_email=email, secret_type="access_token", **scopes)
    roleset = write("gcp/roleset/web$n", project="shop", secret_type="access_token", bindings=bindings, **scopes)
    impersonated = write("gcp/impersonated-account/web$n", service_account_email=email, ttl="20m", **scopes)
    keys = [
        write(f"gcp/{route}", ttl="1h").denied("a key")
        for route in ("static-account/app/key", "roleset/app/key", "key/app")
    ]
    return Area(
        (
            mount("gcp"),
            write("gcp/config", **cloud.config()),
            at(static, "gcp/static-account/app"),
            at(roleset, "gcp/roleset/app"),
        ),
        (*map(narrow_scope, (static, roleset, impersonated)), Scenario((), tuple(keys), in_vault=False)),
    )


def database(surroundings: Surroundings) -> Area:
    server = surroundings.stack.enter_context(postgres.postgres())
    connection = Step(
        "database/config/main$n", server.config | {"allowed_roles": ["web$n"], "verify_connection": False}
    )
    role = write("database/roles/web$n", db_name="main$n", creation_statements=[postgres.CREATION], default_ttl="1h")
    denied_step = read("database/creds/other$n").denied("another role").fixed()
    shared = at(connection, "database/config/main").sending(allowed_roles=["*"])
    static = write("database/static-roles/app", db_name="main", username="$user", rotation_period="24h")
    # A lease whose revocation statement is "," cannot be revoked, and would keep the mount.
    unmount = (write("sys/leases/revoke-force/database"), delete("sys/mounts/database"))
    return Area(
        (
            replace(mount("database"), undo=unmount),
            shared,
            at(role, "database/roles/first").sending(db_name="main"),
            read("database/creds/first", saves={"user": "data.username"}),
        ),
        (
            Scenario((connection.only("allowed_roles"), at(role, "database/roles/other$n").fixed()), (denied_step,)),
            Scenario((role.sending(db_name="main", max_ttl="2h"),), (read("database/creds/web$n").fixed(),)),
            stored(static, in_vault=True),
        ),
    )


def ldap_engine(surroundings: Surroundings) -> Area:
    server = surroundings.stack.enter_context(slapd.slapd(surroundings.new_folder()))
    config = write(
        "ldap/config",
        url=server.plain,
        binddn=slapd.MANAGER,
        bindpass=slapd.PASSWORDS["manager"],
        userdn=f"ou=people,{slapd.BASE}",
        userattr="uid",
    )
    check_in = write("ldap/library/manage/team/check-in", service_account_names=["ada", "bob"])
    library = write("ldap/library/team", service_account_names=["ada", "bob"], ttl="1h", max_ttl="2h")
    library = replace(library, undo=(check_in, Step(library.path, method="DELETE")))
    check_out = Step("ldap/library/team/check-out", {"ttl": "10m"}, saves={"first": "data.service_account_name"})
    both_taken = (library.fixed(), check_out.fixed(), replace(check_out, label="another", saves={}).fixed())
    status = read(
        "ldap/library/team/status",
        inspect=lambda response: {
            "available accounts": sum(one["available"] for one in response.body["data"].values())
        },
    ).fixed()
    return Area(
        (mount("ldap"), config),
        (
            Scenario((library, check_out)),
            *(
                Scenario((*both_taken, write(path, service_account_names=["$first"])), (status,))
                for path in (check_in.path, "ldap/library/team/check-in")
            ),
            stored(write("ldap/static-role/app", username="ada", rotation_period="24h"), in_vault=True),
        ),
    )


def _answer_as_kubernetes(request: ReceivedRequest) -> tuple[int, bytes]:
    """Issue the requested token. Without an audience, it is for the API server. Each namespace has a label."""
    if request.method == "GET":
        name = request.path.rpartition("/")[2]
        return 200, json.dumps({"kind": "Namespace", "metadata": {"name": name, "labels": {"team": name}}}).encode()
    spec = json.loads(request.body).get("spec") or {}
    token = sign(aud=spec.get("audiences") or ["the API server"], hours=spec.get("expirationSeconds", 0) / HOUR_S)
    return 201, json.dumps({"status": {"token": token, "allowed": True}}).encode()


def _describe_account_token(response: Response) -> Effects:
    claims = jwt.decode(response.body["data"]["service_account_token"], options={"verify_signature": False})
    return {"token hours": claims["hours"], **{f"is for {name}": 1 for name in claims["aud"] if name.strip(", ")}}


def kubernetes_engine(surroundings: Surroundings) -> Area:
    """Vault sends protocol buffers, which the stub does not parse. So only the read-back is compared with it."""
    url = surroundings.stack.enter_context(stub_http_server(_answer_as_kubernetes, "application/json"))
    config = write("kubernetes/config", kubernetes_host=url, service_account_jwt="jwt", disable_local_ca_jwt=True)
    limits = {"token_default_audiences": ["app"], "token_default_ttl": "1h", "token_max_ttl": "90m"}
    role = write("kubernetes/roles/web$n", service_account_name="web", **limits)
    by_name = role.sending(allowed_kubernetes_namespaces=["shop"])
    selector = {"allowed_kubernetes_namespace_selector": '{"matchLabels": {"team": "shop"}}'}
    token = Step("kubernetes/creds/web$n", {"kubernetes_namespace": "shop"}, inspect=_describe_account_token).fixed()
    denied_step = token.denied("another namespace", kubernetes_namespace="other")
    no_default = by_name.sending(token_default_audiences=[]).fixed()
    return Area(
        (mount("kubernetes"), config),
        (
            Scenario((by_name,), (token, denied_step), in_vault=False),
            Scenario((role.sending(**selector).only(*selector),), (token, denied_step), in_vault=False),
            Scenario(
                (no_default, token.sending(audiences=["app"], ttl="20m").varied()),
                (denied_step.varied(),),
                in_vault=False,
            ),
        ),
    )


def rabbitmq(_: Surroundings) -> Area:
    connection = {"connection_uri": "http://127.0.0.1:1", "username": "admin", "password": "secret"}
    step = write("rabbitmq/config/connection", **connection, verify_connection=False)
    return Area((mount("rabbitmq"),), (Scenario((step,)),))


AREAS = (aws_engine, gcp_engine, database, ldap_engine, kubernetes_engine, rabbitmq)
