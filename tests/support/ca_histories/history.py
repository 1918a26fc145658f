"""One history: the same CAs go into a mount of each product, in a random order, and certificates are revoked.

Chains and key links must be Vault's. Revocations are compared with a model, because Vault rejects equal serial numbers.
"""

import copy
import http.client
import json
import random
import re
import time
from collections import Counter
from typing import Any, NamedTuple

from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from cryptography.x509.ocsp import OCSPCertStatus
from support.ca_histories.material import Party, Signed, name_of
from support.ca_histories.verifiers import REVOKED, VALID, query_ocsp, verify
from support.node.core_node import CoreNode
from support.node.managed_keys import register
from support.node.pki import crl, parsed, run_periodic_work
from support.servers.softhsm import SoftHsm
from support.servers.softhsm_keys import import_key
from support.servers.vault_server import TOKEN

from holdfast.auth.cert import CertMethod
from holdfast.cluster.hsm.processes import Hsm
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import InvalidArgument, Unauthenticated

STEPS = 30
_CERTIFICATES_MAX = 5
"""For one CA. Vault rejects a seventh root."""
_NO_CHAINS = re.compile(rb"failed to build chain|exceeds max size|error building issuer chains|[Ff]ailed to rebuild")
_NAMES = ("A", "B", "C")


class Ids(NamedTuple):
    ours: str
    vaults: str


def _imported_id(response: Any) -> str:
    return response["imported_issuers"][0] if response else ""


class History:
    """counts: receives how often each situation occurred. hsm: the client of `softhsm`, where half of the keys go."""

    def __init__(
        self, seed: int, vault: http.client.HTTPConnection, counts: Counter[str], softhsm: SoftHsm, hsm: Hsm
    ) -> None:
        self.steps: list[str] = []
        self._draw = random.Random(seed)
        self._vault = vault
        self._has_vault_failed = False
        """Vault cannot build the chains of some cycles. The history then continues with the model alone."""
        self._mount = f"pki-{seed}"
        self._counts = counts
        self._node = CoreNode(engines=[PkiEngine(hsm)], methods=[CertMethod()], hsm=hsm)
        self._softhsm = softhsm
        self._draw_for_hsm = random.Random(f"hsm {seed}")
        """Separate, so that a seed has the same CAs and steps wherever the keys are."""
        self._node.time = time.time()
        self._serials: Counter[Party] = Counter()
        self._certificates: list[Signed] = []
        self._pending: list[Signed | Party] = []
        """The certificates and keys that are not in the mount."""
        self._issuers: dict[Signed, Ids] = {}
        self._keys: set[Party] = set()
        self._leaves: list[Signed] = []
        self._revoked: set[Signed] = set()
        self._waiting: set[Signed] = set()
        """The revoked issuers whose parent has not been in the mount since."""

    async def run(self) -> None:
        await self._node.bootstrap()
        mount = {"type": "pki", "config": {"max_lease_ttl": "87600h"}}
        await self._node.ask("update", "sys/mounts/pki", mount)
        await self._node.ask("update", "sys/auth/cert", {"type": "cert"})
        self._send("POST", f"sys/mounts/{self._mount}", mount)
        await self._write_both("roles/r", allow_any_name=True, key_type="ec", ttl="240h")
        weights = {
            self._create_ca: 3,
            self._reissue: 3,
            self._cross_sign: 1,
            self._rotate: 1,
            self._import: 8,
            self._issue: 5,
            self._revoke_leaf: 4,
            self._revoke_issuer: 2,
            self._delete: 1,
            self._rename: 1,
            self._tidy: 1,
        }
        for step in (self._create_ca, *self._draw.choices(list(weights), list(weights.values()), k=STEPS)):
            await step()
        while self._pending:
            await self._import()
        await self._compare_issuers(list(self._issuers))
        for certificate in (*self._leaves, *self._certificates):
            await self._check_status(certificate)
        self._send("DELETE", f"sys/mounts/{self._mount}")

    def _send(self, method: str, path: str, body: Any = None, *, may_fail: bool = False) -> Any:
        if self._has_vault_failed and not path.startswith("sys/"):
            return None
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"X-Vault-Token": TOKEN, "Content-Type": kind}
        self._vault.request(method, f"/v1/{path}", body and json.dumps(body).encode(), headers)
        response = self._vault.getresponse()
        content = response.read()
        if _NO_CHAINS.search(content):
            self._note("Vault cannot build the chains")
            self._has_vault_failed = True
            return None
        assert may_fail or response.status < 300, f"Vault: {path}: {content}"
        return json.loads(content or "{}").get("data")

    async def _write_both(self, path: str, **data: Any) -> tuple[Any, Any]:
        return await self._node.ask("update", f"pki/{path}", data), self._send("POST", f"{self._mount}/{path}", data)

    def _note(self, step: str, subject: object = "") -> None:
        self.steps.append(f"{step} {subject}")
        self._counts[step] += 1

    def _next_serial(self, signer: Party) -> int:
        self._serials[signer] += 1
        return self._serials[signer]

    def _certify(self, step: str, signer: Party, ca: Party, key_id: bytes = b"") -> None:
        if sum(other.ca is ca for other in self._certificates) >= _CERTIFICATES_MAX:
            return
        days = -1 if self._draw.random() < 0.2 else self._draw.randrange(100, 3000)
        certificate = signer.sign(ca, self._next_serial(signer), days, key_id=key_id)
        self._note(step, (certificate, days, key_id.hex()))
        self._certificates.append(certificate)
        self._pending.append(certificate)

    def _signers_of(self, ca: Party) -> list[Signed]:
        return [issuer for issuer in self._issuers if issuer.ca is ca and ca in self._keys]

    async def _create_ca(self) -> None:
        ca = Party(name_of(self._draw.choice(_NAMES)), self._node.time)
        is_root = not self._certificates or self._draw.random() < 0.2
        self._certify("create", ca if is_root else self._draw.choice(self._certificates).ca, ca)
        self._pending.append(ca)

    async def _reissue(self) -> None:
        earlier = self._draw.choice(self._certificates)
        self._certify("reissue", earlier.signer, earlier.ca, self._draw.choice((b"", self._draw.randbytes(20))))

    async def _cross_sign(self) -> None:
        signer, other = self._draw.choices(self._certificates, k=2)
        self._certify("cross-sign", signer.ca, other.ca)

    async def _rotate(self) -> None:
        """Generate a root in Holdfast, and give Vault a copy."""
        request = {"common_name": self._draw.choice(_NAMES), "key_type": "ec", "ttl": "80000h"}
        root = await self._node.ask("update", "pki/root/rotate/exported", request)
        ca = Party(parsed(root).subject, self._node.time, load_pem_private_key(root["private_key"].encode(), None))
        certificate = Signed(parsed(root), ca, ca)
        self._note("rotate", certificate)
        imported = self._send("POST", f"{self._mount}/config/ca", {"pem_bundle": certificate.pem + ca.key_pem})
        self._certificates.append(certificate)
        self._issuers[certificate] = Ids(root["issuer_id"], _imported_id(imported))
        self._keys.add(ca)

    async def _import(self) -> None:
        if not self._pending:
            return
        item = self._pending.pop(self._draw.randrange(len(self._pending)))
        if isinstance(item, Party):
            await self._import_key(item)
        else:
            self._note("import", item)
            responses = await self._write_both("issuers/import/cert", pem_bundle=item.pem)
            self._issuers[item] = Ids(*map(_imported_id, responses))
            self._waiting = {issuer for issuer in self._waiting if issuer.signer is not item.ca}
        await self._compare_issuers(self._pick_issuer())

    async def _import_key(self, ca: Party) -> None:
        """Vault's free edition always stores the key."""
        name = ca.key_id.hex()
        if self._draw_for_hsm.random() < 0.5:
            self._note("import key", name[:4])
            await self._write_both("keys/import", pem_bundle=ca.key_pem)
        else:
            self._note("import key into the HSM", name[:4])
            import_key(self._softhsm, name, ca.key)
            await register(self._node, name, grant_to="pki")
            await self._node.ask("update", "pki/keys/generate/kms", {"managed_key_name": name})
            self._send("POST", f"{self._mount}/keys/import", {"pem_bundle": ca.key_pem})
        self._keys.add(ca)

    def _pick_issuer(self) -> list[Signed]:
        return self._draw.sample(list(self._issuers), min(1, len(self._issuers)))

    async def _issue(self) -> None:
        issuer = self._draw.choice(self._certificates)
        is_usable = issuer.is_valid(self._node.time) and issuer not in self._revoked
        is_usable &= issuer in self._signers_of(issuer.ca) and issuer.key_id == issuer.ca.key_id
        if is_usable and self._draw.random() < 0.6:
            path = f"pki/issuer/{self._issuers[issuer].ours}/issue/r"
            leaf = Signed(parsed(await self._node.ask("update", path, {"common_name": "client"})), issuer.ca)
        else:
            leaf = issuer.ca.issue(self._next_serial(issuer.ca), days=self._draw.choice((0.01, 100, 100)))
        self._note("issue", leaf)
        self._leaves.append(leaf)

    async def _revoke_leaf(self) -> None:
        if not (valid := [leaf for leaf in self._leaves if leaf.is_valid(self._node.time)]):
            return
        leaf = self._draw.choice(valid)
        is_stored = leaf.certificate.serial_number > self._serials[leaf.signer]
        data = {"serial_number": leaf.serial} if is_stored else {"certificate": leaf.pem}
        self._note("revoke", leaf)
        try:
            response = await self._node.respond("update", "pki/revoke", data)
        except InvalidArgument:
            assert not self._signers_of(leaf.signer)
            self._note("rejected")
            return
        await self._acknowledge(leaf, response.warnings)

    async def _revoke_issuer(self) -> None:
        for issuer in self._pick_issuer():
            ids = self._issuers[issuer]
            self._note("revoke issuer", issuer)
            response = await self._node.respond("update", f"pki/issuer/{ids.ours}/revoke")
            self._send("POST", f"{self._mount}/issuer/{ids.vaults}/revoke", may_fail=True)
            if issuer not in self._revoked and all(other.ca is not issuer.signer for other in self._issuers):
                self._waiting.add(issuer)
            await self._acknowledge(issuer, response.warnings)

    async def _acknowledge(self, certificate: Signed, warnings: tuple[str, ...]) -> None:
        if any(other.serial == certificate.serial for other in self._revoked - {certificate}):
            self._note("equal serial numbers")
        self._revoked.add(certificate)
        await self._check_status(certificate)
        assert bool(warnings) != self._has_status(certificate), warnings

    async def _delete(self) -> None:
        for issuer in self._pick_issuer():
            self._note("delete", issuer)
            ids = self._issuers.pop(issuer)
            await self._node.ask("delete", f"pki/issuer/{ids.ours}")
            self._send("DELETE", f"{self._mount}/issuer/{ids.vaults}")
            self._pending.append(issuer)
            if issuer in self._waiting:
                self._waiting.remove(issuer)
                self._revoked.remove(issuer)
            await self._compare_issuers(list(self._issuers))

    async def _rename(self) -> None:
        for issuer in self._pick_issuer():
            self._note("rename", issuer)
            data = {"issuer_name": self._draw.randbytes(4).hex()}
            await self._node.ask("patch", f"pki/issuer/{self._issuers[issuer].ours}", data)
            self._send("PATCH", f"{self._mount}/issuer/{self._issuers[issuer].vaults}", data)

    async def _tidy(self) -> None:
        stages = self._draw.sample(("tidy_cert_store", "tidy_revoked_certs"), self._draw.randint(1, 2))
        self._note("tidy", stages)
        self._node.time += 3600
        await self._node.ask("update", "pki/tidy", {"safety_buffer": "1s", **dict.fromkeys(stages, True)})
        await run_periodic_work(self._node)

    async def _compare_issuers(self, issuers: list[Signed]) -> None:
        by_pem = {certificate.pem: certificate for certificate in self._certificates}
        for issuer in issuers:
            ours = await self._node.ask("read", f"pki/issuer/{self._issuers[issuer].ours}")
            vaults = self._send("GET", f"{self._mount}/issuer/{self._issuers[issuer].vaults}")
            assert bool(ours["key_id"]) == (issuer.ca in self._keys), issuer
            chain = [by_pem[pem] for pem in ours["ca_chain"]]
            if vaults:
                assert bool(ours["key_id"]) == bool(vaults["key_id"]), issuer
                self._compare_chains(chain, [by_pem[pem] for pem in vaults["ca_chain"]])
            assert set(chain) == self._find_ancestors(issuer), chain

    def _find_ancestors(self, issuer: Signed) -> set[Signed]:
        ancestors = {issuer}
        while parents := {ca for ca in self._issuers if ca.ca in {one.signer for one in ancestors}} - ancestors:
            ancestors |= parents
        return ancestors

    def _compare_chains(self, ours: list[Signed], vaults: list[Signed]) -> None:
        now = self._node.time
        signer = copy.copy(ours[0].ca)
        signer.key_id = ours[0].key_id
        leaf = signer.issue()
        for root in (ca for ca in vaults if ca.ca is ca.signer and ours[0].is_valid(now)):
            if verify(leaf.pem, [root.pem], now, [ca.pem for ca in vaults]) != VALID:
                continue
            verdict = verify(leaf.pem, [root.pem], now, [ca.pem for ca in ours])
            # OpenSSL tries one parent, so no order suits all roots. Vault's depends on the random IDs of its issuers.
            links = {(ca.ca, ca.signer) for ca in ours if ca.ca is not ca.signer}
            has_choice = len(links) > len({ca for ca, _ in links}) or not self._revoked.isdisjoint(ours)
            assert verdict == VALID or has_choice, (verdict, root, ours, vaults)
            self._counts["chain verified" if verdict == VALID else "chain with another first path"] += 1
        assert ours[0] is vaults[0]
        if set(vaults) != set(ours):
            cas = {ca for issuer in self._issuers for ca in (issuer.ca, issuer.signer)}
            assert len({ca.subject for ca in cas}) < len(cas), f"only equal names may mislead Vault: {ours} {vaults}"
            self._counts["Vault omits an ancestor" if set(ours) - set(vaults) else "Vault adds a namesake"] += 1

    def _has_status(self, certificate: Signed) -> bool:
        is_root = certificate.ca is certificate.signer
        return not is_root and certificate.is_valid(self._node.time) and bool(self._signers_of(certificate.signer))

    async def _check_status(self, certificate: Signed) -> None:
        """Check that OCSP, OpenSSL and a login reject a certificate if it was revoked, and otherwise accept it."""
        if not self._has_status(certificate):
            return
        node = self._node
        ca = certificate.signer
        is_revoked = certificate in self._revoked
        self._counts["checked revoked" if is_revoked else "checked valid"] += 1
        status = (await query_ocsp(node, certificate.certificate, ca.root.certificate)).certificate_status
        assert status is (OCSPCertStatus.REVOKED if is_revoked else OCSPCertStatus.GOOD), certificate
        crls = [await crl(node, f"issuer/{self._issuers[issuer].ours}/crl/der") for issuer in self._signers_of(ca)]
        if any(issuer.key_id == ca.key_id for issuer in self._signers_of(ca)):  # OpenSSL uses no other CRL
            verdict = verify(certificate.pem, [ca.root.pem], node.time, crls=crls)
            assert verdict == (REVOKED if is_revoked else VALID), certificate
        await node.ask("update", "auth/cert/certs/r", {"certificate": ca.root.pem})
        await node.ask(
            "update", "auth/cert/crls/c", {"crl": self._draw.choice(crls).public_bytes(Encoding.PEM).decode()}
        )
        assert await self._logs_in(certificate) != is_revoked, certificate

    async def _logs_in(self, certificate: Signed) -> bool:
        chain = (certificate.ca.issue().pem, certificate.pem) if certificate.ca else (certificate.pem,)
        try:
            await self._node.auth("auth/cert/login", token="", certificates=chain)
        except Unauthenticated:
            return False
        return True
