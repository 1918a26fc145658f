"""Generates requests for certificates, CSRs and CRLs, and compares the DER that Holdfast and Vault sign."""

import base64
import ipaddress
import random
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID
from support.differential.comparison import Difference
from support.differential.session import Result, Session

from holdfast.engines.pki import keys

Choices = Mapping[str, Sequence[Any]]

_TEXTS = (
    "Example",
    "Example Inc.",
    "A (b) + c/d: e=f?",
    "R&D",
    "a_b",
    "*",
    "Zürich",
    "日本",
    "it's",
    'a "b"',
    "a@b",
    "0",
)
_LISTS = (*([text] for text in _TEXTS), ["b", "a"], ["Long one", "é", "z"], ["a", "a"], ["a, b"])
_HOSTS = ("a.example.test", "Mixed.Example.test", "*.example.test", "single", "user@example.test", "bücher.test")
_USAGES = (["DigitalSignature"], ["KeyAgreement", "DecipherOnly"], ["EncipherOnly", "ContentCommitment"], [])
_URL = "http://127.0.0.1:1"

SUBJECT: Choices = {
    **dict.fromkeys(("ou", "organization", "locality", "province", "street_address", "postal_code"), _LISTS),
    "country": (["DE"], ["US", "DE"], ["Germany"], ["Österreich"]),
}
NAMES: Choices = {
    "alt_names": ("z.example.test,b.example.test", "z@example.test,B.example.test,b@example.test", "a.example.test"),
    "ip_sans": ("10.0.0.2,10.0.0.1", "::1", "::ffff:10.0.0.1"),
    "uri_sans": ("spiffe://example.test/b,spiffe://example.test/a",),
    "other_sans": ("1.3.6.1.4.1.311.20.2.3;UTF8:user@example.test", "1.2.3;utf8:b,1.2.3;utf8:a"),
    "exclude_cn_from_sans": (True,),
    "serial_number": ("1234", "a_b"),
}
SIGNATURE: Choices = {"signature_bits": (256, 384, 512), "use_pss": (True,)}
LIMITS: Choices = {
    "max_path_length": (0, 1, 3),
    "key_usage": (["DigitalSignature"], ["CertSign", "CRLSign"]),
    **{
        f"{prefix}_{suffix}": values
        for prefix, name, network in (("permitted", "example.test", "10.0.0.0/8"), ("excluded", "no.test", "fd00::/8"))
        for suffix, values in {
            "dns_domains": ([name], [f"z.{name}", f".{name}"]),
            "ip_ranges": ([network], ["192.168.1.7/24", network]),
            "email_addresses": ([name], [f"user@{name}"]),
            "uri_domains": ([name], [f".{name}"]),
        }.items()
    },
}
EXTENDED_USAGES: Choices = {
    "key_usage": _USAGES,
    "ext_key_usage": (["TimeStamping", "ServerAuth"], ["OcspSigning", "Any", "IpsecUser"]),
    "ext_key_usage_oids": (["1.2.4", "1.2.3"],),
}
ROLE: Choices = {
    **SUBJECT,
    **SIGNATURE,
    **EXTENDED_USAGES,
    **dict.fromkeys(("server_flag", "client_flag", "use_csr_sans", "use_csr_common_name"), (False,)),
    **dict.fromkeys(("code_signing_flag", "email_protection_flag", "basic_constraints_valid_for_non_ca"), (True,)),
    "policy_identifiers": (["1.2.4", "1.2.3"], f'[{{"oid":"1.2.3","cps":"{_URL}","notice":"Text"}},{{"oid":"1.2.4"}}]'),
}
URLS = ("issuing_certificates", "crl_distribution_points", "delta_crl_distribution_points", "ocsp_servers")
_OPEN_ROLE = {
    "allow_any_name": True,
    "enforce_hostnames": False,
    "key_type": "ec",
    "ttl": "1h",
    **dict.fromkeys(("allowed_uri_sans", "allowed_other_sans", "allowed_serial_numbers", "allowed_user_ids"), "*"),
}


class Requests:
    """Draws parameters, sends them to mounts that have the same CA key, and records differences in the DER."""

    def __init__(self, api: Session, draw: random.Random, key_type: str, bits: int) -> None:
        self._api, self._draw = api, draw
        self._mount = f"pki-{key_type}-{bits}"
        api.post(f"sys/mounts/{self._mount}", type="pki")
        key = keys.export_private_key(keys.generate(key_type, bits), pem=True, pkcs8=True).decode()
        self._post("keys/import", pem_bundle=key, key_name="shared")

    def compare_round(self) -> None:
        """Compare one object of each kind."""
        pick, choice = self._pick, self._draw.choice
        self._post("config/urls", **{name: choice(([], [f"{_URL}/b", f"{_URL}/a"])) for name in URLS})
        named = {"common_name": choice((*_HOSTS, *_TEXTS)), "key_ref": "shared"}
        self._compare("intermediate/generate/existing", named | pick(SUBJECT, NAMES, SIGNATURE, _CSR), "csr")
        self._compare("root/generate/existing", named | pick(SUBJECT, NAMES, SIGNATURE, LIMITS))
        signer = {"common_name": "Signing CA", "key_ref": "shared", "ttl": "99h"}
        root = self._post("root/generate/existing", **signer | pick(SUBJECT, SIGNATURE))
        self._post("config/issuers", default=root["data.issuer_id"])
        intermediate = {"csr": self._csr(ca=True), "common_name": choice((*_HOSTS, *_TEXTS)), "ttl": "9h"}
        self._compare("root/sign-intermediate", intermediate | pick(SUBJECT, NAMES, SIGNATURE, LIMITS, _INTERMEDIATE))
        role = pick(ROLE)
        self._post("roles/any", **_OPEN_ROLE | role)
        leaf = {"common_name": choice(_HOSTS), **pick(NAMES, {"user_ids": ("b,a", "a_b")})}
        self._compare("issue/any", leaf, context=role)
        self._compare("sign/any", leaf | {"csr": self._csr()}, context=role)
        self._compare("sign-verbatim", {"csr": self._csr(), "ttl": "1h"} | pick(SIGNATURE, EXTENDED_USAGES))
        self._compare("issuer/default/sign-revocation-list", {"crl_number": 7} | pick(_CRL), "crl")
        self._api.get(f"{self._mount}/crl/rotate")
        self._record("cert/crl", self._api.get(f"{self._mount}/cert/crl"), "certificate", {})

    def _pick(self, *groups: Choices) -> dict[str, Any]:
        choices = [item for group in groups for item in group.items()]
        return {name: self._draw.choice(values) for name, values in choices if self._draw.random() < 0.3}

    def _csr(self, *, ca: bool = False) -> str:
        """Return a CSR as other software writes it: with UTF8String values, in any order."""
        draw = self._draw
        attributes = [
            x509.NameAttribute(NameOID.COMMON_NAME, draw.choice(_HOSTS[:3])),
            *(x509.NameAttribute(oid, draw.choice(_TEXTS)) for oid in draw.sample(_CSR_ATTRIBUTES, draw.randrange(4))),
        ]
        draw.shuffle(attributes)
        builder = x509.CertificateSigningRequestBuilder(x509.Name(attributes))
        usage = x509.KeyUsage(True, False, not ca, False, False, ca, ca, False, False)
        for extension, critical in draw.sample([*_CSR_EXTENSIONS, (usage, True)], draw.randrange(4)):
            builder = builder.add_extension(extension, critical)
        return builder.sign(keys.generate("ec", 256), hashes.SHA256()).public_bytes(Encoding.PEM).decode()

    def _post(self, path: str, /, **body: Any) -> Result:
        return self._api.post(f"{self._mount}/{path}", **body)

    def _compare(self, path: str, body: Mapping[str, Any], field: str = "certificate", context: object = "") -> None:
        shown = {name: value for name, value in body.items() if name != "csr"}
        self._record(path, self._post(path, **body), field, (shown, context))

    def _record(self, path: str, result: Result, field: str, request: object) -> None:
        # The PEM includes the times, and may be equal on both Vaults by chance.
        self._api.observed[:] = [item for item in self._api.observed if item[1].field != f"data.{field}"]
        if not all(signed := result.values(f"data.{field}")):
            return  # the session has recorded the error
        ours, theirs, _ = (signed_parts(pem, random_key=path.startswith("issue/")) for pem in signed)
        if ours != theirs:
            only = [
                [part for part in one if part not in other] or [part[:24] for part in one]
                for one, other in ((ours, theirs), (theirs, ours))
            ]
            detail = f"Vault {only[1]}; Holdfast {only[0]}; for {request}"
            self._api.observed.append((f"POST pki/{path}", Difference("DER", detail)))


_CSR: Choices = {"add_basic_constraints": (True,), "key_usage": (["CertSign", "CRLSign"], ["DigitalSignature"])}
_INTERMEDIATE: Choices = {"use_csr_values": (True,), "skid": ("01:02:0A", "ff" * 20)}
_CRL: Choices = {
    "delta_crl_base_number": (3,),
    "extensions": ([{"id": "1.2.3", "critical": True, "value": "BQA="}],),
    "revoked_certs": (
        [
            # Without extensions, Vault gives an entry an empty list of them, which RFC 5280 forbids.
            {
                "serial_number": "ff:01",
                "revocation_time": 1_700_000_000,
                "extensions": [{"id": "1.2.3", "value": "BQA="}],
            },
            {
                "serial_number": "0a",
                "revocation_time": 2_600_000_000,
                "extensions": [{"id": "2.5.29.21", "value": "CgEB"}],
            },
        ],
    ),
}
_CSR_ATTRIBUTES = (NameOID.ORGANIZATION_NAME, NameOID.LOCALITY_NAME, NameOID.TITLE, NameOID.ORGANIZATIONAL_UNIT_NAME)
_CSR_EXTENSIONS = (
    (
        x509.SubjectAlternativeName(
            [x509.IPAddress(ipaddress.ip_address("10.0.0.9")), x509.DNSName("z.test"), x509.DNSName("b.test")]
        ),
        False,
    ),
    (x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH, x509.ExtendedKeyUsageOID.SERVER_AUTH]), False),
    (x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.4"), b"\x05\x00"), False),
)
_TIMES, _EXTENSIONS = (0x17, 0x18), (0xA0, 0xA3)
_SUBJECT_KEY_ID, _CRL_NUMBER = "0603551d0e", "0603551d14"


def signed_parts(pem: str, *, random_key: bool = False) -> list[str]:
    """Return the signed fields and each extension in hex, without serial numbers, times and random keys."""
    der = base64.b64decode("".join(line for line in pem.splitlines() if not line.startswith("-----")))
    fields = list(_children(next(_children(der))))
    if pem.startswith("-----BEGIN CERTIFICATE-----"):
        version, _serial, algorithm, issuer, _validity, subject, key, *rest = fields
        fields = [version, algorithm, issuer, subject, *(() if random_key else (key,)), *rest]
    parts = []
    for field in fields:
        if field[0] in _EXTENSIONS and field is fields[-1] and "REQUEST" not in pem:
            parts += [extension.hex() for extension in _children(next(_children(field)))]
        elif field[0] not in _TIMES:
            parts.append(field.hex())
    masked = (_CRL_NUMBER, *((_SUBJECT_KEY_ID,) if random_key else ()))
    return [part[4:14] if part[4:14] in masked else part for part in parts]


def _children(element: bytes) -> Iterator[bytes]:
    """Yield the elements within a constructed DER element."""
    rest = element[_sizes(element)[0] :]
    while rest:
        size = sum(_sizes(rest))
        yield rest[:size]
        rest = rest[size:]


def _sizes(element: bytes) -> tuple[int, int]:
    """Return the sizes of a DER element's header and content."""
    count = element[1] & 0x7F if element[1] & 0x80 else 0
    return 2 + count, int.from_bytes(element[2 : 2 + count]) if count else element[1]
