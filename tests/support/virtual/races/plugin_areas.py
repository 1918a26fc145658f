"""An area for each built-in secrets engine and auth method, made of its conformance samples."""

import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from support.clients.acme_client import AcmeClient
from support.inputs.client_certificates import Authority
from support.samples import aws as aws_samples
from support.samples import database as database_samples
from support.samples import engines as samples
from support.samples import gcp as gcp_samples
from support.samples import kubernetes as kubernetes_samples
from support.samples import ldap as ldap_samples
from support.samples import rabbitmq as rabbitmq_samples
from support.samples.pki import PKI
from support.samples.ssh import SSH
from support.samples.totp import TOTP
from support.samples.transform import TRANSFORM
from support.samples.transit import TRANSIT
from support.virtual.races.steps import Area, Step, delete, listing, read, write

from holdfast.auth.jwt import OidcMethod
from holdfast.core.plugin import Engine
from holdfast.core.plugin.conformance import Conformance
from holdfast.core.plugin.conformance.trial import START
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.request import Response
from holdfast.engines.aws import AwsEngine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.kv import KvEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.rabbitmq import RabbitmqEngine


def steps_of(kit: Conformance, prefix: str = "") -> list[Step]:
    """Return the samples of a conformance kit, with paths below a prefix."""
    return [
        Step(sample.operation, (prefix + sample.path).rstrip("/"), sample.data, may_fail=bool(sample.rejected))
        for sample in kit._samples
    ]


def _mounted(factory: Callable[[], Engine], steps: Sequence[Step], **settings: Any) -> Area:
    """Return an area that mounts a plugin, sends it requests, and changes the mount."""
    plugin = Plugin(engine=factory())
    mount, entry = ("auth/m", "sys/auth/m") if plugin.kind == "auth" else ("m", "sys/mounts/m")
    is_protected = any((step.data or {}).get("purge_protection") for step in steps)
    script = [
        write(entry, type=plugin.type, **settings),
        *(replace(step, path=f"{mount}/{step.path}") for step in steps),
        read("sys/diagnostics"),
        write("sys/remount", **{"from": mount, "to": f"{mount}2"}).undone(),
        replace(delete(entry), may_fail=is_protected),
    ]
    return Area(script, () if plugin.type == "kv" else (factory,))


def _sampled(kit: Conformance, *more: Step) -> Area:
    return _mounted(kit._factory, [*steps_of(kit), *more])


def _with_fake(kit: Conformance, fake: object, create: Callable[[Any], Engine]) -> Area:
    return replace(_mounted(lambda: create(fake), steps_of(kit)), external=fake)


_KV_VERSIONS = [
    write("config", max_versions=1),
    write("data/a", data={"n": 1}),
    Step("patch", "data/a", {"data": {"x": 1}}),
    Step("patch", "data/a", {"data": {"y": 1}}),
    read("data/a"),
    write("data/a", text="b", version_id="4" * 32),
    write("data/a", text="b", version_id="4" * 32),
    read("backup/a").saving("<backup>", "backup"),
    delete("metadata/a"),
    write("restore", backup="<backup>"),
]

_PKI_REVOCATION = [
    write("root/generate/internal", common_name="Root", key_type="ec", issuer_name="first", ttl="87600h"),
    write("roles/web", allow_any_name=True, key_type="ec", ttl="1h", generate_lease=True),
    write("issue/web", common_name="a").saving("<first>", "serial_number"),
    Step("patch", "roles/web", {"generate_lease": False}),
    write("issue/web", common_name="b").saving("<second>", "serial_number"),
    write("revoke", serial_number="<first>"),
    write("config/crl", auto_rebuild=True, enable_delta=True),
    write("revoke", serial_number="<second>"),
    read("cert/<second>"),
    listing("certs/revoked"),
    read("crl/rotate"),
    read("crl"),
    write("tidy", tidy_cert_store=True, tidy_revoked_certs=True, safety_buffer="1s"),
    write("config/auto-tidy", enabled=True, tidy_cert_store=True, tidy_revoked_certs=True),
    delete("issuer/first").undone(),
    delete("root"),
]

_ACME_URL = "https://ca.example.com/v1/"
_ACME_CLIENT = AcmeClient(None)


def _sign(step: Step) -> dict[str, str]:
    _ACME_CLIENT.account = step.data["account"]
    return _ACME_CLIENT.message(_ACME_URL + step.path, step.data["payload"], nonce=step.data["nonce"])


def _header(name: str) -> Callable[[Response], str]:
    return lambda response: dict(response.raw.headers)[name].removeprefix(f"{_ACME_URL}m/")


def _link(select: Callable[[Any], str]) -> Callable[[Response], str]:
    return lambda response: select(json.loads(response.raw.body)).removeprefix(f"{_ACME_URL}m/")


def _acme(path: str, payload: Any = None, account: str = f"{_ACME_URL}m/<account>") -> Step:
    step = Step("update", path, {"payload": payload, "account": account, "nonce": "<nonce>"}, encode=_sign)
    return step.saving("<nonce>", _header("Replay-Nonce"))


_PKI_ACME = [
    _PKI_REVOCATION[0],
    write("config/cluster", path=f"{_ACME_URL}m"),
    write("config/acme", enabled=True),
    read("acme/new-nonce").saving("<nonce>", _header("Replay-Nonce")),
    *[_acme("acme/new-account", {"termsOfServiceAgreed": True}, account="").saving("<account>", _header("Location"))]
    * 2,
    _acme("acme/new-order", {"identifiers": [{"type": "dns", "value": "web.example.com"}]})
    .saving("<order>", _header("Location"))
    .saving("<authorization>", _link(lambda order: order["authorizations"][0])),
    _acme("<authorization>").saving("<challenge>", _link(lambda authorization: authorization["challenges"][0]["url"])),
    _acme("<challenge>", {}),
    _acme("<order>"),
    _acme("acme/orders"),
    _acme("<authorization>", {"status": "deactivated"}),
    _acme("<account>", {"status": "deactivated"}),
    write("tidy", tidy_acme=True),
]

_NEED_THE_KITS_KEYS = ("keys/brought/import", "keys/brought/import_version", "sealed-restore")
_TRANSIT = [step.optional() if step.path in _NEED_THE_KITS_KEYS else step for step in steps_of(TRANSIT)]

_AUTHORITY = Authority(now=START)
_CLIENT = _AUTHORITY.issue()
_CERT_LOGIN = [
    write("certs/web", certificate=_AUTHORITY.pem),
    write("login").using(certificates=_CLIENT.chain),
    write("crls/main", crl=_AUTHORITY.revoke(_CLIENT)),
]

PLUGIN_AREAS = {
    "kv": _mounted(KvEngine, steps_of(samples.KV), options={"version": "2"}),
    "kv-versions": _mounted(KvEngine, _KV_VERSIONS, options={"version": "2"}),
    "kv-v1": _mounted(KvEngine, steps_of(samples.PLAIN_KV), options={"version": "1"}),
    "transit": _mounted(TRANSIT._factory, _TRANSIT),
    "transform": _sampled(TRANSFORM),
    "totp": _sampled(TOTP),
    "pki": _sampled(PKI),
    "pki-revocation": _mounted(PKI._factory, _PKI_REVOCATION),
    "pki-acme": _mounted(PKI._factory, _PKI_ACME),
    "ssh": _sampled(SSH, write("creds/once", ip="10.1.2.3").saving("<otp>", "key"), write("verify", otp="<otp>")),
    "database": _with_fake(
        database_samples.DATABASE,
        database_samples.FakeDriver(),
        lambda fake: DatabaseEngine(Connections({"fake-database-plugin": fake})),
    ),
    "aws": _with_fake(aws_samples.AWS, aws_samples.FakeAws(), AwsEngine),
    "ldap": _with_fake(ldap_samples.LDAP_ACCOUNTS, ldap_samples.FakeDirectory(), LdapEngine),
    "rabbitmq": _with_fake(rabbitmq_samples.RABBITMQ, rabbitmq_samples.FakeBroker(), RabbitmqEngine),
    "kubernetes": _with_fake(kubernetes_samples.KUBERNETES_TOKENS, kubernetes_samples.FakeCluster(), KubernetesEngine),
    "gcp": _with_fake(
        gcp_samples.GCP_ACCOUNTS, gcp_samples.FakeGoogle(), lambda fake: GcpEngine(fake, gcp_samples.one_key)
    ),
    "auth-userpass": _sampled(samples.USERPASS),
    "auth-approle": _sampled(samples.APPROLE),
    "auth-jwt": _sampled(samples.JWT),
    "auth-oidc": _mounted(OidcMethod, steps_of(samples.JWT)),
    "auth-kubernetes": _sampled(samples.KUBERNETES),
    "auth-ldap": _sampled(samples.LDAP),
    "auth-cert": _sampled(samples.CERT, *_CERT_LOGIN),
    "auth-aws": _sampled(samples.AWS),
    "auth-azure": _sampled(samples.AZURE),
    "auth-gcp": _sampled(samples.GCP),
    "auth-radius": _sampled(samples.RADIUS),
    "auth-github": _sampled(samples.GITHUB),
    "auth-kerberos": _sampled(samples.KERBEROS),
}
