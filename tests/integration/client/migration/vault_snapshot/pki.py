"""The PKI engine."""

import json
from contextlib import ExitStack
from typing import Any

import pytest
import requests
from cryptography import x509
from support.clients.acme_client import AcmeClient
from support.vault.imported_engines import differences, raw_prefix, read_raw, write_raw
from support.vault.vault_snapshots import Api, RaftVault

MOUNT, LEGACY, BROKEN = "ca", "ca-legacy", "ca-broken"
URL = f"https://ca.example.test/v1/{MOUNT}"
ROLES: dict[str, dict[str, Any]] = {
    "web": {"allowed_domains": "example.test", "allow_subdomains": True, "key_type": "ec", "ttl": "1h"},
    "leased": {"allow_any_name": True, "key_type": "ec", "generate_lease": True, "ttl": "1h"},
    "strict": {
        "issuer_ref": "root", "ttl": "90m", "max_ttl": "3h", "not_before_duration": "1m", "allow_localhost": False,
        "allowed_domains": "*.svc.test,{{identity.entity.name}}.test", "allowed_domains_template": True,
        "allow_bare_domains": True, "allow_glob_domains": True, "allow_wildcard_certificates": False,
        "allow_ip_sans": False, "allowed_uri_sans": "spiffe://test/*", "allowed_other_sans": "1.2.3;UTF8:*",
        "allowed_serial_numbers": "a*", "allowed_user_ids": "ada", "server_flag": False, "client_flag": False,
        "code_signing_flag": True, "email_protection_flag": True, "key_bits": 3072, "signature_bits": 384,
        "use_pss": True, "key_usage": [], "ext_key_usage": "TimeStamping", "ext_key_usage_oids": "1.2.3.4",
        "use_csr_common_name": False, "use_csr_sans": False, "ou": "Ops", "organization": "Example", "country": "DE",
        "locality": "Bonn", "province": "NRW", "street_address": "Weg 1", "postal_code": "53111", "no_store": True,
        "serial_number_source": "json", "require_cn": False, "cn_validations": "hostname",
        "policy_identifiers": "1.2.3.5", "basic_constraints_valid_for_non_ca": True,
    },
}  # fmt: skip
OLD_ROLE = {
    "lease": "1h", "lease_max": "2h", "allowed_base_domain": "old.test", "allow_base_domain": True,
    "allow_subdomains": True, "enforce_hostnames": True, "server_flag": True, "key_type": "ec", "key_bits": 256,
    "key_usage": "DigitalSignature,KeyAgreement", "ou": "Ops", "organization": "Example",
}  # fmt: skip


def issue(api: Api, role: str = "web", mount: str = MOUNT, name: str = "a.example.test") -> Any:
    return api.write(f"{mount}/issue/{role}", common_name=name)


def load_crl(api: Api, issuer: str = "default", mount: str = MOUNT) -> x509.CertificateRevocationList:
    return x509.load_der_x509_crl(api.request("GET", f"{mount}/issuer/{issuer}/crl/der").content)


def send_acme(api: Api, client: AcmeClient, url: str, payload: Any) -> requests.Response:
    client.nonce = api.request("GET", f"{MOUNT}/roles/web/acme/new-nonce", token="").headers["Replay-Nonce"]
    return api.request("POST", MOUNT + url.removeprefix(URL), client.message(url, payload), token="")


def register(api: Api) -> AcmeClient:
    client = AcmeClient(None, "roles/web/acme", URL)  # type: ignore[arg-type]  # only its signatures are used
    response = send_acme(api, client, f"{client.directory}/new-account", {"contact": ["mailto:ada@example.test"]})
    client.account = response.headers["Location"]
    return client


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    tuning = {"max_lease_ttl": "87600h", "allowed_response_headers": ["Replay-Nonce", "Link", "Location"]}
    for mount in (MOUNT, LEGACY, BROKEN):
        vault.write(f"sys/mounts/{mount}", type="pki", config=tuning)
    _fill_issuers(vault)
    held: dict[str, Any] = {}
    for name, role in ROLES.items():
        vault.write(f"{MOUNT}/roles/{name}", **role)
    held["serials"] = [issue(vault)["data"]["serial_number"] for _ in range(3)]
    held["orphan"] = vault.write(f"{MOUNT}/issuer/deleted/issue/web", common_name="b.example.test")["data"]
    held["unstored"] = vault.write(f"{MOUNT}/issuer/root/issue/web", common_name="c.example.test")["data"]
    vault.call("DELETE", f"{raw_prefix(vault, MOUNT)}/certs/{held['unstored']['serial_number'].replace(':', '-')}")
    vault.write(f"{MOUNT}/revoke", certificate=held["unstored"]["certificate"])
    for serial in (held["serials"][0], held["orphan"]["serial_number"]):
        vault.write(f"{MOUNT}/revoke", serial_number=serial)
    vault.call("DELETE", f"{MOUNT}/issuer/deleted")
    vault.write(f"{MOUNT}/issuer/compromised/revoke")
    held["leased"] = issue(vault, "leased")
    vault.write(f"{MOUNT}/config/cluster", path=URL, aia_path="http://ca.example.test/aia")
    vault.write(f"{MOUNT}/config/urls", ocsp_servers=["{{cluster_aia_path}}/ocsp"], enable_templating=True)
    vault.write(f"{MOUNT}/config/crl", expiry="48h", auto_rebuild=True, enable_delta=True, ocsp_expiry="1h")
    vault.write(
        f"{MOUNT}/config/auto-tidy",
        enabled=True,
        tidy_cert_store=True,
        safety_buffer="100h",
        tidy_expired_issuers=True,
        issuer_safety_buffer="1h",
        pause_duration="1500ms",
    )
    vault.write(f"{MOUNT}/config/acme", enabled=True, allowed_roles="web", default_directory_policy="forbid")
    held["account"], held["blocked"] = register(vault), register(vault)
    vault.write(f"{MOUNT}/acme/mgmt/account/keyid/{held['blocked'].account.rpartition('/')[2]}", status="revoked")
    vault.write(f"{MOUNT}/roles/web/acme/new-eab")
    storage = raw_prefix(vault, MOUNT)
    write_raw(vault, f"{storage}/role/future", {**read_raw(vault, f"{storage}/role/web"), "require_approval": True})

    held["legacy"] = vault.write(f"{BROKEN}/root/generate/exported", common_name="Old", key_type="ec")["data"]
    bundle = {name: held["legacy"][name] for name in ("certificate", "private_key", "private_key_type")}
    write_raw(vault, f"{raw_prefix(vault, LEGACY)}/config/ca_bundle", bundle)
    write_raw(vault, f"{raw_prefix(vault, LEGACY)}/role/old", OLD_ROLE)
    revocation = {"certificate_bytes": "AAAA", "revocation_time": 1_700_000_000}
    write_raw(vault, f"{raw_prefix(vault, BROKEN)}/revoked/01-02", revocation)
    return held


def _fill_issuers(vault: RaftVault) -> None:
    for name in ("root", "deleted"):
        vault.write(
            f"{MOUNT}/root/generate/internal", common_name=name, issuer_name=name, key_name=name, key_type="ec",
            ttl="8760h",
        )  # fmt: skip
    for name, key_type in (("issuing", "rsa"), ("compromised", "ed25519")):
        csr = vault.write(f"{MOUNT}/intermediate/generate/internal", common_name=name, key_type=key_type)["data"]["csr"]
        signed = vault.write(f"{MOUNT}/issuer/root/sign-intermediate", csr=csr, common_name=name, ttl="4380h")["data"]
        imported = vault.write(f"{MOUNT}/intermediate/set-signed", certificate=signed["certificate"])["data"]
        vault.write(
            f"{MOUNT}/issuer/{imported['imported_issuers'][0]}", issuer_name=name, leaf_not_after_behavior="truncate",
            usage="issuing-certificates,crl-signing", crl_distribution_points=[f"http://ca.example.test/{name}.crl"],
            manual_chain=["self", "root"] if name == "issuing" else [],
            revocation_signature_algorithm="SHA384WithRSA" if key_type == "rsa" else "",
        )  # fmt: skip
    vault.write(f"{MOUNT}/config/issuers", default="issuing")


class TestPki:
    def test_issuers_and_keys_have_the_same_ids_and_settings(self, vault: Api, cluster: Api) -> None:
        for kind in ("issuer", "key"):
            assert cluster.list(f"{MOUNT}/{kind}s") == sorted(vault.list(f"{MOUNT}/{kind}s"))
            for name in vault.list(f"{MOUNT}/{kind}s"):
                assert not differences(vault, cluster, f"{MOUNT}/{kind}/{name}", "revocation_time_rfc3339")

    @pytest.mark.parametrize("name", ["issuers", "keys", "urls", "crl", "cluster", "auto-tidy", "acme"])
    def test_config_matches_vault(self, vault: Api, cluster: Api, name: str) -> None:
        assert not differences(vault, cluster, f"{MOUNT}/config/{name}")

    @pytest.mark.parametrize("name", ROLES)
    def test_role_matches_vault(self, vault: Api, cluster: Api, name: str) -> None:
        assert not differences(vault, cluster, f"{MOUNT}/roles/{name}")

    def test_an_old_role_is_upgraded_as_vault_upgrades_it(self, vault: Api, cluster: Api) -> None:
        assert differences(vault, cluster, f"{LEGACY}/roles/old") == {"signature_bits": (256, 0)}  # the same default

    def test_certificates_match_vault(self, vault: Api, cluster: Api) -> None:
        assert set(cluster.list(f"{MOUNT}/certs")) >= set(vault.list(f"{MOUNT}/certs"))
        for serial in vault.list(f"{MOUNT}/certs"):
            assert not differences(vault, cluster, f"{MOUNT}/cert/{serial}", "revocation_time_rfc3339", "issuer_id")

    @pytest.mark.parametrize("issuer", ["root", "issuing"])
    def test_a_crl_has_the_same_entries_and_a_higher_number(self, vault: Api, cluster: Api, issuer: str) -> None:
        vault.read(f"{MOUNT}/crl/rotate")
        before, after = load_crl(vault, issuer), load_crl(cluster, issuer)
        entries = [{(entry.serial_number, entry.revocation_date_utc) for entry in crl} for crl in (before, after)]
        assert len(entries[0]) == 2
        assert entries[1] == entries[0]
        numbers = [crl.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number for crl in (before, after)]
        assert numbers[1] > numbers[0]

    def test_the_default_issuer_issues_and_a_revoked_issuer_does_not(self, vault: Api, cluster: Api) -> None:
        assert issue(cluster)["data"]["ca_chain"] == issue(vault)["data"]["ca_chain"]
        body = {"common_name": "a.example.test"}
        assert cluster.request("POST", f"{MOUNT}/issuer/compromised/issue/web", body).status_code == 400

    def test_an_acme_account_keeps_its_url_and_status(self, vault: Api, cluster: Api, held: Any) -> None:
        client, blocked = held["account"], held["blocked"]
        order = {"identifiers": [{"type": "dns", "value": "a.example.test"}]}
        assert send_acme(cluster, client, f"{client.directory}/new-order", order).status_code == 201
        assert "revoked" in json.dumps(send_acme(cluster, blocked, f"{client.directory}/new-order", order).json())
        assert cluster.list(f"{MOUNT}/eab") == vault.list(f"{MOUNT}/eab")

    def test_a_ca_from_before_vault_1_11_issues_certificates(self, cluster: Api, held: Any) -> None:
        assert issue(cluster, "old", LEGACY, "old.test")["data"]["issuing_ca"] == held["legacy"]["certificate"]

    def test_a_role_with_an_unknown_setting_is_withheld(self, cluster: Api, imported: Any) -> None:
        (finding,) = imported.findings(f"{MOUNT}/")
        assert (finding["name"], finding["severity"]) == (f"{MOUNT}/future", "withheld")
        assert "require_approval" in finding["reason"]
        assert cluster.request("GET", f"{MOUNT}/roles/future").status_code == 404

    def test_no_crl_is_served_if_a_revocation_is_missing(self, cluster: Api, imported: Any) -> None:
        assert {finding["severity"] for finding in imported.findings(f"{BROKEN}/")} == {"withheld"}
        assert cluster.read(f"{BROKEN}/issuer/default")["usage"] == "issuing-certificates,read-only"
        assert cluster.request("GET", f"{BROKEN}/crl").status_code == 404


@pytest.mark.usefixtures("activated")
class TestActivatedPki:
    def test_a_certificate_is_revoked_by_serial_number_or_lease(self, cluster: Api, held: Any) -> None:
        cluster.write(f"{MOUNT}/revoke", serial_number=held["serials"][1])
        cluster.write("sys/leases/revoke", lease_id=held["leased"]["lease_id"])
        serials = (held["serials"][1], held["leased"]["data"]["serial_number"])
        expected = {int(serial.replace(":", ""), 16) for serial in serials}
        assert expected <= {entry.serial_number for entry in load_crl(cluster)}
