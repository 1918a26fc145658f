"""The auth methods of AWS, GCP and Azure, against mocks."""

import json
import time
from dataclasses import replace
from typing import Any
from urllib.parse import parse_qsl

import jwt
from support.empty_values.areas.common import APP_POLICY, TOKEN_LIMITS, Surroundings, at, logins, sign, signing_key
from support.empty_values.scenarios import Area, Outcome, Scenario, Step, delete, login, mount, write
from support.fakes.aws_cloud import ACCOUNT, aws_cloud
from support.fakes.google_cloud.state import ZONE
from support.fakes.instance_documents import DocumentSigner
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.servers.moto_server import REGION
from support.vault.openapi import Json

_TENANT = "11111111-2222-3333-4444-555555555555"


def _each_binding(
    role: Step, member: Step, wrong_values: Json, *, in_vault: bool = True, after: tuple[Step, ...] = ()
) -> list[Scenario]:
    """Return a scenario for each binding, in which it alone keeps the member out."""
    return [
        Scenario((*after, role.sending(**{name: value}).only(name)), (member.denied(f"another {name}"),), in_vault)
        for name, value in wrong_values.items()
    ]


def aws_iam(surroundings: Surroundings) -> Area:
    cloud = surroundings.stack.enter_context(aws_cloud())
    surroundings.stack.callback(cloud.violations.clear)  # blank values reach the mock
    principals = {name: cloud.add_user(name) for name in ("web", "other")}

    def present(name: str, path: str = "auth/aws") -> Step:
        return login(f"{path}/login", role="web$n", **cloud.login_request(cloud.add_key(name))).fixed()

    client = write("auth/aws/config/client", **cloud.config(), max_retries=0)
    binding = {"bound_iam_principal_arn": [principals["web"].arn], "resolve_aws_unique_ids": False}
    role = write("auth/aws/role/web$n", auth_type="iam", **binding, **TOKEN_LIMITS)
    denied_step = present("other").denied("another user")
    needs_header = at(client, "auth/aws$n/config/client").sending(iam_server_id_header_value="vault.example.test")
    return Area(
        (APP_POLICY, mount("auth/aws"), client),
        (
            Scenario((role,), logins(present("web"), denied_step)),
            Scenario((role.fixed(),), (present("web").varied(), denied_step.varied())),
            Scenario(
                (mount("auth/aws$n"), needs_header, at(role, "auth/aws$n/role/web$n").fixed()),
                (present("web", "auth/aws$n").denied("without the header"),),
            ),
        ),
    )


def _answer_as_ec2(request: ReceivedRequest) -> tuple[int, bytes]:
    """Describe any instance as a running one, and its profile."""
    form = dict(parse_qsl(request.body.decode()))
    if form["Action"] == "GetCallerIdentity":
        result = f"<GetCallerIdentityResult><Account>{ACCOUNT}</Account></GetCallerIdentityResult>"
    elif form["Action"] == "GetInstanceProfile":
        roles = f"<Roles><member><Arn>arn:aws:iam::{ACCOUNT}:role/web</Arn></member></Roles>"
        result = f"<GetInstanceProfileResult><InstanceProfile>{roles}</InstanceProfile></GetInstanceProfileResult>"
    else:
        instance = (
            f"<instanceId>{form['InstanceId.1']}</instanceId><imageId>ami-1</imageId>"
            "<instanceState><name>running</name></instanceState><vpcId>vpc-1</vpcId><subnetId>subnet-1</subnetId>"
            f"<iamInstanceProfile><arn>arn:aws:iam::{ACCOUNT}:instance-profile/web</arn></iamInstanceProfile>"
        )
        reservation = f"<ownerId>{ACCOUNT}</ownerId><instancesSet><item>{instance}</item></instancesSet>"
        result = f"<reservationSet><item>{reservation}</item></reservationSet>"
    return 200, f"<{form['Action']}Response>{result}</{form['Action']}Response>".encode()


def aws_ec2(surroundings: Surroundings) -> Area:
    url = surroundings.stack.enter_context(stub_http_server(_answer_as_ec2, "text/xml"))
    signer = DocumentSigner()
    endpoints = dict.fromkeys(("endpoint", "iam_endpoint", "sts_endpoint"), url)
    setup = (
        APP_POLICY,
        mount("auth/aws"),
        write("auth/aws/config/client", access_key="AKIA1", secret_key="secret", max_retries=0, **endpoints),
        write("auth/aws/config/certificate/test", aws_public_cert=signer.pem, type="identity"),
    )
    first = login("auth/aws/login", role="web$n", nonce="first", **signer.document("i-1")).fixed()
    member = replace(first, after=(delete("auth/aws/identity-accesslist/i-1"),))
    thief = replace(first, after=(member,)).denied("another nonce", nonce="second")
    role = write("auth/aws/role/web$n", auth_type="ec2", bound_ami_id=["ami-1"], bound_region=[REGION])
    wrong_values = {
        "bound_ami_id": ["ami-2"],
        "bound_account_id": ["210987654321"],
        "bound_region": ["ap-south-1"],
        "bound_vpc_id": ["vpc-2"],
        "bound_subnet_id": ["subnet-2"],
        "bound_ec2_instance_id": ["i-2"],
        "bound_iam_role_arn": [f"arn:aws:iam::{ACCOUNT}:role/other"],
        "bound_iam_instance_profile_arn": [f"arn:aws:iam::{ACCOUNT}:instance-profile/other"],
        "role_tag": "holdfast",
    }
    lists = ("identity-accesslist", "identity-whitelist", "roletag-denylist", "roletag-blacklist")
    tagged = role.sending(role_tag="holdfast", token_policies=["app", "admin"]).fixed()
    tag = Step(
        "auth/aws/role/web$n/tag",
        {"policies": ["app"], "instance_id": "i-1", "max_ttl": "1h"},
        inspect=lambda response: {
            f"the tag lacks {name}": f":{name}" not in response.body["data"]["tag_value"] for name in ("p=", "i=", "t=")
        },
    )
    return Area(
        setup,
        (
            *_each_binding(role, member, wrong_values),
            Scenario((role.fixed(),), (member.varied(), thief.varied())),
            Scenario((tagged, tag)),
            Scenario((), tuple(write(f"auth/aws/tidy/{name}", safety_buffer="1h") for name in lists), in_vault=False),
        ),
    )


def gcp(surroundings: Surroundings) -> Area:
    cloud = surroundings.google
    web, other = (f"{name}@shop.iam.gserviceaccount.com" for name in ("web", "other"))
    for email in (web, other):
        cloud.add_account(email)
    cloud.add_instance("web", labels={"env": "prod"})
    cloud.instance_groups[f"{ZONE}/other"] = []

    def present(token: str) -> Step:
        return login("auth/gcp/login", role="web", jwt=token).fixed()

    def present_account(email: str, lifetime_s: int = 3000) -> Step:
        return present(cloud.self_signed_token(email, "vault/web", exp=int(time.time()) + lifetime_s))

    machine = present(cloud.identity_token(web, "http://vault/web", "web"))
    path = "auth/gcp/role/web"
    iam = write(path, type="iam", bound_service_accounts=[web], max_jwt_exp=3600, allow_gce_inference=False)
    gce = write(path, type="gce", bound_projects=["shop"])
    denied_steps = (
        present_account(other).denied("another account"),
        present_account(web, 90_000).denied("a long lifetime"),
        replace(machine.denied("a machine"), outcome=Outcome.DIFFERS),
    )
    wrong_values = {
        "bound_service_accounts": [other],
        "bound_projects": ["other"],
        "bound_zones": ["us-east1-b"],
        "bound_regions": ["us-east1"],
        "bound_labels": ["env:test"],
    }
    older_names = {"service_accounts": [other], "bound_zone": ["us-east1-b"], "bound_region": ["us-east1"]}
    in_zone = gce.sending(bound_zones=[ZONE])
    labeled = gce.sending(bound_labels=["env:test"]).fixed()
    config = cloud.login_config()
    endpoints = config["custom_endpoint"]
    config["custom_endpoint"] = lambda variables: {} if variables["server"] == "Vault" else endpoints  # it has a proxy
    return Area(
        (APP_POLICY, mount("auth/gcp"), write("auth/gcp/config", **config)),
        (
            Scenario((iam.sending(**TOKEN_LIMITS),), logins(present_account(web), *denied_steps)),
            Scenario((iam.fixed(),), (present_account(web).varied(), denied_steps[0].varied())),
            Scenario((gce.only("type"),), (machine,)),
            *_each_binding(gce, machine, wrong_values),
            *_each_binding(gce, machine, older_names, in_vault=False),
            *_each_binding(write(path, type="gce", bound_zones=[ZONE]), machine, {"project_id": ["x"]}, in_vault=False),
            *_each_binding(in_zone, machine, {"bound_instance_groups": ["other"]}),
            *_each_binding(in_zone, machine, {"bound_instance_group": ["other"]}, in_vault=False),
            Scenario((labeled, write(f"{path}/labels", add=["a:b"], remove=["c"])), (machine.denied("a label"),)),
            Scenario((iam.fixed(), write(f"{path}/service-accounts", add=[web], remove=[other])), denied_steps[:1]),
        ),
    )


def _answer_as_azure(request: ReceivedRequest) -> tuple[int, bytes]:
    """Serve the signing keys, an access token and any machine's location."""
    key = jwt.algorithms.RSAAlgorithm.to_jwk(signing_key().public_key(), as_dict=True) | {"kid": "key"}
    return 200, json.dumps({"keys": [key], "access_token": "token", "location": "westeurope"}).encode()


def azure(surroundings: Surroundings) -> Area:
    """Vault has no settings for Azure's endpoints, so only the read-back is compared with it."""
    url = surroundings.stack.enter_context(stub_http_server(_answer_as_azure, "application/json"))
    machine = "/subscriptions/sub/resourcegroups/shop/providers/Microsoft.Compute/virtualMachineScaleSets/web"

    def present(tenant: str = _TENANT, **changes: Any) -> Step:
        claims = {"aud": "app", "sub": "web", "oid": "web", "groups": ["staff"], "xms_mirid": machine, **changes}
        token = sign(iss=f"https://sts.windows.net/{tenant}/", tid=tenant, **claims)
        return login("auth/azure$n/login", role="web", jwt=token).fixed()

    endpoints = dict.fromkeys(("jwks_url", "token_url", "resource_manager_url"), url)
    application = {"client_id": "holdfast", "client_secret": "secret"}
    config = write("auth/azure$n/config", tenant_id=_TENANT, resource="app", **endpoints, **application)
    role = write("auth/azure$n/role/web", bound_service_principal_ids=["web"], bound_resource_groups=["shop"])
    denied_steps = (
        present(oid="other").denied("another identity"),
        present(aud="other").denied("another audience"),
        present("other").denied("another tenant"),
    )
    bindings = "service_principal_ids group_ids subscription_ids resource_groups scale_sets locations"
    wrong_values = {f"bound_{name}": ["other"] for name in bindings.split()}
    configured = (mount("auth/azure$n"), config.fixed())
    restricted = role.sending(**TOKEN_LIMITS)
    return Area(
        (APP_POLICY,),
        (
            Scenario((mount("auth/azure$n"), config, restricted), logins(present(), *denied_steps), in_vault=False),
            Scenario((*configured, role.fixed()), (present().varied(), denied_steps[0].varied()), in_vault=False),
            *_each_binding(role, present(), wrong_values, in_vault=False, after=configured),
        ),
    )


AREAS = (aws_iam, aws_ec2, gcp, azure)
