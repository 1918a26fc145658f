"""Histories of the GCP engine and auth method."""

import base64
import json
import re

from support.cloud_histories.history import History, Steps, check_root_keys
from support.fakes.google_cloud import GoogleCloud
from support.samples.gcp import ENGINE

_APP = "app@shop.iam.gserviceaccount.com"
_SCOPES = ["https://www.googleapis.com/auth/cloud-platform"]
_RESOURCES = (
    "//cloudresourcemanager.googleapis.com/projects/shop",
    "buckets/logs",
    "//pubsub.googleapis.com/projects/shop/topics/orders",
    "//bigquery.googleapis.com/projects/shop/datasets/sales",
)
_SECRET_TYPES = {"token": "access_token", "key": "service_account_key"}
_KEY_METHODS = tuple(f"iam.projects.serviceAccounts.keys.{name}" for name in ("upload", "create", "delete", "list"))


class _GoogleHistory(History):
    type = "gcp"
    cloud: GoogleCloud
    impaired_methods: tuple[str, ...]

    def impair(self) -> str:
        methods = self.random.sample(self.impaired_methods, 2)
        kind = self.random.choice(("delay", "conflicts", "outage", "throttling", "denial", "lost response"))
        match kind:
            case "delay":
                self.cloud.delay_s = self.random.choice((3, 25, 70))
                return f"delay of {self.cloud.delay_s} s"
            case "conflicts":
                self.cloud.conflicts = self.random.choice((1, 8))
                return f"{self.cloud.conflicts} conflicts"
            case "outage":
                self.cloud.outage = self.random.choice(("/", "/iam/", "/cloudresourcemanager/"))
                return f"outage of {self.cloud.outage}"
            case "throttling":
                self.cloud.errors.update({method: [429] * self.random.choice((1, 6)) for method in methods})
            case "denial":
                self.cloud.failing.update(dict.fromkeys(methods, 403))
            case _:
                self.cloud.lost_responses.update(methods)
        return f"{kind} of {methods}"

    def repair(self) -> None:
        self.cloud.delay_s = self.cloud.conflicts = 0
        self.cloud.outage = ""
        for impairments in (self.cloud.errors, self.cloud.failing, self.cloud.lost_responses):
            impairments.clear()

    def describe_cloud(self) -> object:
        """Omits the grants of deleted accounts, which give no access. Vault leaves them, and Holdfast must not."""
        accounts = [f"{email} has {len(keys)} keys" for email, keys in self.cloud.accounts.items()]
        grants = [" ".join(grant) for grant in self.cloud.grants() if self._is_effective(grant[2])]
        return sorted(re.sub(r"(vault[a-z]+)-[\w-]+@", r"\1@", line) for line in accounts + grants)

    def _is_effective(self, member: str) -> bool:
        return member.startswith("user:") or member.removeprefix("serviceAccount:") in self.cloud.accounts

    def check_cloud(self, reports: str) -> None:
        check_root_keys(self.cloud.accounts[ENGINE], reports)


class GcpEngineHistory(_GoogleHistory):
    """An account's name is also its type of secret, as in `roleset/token`."""

    impaired_methods = (
        *_KEY_METHODS,
        "iam.projects.serviceAccounts.create",
        "iam.projects.serviceAccounts.delete",
        "cloudresourcemanager.projects.setIamPolicy",
        "storage.buckets.setIamPolicy",
    )

    async def configure(self) -> None:
        self._paths: list[str] = []
        self._foreign_grants: set[tuple[str, str, str]] = set()
        self._retained: set[str] = set()
        self.cloud.allows_upload = self.chance(0.7)
        self.log(f"cloud: allows_upload={self.cloud.allows_upload}")
        self.cloud.policies["shop"] = {"version": 3, "etag": "0", "bindings": []}
        for name in _SECRET_TYPES:
            self.cloud.add_account(_static_email(name))
            # Vault would revoke a grant that existed before, if a static account also names it.
            self._grant(
                "roles/viewer" if self.is_impaired else "roles/browser", f"serviceAccount:{_static_email(name)}"
            )
        assert await self.write("config", ttl="2h", **self.product.connect(self.cloud, self.cloud.config()))
        await self._write_account()

    def steps(self) -> Steps:
        return {
            self._write_account: 5,
            self._issue: 6,
            self._impersonate: 1,
            self._rotate: 3,
            self._delete_account: 2,
            self._change_cloud: 2,
            self.renew_lease: 2 if self.is_impaired else 0,  # Vault takes over a minute to reject a renewal
            self.revoke_lease: 2,
            self.rotate_root: 1,
        }

    def _grant(self, role: str, member: str) -> None:
        policy = self.cloud.policies["shop"]
        policy["etag"] = str(int(policy["etag"]) + 1)
        if binding := next((binding for binding in policy["bindings"] if binding["role"] == role), None):
            binding["members"].append(member)
        else:
            policy["bindings"].append({"role": role, "members": [member]})
        self._foreign_grants.add(("shop", role, member))

    def _choose_path(self) -> str:
        return self.random.choice(self._paths or ["roleset/token"])

    async def _write_account(self) -> None:
        name = self.random.choice(list(_SECRET_TYPES))
        bindings = "".join(
            f'resource "{resource}" {{ roles = ["roles/{self.random.choice(("viewer", "editor"))}"] }}\n'
            for resource in self.random.sample(_RESOURCES, self.random.randint(1, 2))
        )
        data = {"secret_type": _SECRET_TYPES[name], "bindings": bindings}
        if name == "token":
            data["token_scopes"] = _SCOPES
        if self.chance(0.6):
            path = f"roleset/{name}"
            data["project"] = "shop"
            if path not in self._paths and self.chance(0.15):
                self.log("cloud: one conflict, and one rejection of the new account")
                self.cloud.conflicts = self.cloud.slow_to_know = 1
        else:
            path = f"static-account/{name}"
            data["service_account_email"] = _static_email(name)
        if await self.write(path, **data) and path not in self._paths:
            self._paths.append(path)
        self.cloud.slow_to_know = 0

    async def _issue(self) -> None:
        path = self._choose_path()
        reply = await self.read(f"{path}/{path.partition('/')[2]}")
        if reply.lease_id:
            key = json.loads(base64.b64decode(reply.data["private_key_data"]))
            assert key["private_key_id"] in self.cloud.accounts[key["client_email"]]
            await self.send("update", "sys/leases/renew", {"lease_id": reply.lease_id})
        elif reply:
            assert self.cloud.who(reply.data["token"])

    async def _impersonate(self) -> None:
        email = _static_email("token")
        await self.write("impersonated-account/app", service_account_email=email, token_scopes=_SCOPES, ttl="20m")
        if reply := await self.read("impersonated-account/app/token"):
            assert self.cloud.who(reply.data["token"]) == email

    async def _rotate(self) -> None:
        path = self._choose_path()
        await self.write(f"{path}/rotate" if path.startswith("roleset") and self.chance(0.6) else f"{path}/rotate-key")

    async def _delete_account(self, path: str = "") -> None:
        path = path or self._choose_path()
        if await self.delete(path) and path in self._paths:
            self._paths.remove(path)

    async def _change_cloud(self) -> None:
        self._grant("roles/editor", f"user:u{len(self._foreign_grants)}@example.com")
        path = self._choose_path()
        email = (await self.read(path)).data.get("service_account_email")
        if email not in self.cloud.accounts:
            return
        if path.startswith("roleset") and self.chance(0.5):
            self.log(f"cloud: {email} is deleted")
            self.cloud.delete_account(email)
        else:
            self.log(f"cloud: the keys of {email} are deleted")
            self.cloud.accounts[email].clear()
        if not self.is_impaired:  # Vault takes over a minute to reject a request for a missing account or key
            await (
                self.write(f"{path}/rotate")
                if path.startswith("roleset") and self.chance(0.5)
                else self._delete_account(path)
            )

    async def delete_objects(self) -> None:
        for path in list(self._paths):
            if self.chance(0.8):
                await self._delete_account(path)
        self._retained = {(await self.read(path)).data["service_account_email"] for path in self._paths}

    def check_cloud(self, reports: str) -> None:
        super().check_cloud(reports)
        foreign = {_static_email(name) for name in _SECRET_TYPES}
        assert foreign <= self.cloud.accounts.keys(), "another owner's account was deleted"
        assert self._foreign_grants <= self.cloud.grants(), "another owner's grant was revoked"
        left = {email for email, keys in self.cloud.accounts.items() if keys or email not in foreign} - {ENGINE}
        granted = {re.sub(r".*:|\?.*", "", member) for _, _, member in self.cloud.grants() - self._foreign_grants}
        # A key whose response was lost cannot be told from another owner's, so it is only reported.
        lost = "".join(re.findall(r"the key ([\w ]+) of \S+ which an interrupted request", reports))
        left -= {email for email in foreign if all(key in lost for key in self.cloud.accounts[email])}
        deleted = (left | granted) & self.cloud.accounts.keys() - self._retained
        assert not deleted, f"deleted in the mount, but not in the cloud: {deleted}"
        unreported = [email for email in left | granted if email not in reports]
        assert not unreported, f"left without a report: {unreported}"
        named = " ".join(re.findall(r"the key ((?:\w+ or )*\w+)", reports)).split()
        keys = [(email, key) for email in left for key in self.cloud.accounts[email] if key not in named]
        assert not keys, f"keys were left without a report: {keys}"


def _static_email(name: str) -> str:
    return f"static-{name}@shop.iam.gserviceaccount.com"


class GcpLoginHistory(_GoogleHistory):
    """A client keeps its JWT after its account or instance has changed."""

    is_auth = True
    impaired_methods = (*_KEY_METHODS, "iam.projects.serviceAccounts.get", "compute.instances.get")

    async def configure(self) -> None:
        self._email = self.random.choice((_APP, _APP, "1-compute@developer.gserviceaccount.com"))
        self._project = "shop"
        if self.chance(0.2):
            self._email = "app@other.iam.gserviceaccount.com"
            self._project = "other"
        assert await self.write("config", **self.product.connect(self.cloud, self.cloud.login_config()))
        for kind in ("iam", "gce"):
            await self._write_role(kind)
        await self._create_identities()
        # Until a lookup has succeeded, Holdfast takes status 403 for a missing permission.
        await self.log_in_with((), role="iam", jwt=self._jwts["iam", "Google's"])
        for _ in range(2):
            await self._log_in()

    def steps(self) -> Steps:
        return {
            self._log_in: 8,
            self.renew_tokens: 5,
            self._change_cloud: 4,
            self._create_identities: 2,
            self._replace_role: 1,
            self.rotate_root: 1,
        }

    async def _write_role(self, kind: str) -> None:
        role = {"type": kind, "token_period": "24h", "bound_projects": "shop", "vault_matching": True}
        if kind == "iam":
            role |= {"bound_service_accounts": self.random.choice((self._email, "*")), "max_jwt_exp": 3600}
        else:
            bindings = {"bound_labels": "env:prod", "bound_regions": "europe-west3", "bound_service_accounts": _APP}
            role |= {name: value for name, value in bindings.items() if self.chance(0.3)}
        assert await self.write(f"role/{kind}", **role)

    async def _replace_role(self) -> None:
        kind = self.random.choice(("iam", "gce"))
        await self.delete(f"role/{kind}")
        await self.renew_tokens()
        await self._write_role(kind)

    async def _create_identities(self) -> None:
        self.log(f"cloud: {self._email} and its instance are created, if they are missing")
        if self._email not in self.cloud.accounts:
            self.cloud.add_account(self._email, self._project)
        if "web" not in self.cloud.instances:
            self.cloud.add_instance("web", labels={"env": "prod"})
            self.tokens.clear()  # Vault would renew those of the previous instance
        self.cloud.instances["web"]["status"] = "RUNNING"
        expiry = int(self.product.now()) + 3000
        self._jwts = {
            ("iam", "self-signed"): self.cloud.self_signed_token(self._email, "vault/iam", exp=expiry),
            ("iam", "Google's"): self.cloud.identity_token(self._email, "http://vault/iam"),
            ("iam", "the instance's"): self.cloud.identity_token(self._email, "http://vault/iam", "web"),
            ("gce", "the instance's"): self.cloud.identity_token(self._email, "http://vault/gce", "web"),
        }

    async def _log_in(self) -> None:
        ((role, origin),) = self.random.choices(list(self._jwts), (1, 1, 1, 3))
        if role == "gce" and self._email not in self.cloud.accounts:
            return  # Holdfast looks up an instance's account only if the role names it
        self.log(f"the JWT is {origin}")
        fields = ("role", "project_id", "service_account_email", "service_account_id")
        fields += ("instance_id", "instance_name", "zone") if role == "gce" else ()
        await self.log_in_with(fields, role=role, jwt=self._jwts[role, origin])

    async def _change_cloud(self) -> None:
        change = self.random.choice(("account deleted", "instance deleted", "instance stopped", "label removed"))
        self.log(f"cloud: {change}")
        instance = self.cloud.instances.get("web", {})
        match change:
            case "account deleted" if self._email in self.cloud.accounts:
                self.cloud.delete_account(self._email)
            case "instance deleted":
                self.cloud.instances.clear()
            case "instance stopped":
                instance["status"] = "TERMINATED"
            case "label removed":
                instance["labels"] = {}
