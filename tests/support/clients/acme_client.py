"""An ACME client for a CoreNode, which can also send invalid signatures."""

import base64
import hashlib
import json
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from jwt.algorithms import ECAlgorithm
from support.node.core_node import CoreNode

from holdfast.core.request import RawBody
from holdfast.engines.pki import keys
from holdfast.engines.pki import x509_builder as certificates

BASE = "https://ca.example.com/v1/pki"


class AcmeProblem(Exception):
    """An ACME error. kind: the problem type. headers: the response headers."""

    def __init__(self, raw: RawBody) -> None:
        self.headers = dict(raw.headers)
        self.problem = json.loads(raw.body)
        self.kind = self.problem["type"].rpartition(":")[2]
        super().__init__(self.kind, self.problem["detail"])


def b64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def der(text: str) -> bytes:
    return x509.load_pem_x509_certificate(text.encode()).public_bytes(Encoding.DER)


class AcmeClient:
    """An ACME client for a CoreNode. directory: the path of the ACME directory, relative to the mount."""

    def __init__(self, node: CoreNode, directory: str = "acme", base: str = BASE) -> None:
        self.node, self.directory, self.base = node, f"{base}/{directory}", base
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.account = ""
        self.nonce = ""

    @property
    def jwk(self) -> dict[str, Any]:
        found = ECAlgorithm.to_jwk(self.key.public_key(), as_dict=True)
        return {name: found[name] for name in ("crv", "kty", "x", "y")}

    @property
    def thumbprint(self) -> str:
        return b64(hashlib.sha256(json.dumps(self.jwk, separators=(",", ":")).encode()).digest())

    async def raw(self, operation: str, url: str, data: dict[str, Any] | None = None) -> RawBody:
        path = f"pki/{url.removeprefix(f'{self.base}/')}"
        answer = await self.node.core.handle(self.node.request(operation, path, data, token=""))
        assert answer.raw is not None
        self.nonce = dict(answer.raw.headers).get("Replay-Nonce", "")
        return answer.raw

    async def new_nonce(self) -> str:
        await self.raw("read", f"{self.directory}/new-nonce")
        return self.nonce

    def message(self, url: str, payload: Any, **header: Any) -> dict[str, str]:
        """Return a signed request. payload: None for POST-as-GET. header: overrides for the protected header."""
        named = {"kid": self.account} if self.account else {"jwk": self.jwk}
        whole = {"alg": "ES256", "nonce": self.nonce, "url": url, **named, **header}
        parts = b64(json.dumps(whole).encode()), b64(b"" if payload is None else json.dumps(payload).encode())
        signature = ECAlgorithm(ECAlgorithm.SHA256).sign(".".join(parts).encode(), self.key)
        return {"protected": parts[0], "payload": parts[1], "signature": b64(signature)}

    async def send(self, message: dict[str, str], url: str) -> RawBody:
        answer = await self.raw("update", url, message)
        if answer.status >= 400:
            raise AcmeProblem(answer)
        return answer

    async def ask(self, url: str, payload: Any = None, **header: Any) -> Any:
        if not self.nonce:
            await self.new_nonce()
        answer = await self.send(self.message(url, payload, **header), url)
        location = dict(answer.headers).get("Location", "")
        if not answer.body or answer.content_type != "application/json":
            return answer.body.decode()
        return {**json.loads(answer.body), "location": location}

    async def register(self, **wanted: Any) -> AcmeClient:
        made = await self.ask(f"{self.directory}/new-account", {"termsOfServiceAgreed": True, **wanted})
        self.account = made["location"]
        return self

    async def order(self, *names: str, **more: Any) -> Any:
        identifiers = [{"type": "dns", "value": name} for name in names]
        return await self.ask(f"{self.directory}/new-order", {"identifiers": identifiers, **more})

    async def respond(self, order: Any, kind: str = "http-01") -> list[str]:
        """Trigger validation of all challenges of an order, and return the resulting state of the authorizations."""
        found = []
        for url in order["authorizations"]:
            challenges = (await self.ask(url))["challenges"]
            [challenge] = [one for one in challenges if one["type"] == kind]
            assert (await self.ask(challenge["url"], {}))["status"] == "processing"
            found.append((await self.ask(url))["status"])
        return found

    async def finalize(self, order: Any, *names: str, common_name: str = "") -> Any:
        self.certificate_key = keys.new_key("ec", 256)
        subject = certificates.Subject(common_name=common_name)
        plan = certificates.CertificateTemplate(
            public=b"", subject=subject, names=certificates.SubjectAltNames(dns=names)
        )
        request = certificates.build_csr(plan, certificates.SigningCa(), keys.load(self.certificate_key))
        return await self.ask(order["finalize"], {"csr": b64(request)})

    async def certificate(self, *names: str) -> str:
        """Obtain a certificate for some hosts, with its chain."""
        order = await self.order(*names)
        assert set(await self.respond(order)) == {"valid"}
        done = await self.finalize(order, *names)
        assert done["status"] == "valid"
        text: str = await self.ask(done["certificate"])
        return text
