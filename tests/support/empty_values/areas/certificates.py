"""The PKI and SSH engines."""

from dataclasses import replace
from typing import Any

from support.empty_values.areas.common import Surroundings, at, reading_back, stored
from support.empty_values.scenarios import Area, Scenario, Step, delete, login, mount, read, survives, write
from support.samples.pki import authority, request
from support.samples.ssh import PUBLIC

_NAME = "web.example.test"
_ROOT = {"common_name": "Root", "key_type": "ec", "ttl": "700h"}
_PKI = (mount("pki"), write("pki/root/generate/internal", **_ROOT, issuer_name="root"))
_ROLE = write(
    "pki/roles/web$n",
    allowed_domains=["example.test"],
    allow_subdomains=True,
    allow_localhost=False,
    allow_ip_sans=False,
    allow_wildcard_certificates=False,
    enforce_hostnames=True,
    allowed_uri_sans=["spiffe://example.test/*"],
    allowed_other_sans=["1.2.3;UTF8:web"],
    allowed_serial_numbers=["1"],
    allowed_user_ids=["web"],
    key_type="ec",
    key_usage=["DigitalSignature"],
    server_flag=False,
    client_flag=False,
    ext_key_usage=["ServerAuth"],
    ttl="1h",
    max_ttl="2h",
)
_NAME_CONSTRAINTS = {
    f"{side}_{kind}": [value]
    for side in ("permitted", "excluded")
    for kind, value in {
        "dns_domains": f"{side}.test",
        "ip_ranges": "10.0.0.0/8",
        "email_addresses": f"{side}.test",
        "uri_domains": f"{side}.test",
    }.items()
}


def pki_roles(_: Surroundings) -> Area:
    issue = write("pki/issue/web$n", common_name=_NAME).fixed()
    requests = {
        "another domain": {"common_name": "other.test"},
        "localhost": {"common_name": "localhost"},
        "a wildcard": {"common_name": "*.example.test"},
        "no host name": {"common_name": "a b.example.test"},
        "an address": {"ip_sans": "10.0.0.1"},
        "another URI": {"uri_sans": "spiffe://other.test/a"},
        "another name": {"other_sans": "1.2.3;UTF8:other"},
        "another serial number": {"serial_number": "2"},
        "another user": {"user_ids": "other"},
    }
    longest = replace(issue.sending(ttl="500h"), label="for long")
    probes = (issue, longest, *(issue.denied(label, **body) for label, body in requests.items()))
    by_number = _ROLE.sending(ext_key_usage=[], ext_key_usage_oids=["1.2.4"]).only("ext_key_usage_oids")
    validations = _ROLE.sending(cn_validations=["hostname"]).only("cn_validations")
    patch = replace(_ROLE, method="PATCH")
    return Area(
        _PKI,
        (
            Scenario((_ROLE,), probes),
            Scenario((_ROLE.fixed(), patch), probes),
            Scenario((by_number,), (issue,)),
            Scenario((validations,), (issue.denied("an email address", common_name=f"ada@{_NAME}"),)),
        ),
    )


def pki_issuance(_: Surroundings) -> Area:
    csr = request(_NAME)
    leaf = {"common_name": _NAME, "ttl": "1h"}
    verbatim = {"csr": csr, "ttl": "1h", "key_usage": ["DigitalSignature"], "ext_key_usage": ["ServerAuth"]}
    intermediate = {"csr": csr, "common_name": "Below", "ttl": "1h", "max_path_length": 0, **_NAME_CONSTRAINTS}
    role = at(_ROLE, "pki/roles/web").sending(no_store=True)
    steps = []
    for folder in ("pki", "pki/issuer/root"):
        steps += [
            Step(f"{folder}/issue/web", leaf),
            Step(f"{folder}/sign/web", leaf | {"csr": csr}),
            Step(f"{folder}/sign-verbatim", verbatim),
            Step(f"{folder}/sign-verbatim/web", {"csr": csr}),
        ]
    steps += [Step(f"pki/{folder}/sign-intermediate", intermediate) for folder in ("root", "issuer/root")]
    denied_step = write("pki/sign/web", csr=request("other.test"), common_name="other.test").denied("another domain")
    return Area((*_PKI, role), (*(Scenario((step,)) for step in steps), Scenario((), (denied_step,))))


def pki_authorities(_: Surroundings) -> Area:
    """Each request finds an empty mount, because building the chains of many issuers is slow."""

    def alone(path: str, **body: Any) -> Scenario:
        step = Step(
            f"pki/{path}",
            body,
            after=(delete("pki/root"),),
            inspect=lambda response: {"returns the key": bool(response.body["data"].get("private_key"))},
        )
        return Scenario((step,))

    root = {**_ROOT, "ttl": "1h", "max_path_length": 0, **_NAME_CONSTRAINTS}
    below = {"common_name": "Below", "key_type": "ec"}
    certificate, key = authority("Imported")
    return Area(
        (mount("pki"),),
        (
            *(
                alone(f"{route}/internal", **root)
                for route in ("root/generate", "root/rotate", "issuers/generate/root")
            ),
            *(
                alone(f"{route}/internal", **below)
                for route in ("intermediate/generate", "issuers/generate/intermediate")
            ),
            alone("keys/generate/internal", key_type="ec"),
            alone("keys/import", pem_bundle=key),
            alone("intermediate/set-signed", certificate=certificate),
            *(
                alone(route, pem_bundle=certificate)
                for route in ("config/ca", "issuers/import/bundle", "issuers/import/cert")
            ),
        ),
    )


def pki_revocation(_: Surroundings) -> Area:
    role = write("pki/roles/web", allow_any_name=True, key_type="ec", ttl="1h")
    saves = {"serial": "data.serial_number", "key": "data.private_key"}
    issue = Step("pki/issue/web", {"common_name": _NAME}, saves=saves).fixed()
    other = replace(issue, label="another", saves={"other": "data.serial_number"})
    is_revoked = read(
        "pki/cert/$other", inspect=lambda response: {"is revoked": bool(response.body["data"]["revocation_time"])}
    ).fixed()
    thief = write("pki/revoke-with-key", serial_number="$serial", private_key=authority("Other")[1])
    issuer = write("pki$n/issuer/default", usage=["crl-signing"])
    own_mount = (
        mount("pki$n"),
        write("pki$n/root/generate/internal", **_ROOT).fixed(),
        at(role, "pki$n/roles/web").fixed(),
    )
    no_issuance = at(issue, "pki$n/issue/web").denied("without the usage")
    tidy = write("pki$n/tidy", tidy_cert_store=True, safety_buffer="1h")
    self_issued = {"certificate": authority("Other")[0]}
    crl = {"crl_number": 1, "next_update": "1h"}
    signatures = (
        *(Step(f"pki/{folder}/sign-self-issued", self_issued) for folder in ("root", "issuer/root")),
        write("pki/issuer/root/sign-revocation-list", **crl),
        write("pki/issuer/root/resign-crls", crls=["$crl"], **crl),
        write("pki/root/replace", default="root"),
    )
    return Area(
        (*_PKI, role, read("pki/issuer/root/crl", saves={"crl": "data.crl"})),
        (
            Scenario((issue, other, write("pki/revoke", serial_number="$serial")), (is_revoked,)),
            Scenario((issue,), (thief.denied("another key"),)),
            Scenario((*own_mount, issuer), (no_issuance,)),
            Scenario((*own_mount, replace(issuer, method="PATCH")), (no_issuance,)),
            Scenario((), signatures),
            Scenario((own_mount[0], tidy), (reading_back("pki$n/tidy-status", ["safety_buffer"]),)),
            Scenario((*own_mount[:2], write("pki$n/intermediate/cross-sign", common_name="Root", key_ref="default"))),
        ),
    )


def pki_managed(_: Surroundings) -> Area:
    """The certificates of Azure's API, and the other settings that Vault lacks."""
    policy = {"subject": f"CN={_NAME}", "key_type": "ec", "key_usage": ["DigitalSignature"], "months": 1}
    policy["purposes"] = ["1.3.6.1.5.5.7.3.1"]
    certificate = write("pki/managed/certificates/web$n", **policy)
    limits = reading_back("pki/managed/policies/web$n", ("key_usage", "purposes"))
    bundle = write("pki/managed/import/web$n", bundle="\n".join(authority("Imported")))
    disabled = write(f"{certificate.path}/1", enabled=False)
    sign = write("pki/managed/jose/sign/web$n", algorithm="ES256", value="A" * 43 + "=")
    return Area(
        _PKI,
        (
            Scenario((certificate,), (limits,), in_vault=False),
            Scenario((certificate.fixed(), at(certificate, limits.path)), (limits,), in_vault=False),
            Scenario((certificate.fixed(), disabled), (sign.denied("disabled"),), in_vault=False),
            Scenario((bundle,), in_vault=False),
            stored(write("pki/managed/issuers/web$n", role="web")),
            stored(write("pki/managed/contacts", contacts=[{"email": "ada@example.test"}])),
            stored(write("pki/config/recovery", days=30)),
            stored(write("pki/config/acme", allowed_addresses=["10.0.0.0/8"]).only("allowed_addresses")),
        ),
    )


def ssh(_: Surroundings) -> Area:
    limits = {"key_type": "ca", "ttl": "1h", "max_ttl": "2h"}
    users = write(
        "ssh/roles/web$n",
        allow_user_certificates=True,
        allowed_users="ada,bob",
        default_user="ada",
        allowed_critical_options="source-address",
        default_critical_options={"force-command": "backup"},
        allowed_extensions="permit-pty",
        **limits,
    )
    hosts = write(
        users.path, allow_host_certificates=True, allowed_domains="example.test", allow_subdomains=True, **limits
    )
    sign = write("ssh/sign/web$n", public_key=PUBLIC).fixed()
    host = sign.sending(cert_type="host", valid_principals=_NAME)
    probes = (
        sign,
        sign.denied("another user", valid_principals="root"),
        sign.denied("another command", critical_options={"force-command": "sh"}),
        sign.denied("another extension", extensions={"permit-port-forwarding": ""}),
        sign.denied("for long", ttl="500h"),
        host.denied("a host"),
    )
    host_probes = (host, host.denied("another domain", valid_principals="other.test"), sign.denied("a user"))
    lengths = users.sending(allowed_user_key_lengths={"rsa": [4096]}).only("allowed_user_key_lengths")
    own = {"valid_principals": "bob", "ttl": "10m"}
    networks = {"cidr_list": "10.0.0.0/8", "exclude_cidr_list": "10.1.0.0/16"}
    otp = write(users.path, key_type="otp", default_user="ada", allowed_users="ada", **networks)
    password = Step("ssh/creds/web$n", {"ip": "10.0.0.1"}).fixed()
    denied_steps = (
        password.denied("another network", ip="192.0.2.1"),
        password.denied("an excluded network", ip="10.1.0.1"),
        password.denied("another user", username="root"),
    )
    anywhere = (at(otp, "ssh/roles/other$n").fixed(), write("ssh/config/zeroaddress", roles=["other$n"]))
    verify = login("ssh/verify", otp="guessed").denied("another password")
    own_mount = (mount("ssh$n"), write("ssh$n/config/ca", key_type="ed25519").fixed())
    generated = {"key_type": "ed25519"}
    return Area(
        (mount("ssh"), write("ssh/config/ca", key_type="ed25519")),
        (
            Scenario((users,), probes),
            Scenario((hosts.only("allowed_domains", "allow_subdomains", "allow_host_certificates"),), host_probes),
            Scenario((lengths,), (sign.denied("another key type"),)),
            Scenario((users.fixed(), sign.sending(**own).varied())),
            Scenario((hosts.fixed(), host.varied())),
            Scenario((users.fixed(), write("ssh/issue/web$n", key_type="ed25519", **own))),
            Scenario((otp.only("allowed_users", "default_user", *networks),), (password, *denied_steps)),
            Scenario((otp.fixed(), *anywhere), denied_steps[:1]),
            Scenario((otp.fixed(), password), (denied_steps[0].varied(), write("ssh/lookup", ip="10.0.0.1"), verify)),
            *(
                Scenario(
                    (*own_mount, Step(f"ssh$n/{route}", body)), (survives(read("ssh$n/config/ca")),), in_vault=False
                )
                for route, body in {
                    "issuers/import": generated,
                    "issuers/import/next": generated,
                    "issuer/default": {"issuer_name": "old"},
                    "config/issuers": {"default": "default"},
                }.items()
            ),
        ),
    )


AREAS = (pki_roles, pki_issuance, pki_authorities, pki_revocation, pki_managed, ssh)
