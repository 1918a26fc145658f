"""Histories of the AWS engine and auth method."""

import json
import re

from support.cloud_histories.history import History, Steps, check_root_keys
from support.fakes.aws_cloud import ACCOUNT, ENGINE_USER, AwsCloud
from support.samples.aws import POLICY

_POLICIES = [f"arn:aws:iam::aws:policy/{name}" for name in ("ReadOnlyAccess", "SecurityAudit", "Billing")]
_KEY_ACTIONS = ("CreateAccessKey", "DeleteAccessKey", "ListAccessKeys")
_APP = "app"

_FAILING_IN_VAULT = ("user", "password", "mfa_devices", "ssh_keys", "certificates", "service_credentials")
"""Vault cannot revoke a new user who was deleted, or one who has these attachments (vault#16685)."""


class _AwsHistory(History):
    type = "aws"
    cloud: AwsCloud
    impaired_actions: tuple[str, ...]

    def impair(self) -> str:
        actions = self.random.sample(self.impaired_actions, 2)
        kind = self.random.choice(("delay", "outage", "throttling", "denial", "lost response"))
        match kind:
            case "delay":
                self.cloud.delay_s = self.random.choice((1, 10, 70))
                return f"delay of {self.cloud.delay_s} s"
            case "outage":
                self.cloud.outage = True
                return kind
            case "throttling":
                self.cloud.errors.update({action: ["Throttling"] * self.random.choice((1, 6)) for action in actions})
            case "denial":
                self.cloud.failing.update(dict.fromkeys(actions, "AccessDenied"))
            case _:
                self.cloud.lost_responses.update(actions)
        return f"{kind} of {actions}"

    def repair(self) -> None:
        self.cloud.delay_s = 0
        self.cloud.outage = False
        for impairments in (self.cloud.errors, self.cloud.failing, self.cloud.lost_responses):
            impairments.clear()

    def describe_cloud(self) -> object:
        return sorted(self.describe_user(name) for name in self.cloud.users)

    def describe_user(self, name: str) -> str:
        user = self.cloud.users[name]
        attachments = sorted((kind, sorted(names)) for kind, names in user.attachments.items() if names)
        return _without_random_parts(f"{user.arn} {user.tags} {attachments}")

    def check_cloud(self, reports: str) -> None:
        check_root_keys(self.cloud.users[ENGINE_USER].attachments["keys"], reports)


def _without_random_parts(text: str) -> str:
    """Also omits the root token's display name, which differs in Vault's dev mode."""
    return re.sub(r"(?<=vault-)(root|token)-|-\d{10}-\w*|(?<=AKIA)\w+", "", text)


class AwsEngineHistory(_AwsHistory):
    """A role's name is also its type of credentials."""

    impaired_actions = (*_KEY_ACTIONS, "CreateUser", "DeleteUser", "AttachUserPolicy", "DetachUserPolicy")

    async def configure(self) -> None:
        self._has_static_role = False
        self.cloud.add_role("deploy")
        self.cloud.add_user(_APP).attachments["groups"].append("staff")
        if self.is_impaired:  # Vault reads only the first page
            self.cloud.page_size = self.random.choice((1, 2, 100))
            self.log(f"cloud: pages of {self.cloud.page_size}")
        assert await self.write("config/root", region="us-east-1", **self.cloud.config())
        assert await self.write("config/lease", lease="2h", lease_max="24h")
        await self._write_role()

    def steps(self) -> Steps:
        return {
            self._write_role: 2,
            self._delete_role: 1,
            self._create_user: 7,
            self._create_session: 2,
            self._toggle_static_role: 2,
            self._change_cloud: 3,
            self.renew_lease: 2,
            self.revoke_lease: 3,
            self.rotate_root: 1,
        }

    async def _write_role(self) -> None:
        options = {
            "policy_document": json.dumps(POLICY),
            "iam_groups": ["dev", "ops"],
            "iam_tags": {"team": "web"},
            "user_path": "/apps/",
        }
        role = {name: value for name, value in options.items() if self.chance(0.4)}
        policies = self.random.sample(_POLICIES, self.random.randint(1, 3))
        assert await self.write("roles/iam_user", credential_type="iam_user", policy_arns=policies, **role)
        self._has_role = True

    async def _delete_role(self) -> None:
        await self.delete("roles/iam_user")
        self._has_role = False

    async def renew_lease(self) -> None:
        if self._has_role:  # only Vault renews the lease of a deleted role
            await super().renew_lease()

    async def _create_user(self) -> None:
        if self.chance(0.05):
            self.log("cloud: one throttled call")
            self.cloud.errors["CreateAccessKey"].append("Throttling")
        if reply := await self.read("creds/iam_user"):
            self.record("user", self.describe_user(self.cloud.keys[reply.data["access_key"]].owner.name))

    async def _create_session(self) -> None:
        roles = {
            "assumed_role": {"role_arns": self.cloud.roles["deploy"].arn, "vault_session_names": True},
            "federation_token": {"policy_arns": _POLICIES},
            "session_token": {},
        }
        kind = self.random.choice(list(roles))
        assert await self.write(f"roles/{kind}", credential_type=kind, **roles[kind])
        if reply := await self.write(f"sts/{kind}", ttl=self.random.choice(("50m", "1h", "4h"))):
            key = self.cloud.keys[reply.data["access_key"]]
            self.record("session", (_without_random_parts(key.session), round(key.expires_at - key.created_at)))

    async def _toggle_static_role(self) -> None:
        if self._has_static_role:
            await self.delete("static-roles/app")
        else:
            await self.write("static-roles/app", username=_APP, rotation_period="1h")
        self._has_static_role = bool(await self.read("static-roles/app"))

    async def _change_cloud(self) -> None:
        names = [name for name in self.cloud.users if name not in (ENGINE_USER, _APP)]
        if not names:
            return
        name = self.random.choice(names)
        kinds = ("keys", "groups", "inline_policies", *(_FAILING_IN_VAULT if self.is_impaired else ()))
        kind = self.random.choice(kinds)
        self.log(f"cloud: change to the {kind} of {name}")
        if kind == "user":
            self.cloud.delete_user(name)
        elif kind == "keys":
            self.cloud.add_key(name)
        else:
            attachments = self.cloud.users[name].attachments[kind]
            attachments.append(f"added_by_an_administrator_{len(attachments)}")

    async def delete_objects(self) -> None:
        if self._has_static_role and self.chance(0.7):
            await self._toggle_static_role()

    def check_cloud(self, reports: str) -> None:
        super().check_cloud(reports)
        assert self.cloud.users.keys() == {ENGINE_USER, _APP}, f"wrong users: {list(self.cloud.users)}"
        attachments = self.cloud.users[_APP].attachments
        assert attachments["groups"] == ["staff"], "another owner's user was changed"
        if attachments["keys"]:
            assert self._has_static_role, "a deleted static role's key was left"
            lost = reports.count(f"the access key of {_APP} that an unfinished rotation")
            assert sum(key not in reports for key in attachments["keys"]) <= lost, (
                "a static role's key was left without a report"
            )


class AwsLoginHistory(_AwsHistory):
    """Logins of an IAM user and of a role's session, which are both named `web`."""

    is_auth = True
    impaired_actions = (*_KEY_ACTIONS, "GetCallerIdentity", "GetRole", "GetUser")

    async def configure(self) -> None:
        self._keys: dict[str, str] = {}
        self._wildcards: set[str] = set()
        self._path = self.random.choice(("/", "/apps/"))
        # Without unique IDs, Vault never matches an exact ARN that has a path. Nor can it turn them off later.
        self._resolves_ids = self._path != "/" or self.chance(0.5)
        assert await self.write("config/client", **self.cloud.config())
        for kind in ("user", "role"):
            self._create_principal(kind)
            await self._write_role(kind)

    def steps(self) -> Steps:
        return {
            self._log_in: 8,
            self.renew_tokens: 5,
            self._change_cloud: 3,
            self._write_role: 2,
            self._delete_role: 1,
            self.rotate_root: 1,
        }

    def _choose_kind(self) -> str:
        return self.random.choice(("user", "role"))

    def _create_principal(self, kind: str) -> None:
        if kind == "user":
            self.cloud.add_user("web", self._path)
            self._keys[kind] = self.cloud.add_key("web")
        else:
            self.cloud.add_role("web", self._path)
            self._keys[kind] = self.cloud.session_key("web")

    async def _write_role(self, kind: str = "") -> None:
        kind = kind or self._choose_kind()
        pattern = self.random.choice((f"{self._path}web", f"{self._path}web", f"{self._path}w*", "/apps/*"))
        if pattern.endswith("*"):
            self._wildcards.add(kind)
            self.tokens.clear()  # only Vault's renewals look up a path that the login did not need
        await self.write(
            f"role/{kind}",
            auth_type="iam",
            bound_iam_principal_arn=f"arn:aws:iam::{ACCOUNT}:{kind}{pattern}",
            resolve_aws_unique_ids=self._resolves_ids,
            token_period="24h",
        )

    async def _delete_role(self) -> None:
        await self.delete(f"role/{self._choose_kind()}")

    async def _log_in(self) -> None:
        kind = self._choose_kind()
        await self.log_in_with(("account_id", "auth_type"), role=kind, **self.cloud.login_request(self._keys[kind]))

    async def _change_cloud(self) -> None:
        kind = self._choose_kind()
        change = self.random.choice(("deleted", "recreated", "expired"))
        self.log(f"cloud: the {kind} is {change}")
        self.cloud.keys[self._keys[kind]].expires_at = 0
        if change != "expired" and kind in self._wildcards:
            self.tokens.clear()  # Vault's renewals fail if they have no cached path for the principal
        if change == "recreated":
            self._create_principal(kind)
        elif change == "deleted":
            (self.cloud.users if kind == "user" else self.cloud.roles).pop("web", None)
