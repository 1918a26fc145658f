"""In Vault mode, a request needs the same rights as in a real Vault."""

import fnmatch
import itertools
import json
import random
from typing import Any

import pytest
from support.differential.servers import Servers
from support.differential.session import Server
from support.vault.capability_sweep import sweep

pytestmark = pytest.mark.requires("vault")

NOT_COMPARED = {
    "* sys/rekey/*": "Vault lets anybody start or cancel a rekey; Holdfast requires sudo",
    "* sys/namespaces/*": "an Enterprise path, which is only a stub in this Vault",
    "GET sys/storage/raft/snapshot-auto/status/*": "an Enterprise path; Holdfast requires the right to save a snapshot",
    "POST sys/wrapping/*wrap": "Vault rejects a request without a wrapping token before it checks policies",
}


@pytest.mark.slow
@pytest.mark.requires("namespaces", "ip")
@pytest.mark.parametrize(
    "scope", ["sample", *(pytest.param(scope, marks=pytest.mark.exhaustive) for scope in ("all", "exhaustive"))]
)
def test_required_capabilities_match_vault_on_every_path(scope: str) -> None:
    needs = sweep(scope)
    assert len(needs) > (100 if scope == "sample" else 800)
    assert needs["GET sys/storage/raft/snapshot"] == [["read"], ["read"]]
    different = {request: both for request, both in needs.items() if both[0] != both[1]}
    explained = {pattern: fnmatch.filter(different, pattern) for pattern in NOT_COMPARED}
    unexplained = {request: different[request] for request in different.keys() - set().union(*explained.values())}
    assert not unexplained, "Holdfast and Vault differ: update core/mounts/vault_rights.py"
    assert scope != "exhaustive" or all(explained.values()), "remove the exception that no longer applies"


TEMPLATES = ["{{identity.entity.metadata.one}}", "{{identity.entity.metadata.two}}", "{{identity.entity.missing}}"]
LITERAL_VALUES = ["a", "b", "a/b", "b/a", "a/", "/b", "a+"]
WILDCARD_VALUES = ["+", "*", "a/+", "a/*", "+/b", ""]
NAMES = ["kv/" + "/".join(names) for depth in (1, 2, 3) for names in itertools.product(("a", "b", "ab"), repeat=depth)]
PATHS = ["kv/", *NAMES, *(f"{name}/" for name in NAMES)]


def random_policy(rng: random.Random) -> str:
    rules = []
    for _ in range(rng.randint(1, 4)):
        segments = rng.choices(["a", "b", "+", *TEMPLATES], [4, 3, 4, 2, 1, 0.5], k=rng.randint(0, 3))
        pattern = "/".join(["kv", *segments])
        pattern += rng.choice(["", "/", "/*", "/*", "/*" if pattern.endswith(("+", "two}}", "one}}")) else "*"])
        capabilities = rng.choice([["list"], ["list"], ["read"], ["read", "list"], ["deny"]])
        if "missing" in pattern and capabilities == ["deny"]:  # Holdfast rejects it
            capabilities = ["read"]
        rules.append(f'path "{pattern}" {{ capabilities = {json.dumps(capabilities)} }}')
    return "\n".join(rules)


class Holder:
    """A token with an entity and the policies `one` and `two`."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.withheld: dict[str, list[str]] = {}
        """The capabilities that denials have overruled in the last result, by path. Vault has none."""
        self.write("sys/mounts/kv", type="kv")
        self.write("sys/auth/approle", type="approle")
        self.write("auth/approle/role/app", token_policies="one,two", token_no_default_policy=True)
        self.write("auth/approle/role/app/role-id", role_id="app")
        secret_id = self.write("auth/approle/role/app/secret-id")["data"]["secret_id"]
        self._auth = self.write("auth/approle/login", role_id="app", secret_id=secret_id)["auth"]

    def write(self, path: str, /, **body: Any) -> Any:
        response = self._server.send("POST", path, body)
        assert response.status < 300, (path, body, response)
        return response.body

    def capabilities(self, policies: list[str], metadata: dict[str, str]) -> dict[str, set[str]]:
        for name, text in zip(("one", "two"), policies, strict=True):
            self.write(f"sys/policies/acl/{name}", policy=text, allow_slashes_in_identity_templates=True)
        self.write(f"identity/entity/id/{self._auth['entity_id']}", metadata=metadata)
        found = self.write("sys/capabilities", token=self._auth["client_token"], paths=PATHS, sources=True)["data"]
        self.withheld = found.get("withheld_capabilities", {})
        return {path: {*found[path], *self.withheld.get(path, ())} - {"deny"} for path in PATHS}

    def is_allowed(self, path: str) -> bool:
        headers = {"X-Vault-Token": self._auth["client_token"]}
        return self._server.send("LIST" if path.endswith("/") else "GET", path, headers=headers).status != 403


@pytest.mark.parametrize("count", [15, pytest.param(1500, marks=[pytest.mark.slow, pytest.mark.exhaustive])])
def test_random_policies_grant_same_access_as_vault(servers: Servers, count: int) -> None:
    rng = random.Random(count)
    with servers.compare("rights"):
        ours, vault = Holder(servers.all[0]), Holder(servers.all[1])
        for _ in range(count):
            policies = [random_policy(rng), random_policy(rng)]
            metadata = {"one": rng.choice(LITERAL_VALUES), "two": rng.choice(LITERAL_VALUES + WILDCARD_VALUES)}
            own, expected = (holder.capabilities(policies, metadata) for holder in (ours, vault))
            if metadata["two"] in WILDCARD_VALUES:
                without = vault.capabilities(policies, {"one": metadata["one"]})
                expected = {path: expected[path] & without[path] for path in PATHS}
            assert own == expected, (policies, metadata)
            assert not ours.withheld or '"deny"' in "".join(policies), (policies, metadata)
            for path in rng.sample(PATHS, 4):
                is_granted = ("list" if path.endswith("/") else "read") in expected[path]
                assert ours.is_allowed(path) is (is_granted and path not in ours.withheld), (policies, metadata, path)
                assert metadata["two"] in WILDCARD_VALUES or vault.is_allowed(path) is is_granted


@pytest.mark.parametrize("change", [{"token_policies": "a,b"}, {"token_period": "2h"}], ids=str)
def test_renewal_after_a_change_that_does_not_restrict(servers: Servers, change: dict[str, Any]) -> None:
    def renew(server: Server, method: str, role: str, login: str, credentials: dict[str, Any]) -> Any:
        server.send("POST", f"sys/auth/{method}", {"type": method})
        server.send("POST", f"auth/{method}/{role}", {"token_policies": "a", "token_period": "1h", **credentials})
        if method == "approle":
            for field in ("role-id", "custom-secret-id"):
                server.send("POST", f"auth/{method}/{role}/{field}", credentials)
        token = server.send("POST", f"auth/{method}/{login}", credentials).body["auth"]["client_token"]
        assert server.send("POST", f"auth/{method}/{role}", change).status < 300
        response = server.send("POST", "auth/token/renew-self", {}, {"X-Vault-Token": token})
        auth = response.body.get("auth")
        return auth and (auth["policies"], round(auth["lease_duration"] / 600))

    with servers.compare("rights"):
        for method in (
            ("approle", "role/app", "login", {"role_id": "app", "secret_id": "a-secret-id"}),
            ("userpass", "users/ann", "login/ann", {"password": "correct-horse"}),
        ):
            assert renew(servers.all[0], *method) == renew(servers.all[1], *method), method
