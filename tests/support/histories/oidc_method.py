"""JWT and OIDC logins in a history."""

import abc
from typing import Any
from urllib.parse import urlencode

from support.histories.dice import Dice
from support.histories.judge import Situations, situations
from support.histories.methods import ROLES, Attempt, Method
from support.histories.products import Pair, Products, succeeded
from support.histories.provider import REDIRECT_URI, SECRET, Provider

_ACCOUNTS = ("ada", "bob")
_NAMES = ("{}", "{} Smith", "山田\u3000{}", "{}\u00a0Smith", "{} \U0001f469\u200d\U0001f4bb")


class _ProviderMethod(Method):
    group_names = ("dev", "Ops", "/org/sales")
    _role_settings: dict[str, Any]

    def __init__(self, products: Products, dice: Dice, provider: Provider, type_: str, **config: str) -> None:
        super().__init__(products, dice, type_)
        self._provider = provider
        self._user_claim = dice.choice(("sub", "email", "name"))
        self._name = dice.choice(_NAMES)
        self._only_in_userinfo = dice.subset(("email", "groups", "team"), 0.3 if type_ == "oidc" else 0.03)
        self._roles: dict[str, dict[str, Any]] = {}
        self._recased: set[str] = set()
        products.write(f"{self.path}/config", oidc_discovery_url=provider.url, **config)
        for account in _ACCOUNTS:
            self._set_claims(account)
        for role in ROLES:
            self._write_role(role)

    def log_in(self) -> Attempt:
        role = self._dice.choice(ROLES)
        account = self._dice.choice(_ACCOUNTS)
        self._products.note("provider: login of", account, "for role", role)
        request, responses = self._log_in(account, role)
        settings = self._roles.get(role, {})
        used_claims = {*settings.get("claim_mappings", ()), *settings.get("bound_claims", ())}
        login = {
            "number or boolean": used_claims & {"level", "verified"},
            "names in another case": account in self._recased,
        }
        bounds, deletions = self._bounds(role), self._deletions[role]

        def renewal() -> Situations:
            changes = {"new bound claims": self._bounds(role) != bounds, "new role": self._deletions[role] != deletions}
            return situations({"JWT or OIDC": True, **changes})

        return Attempt(request, responses, situations(login), renewal)

    def change_settings(self) -> None:
        role = self._dice.choice(ROLES)
        if self._dice.chance(0.15):
            self._delete_role(role)
            self._roles.pop(role, None)
        else:
            self._write_role(role)

    def change_user(self) -> None:
        self._set_claims(self._dice.choice(_ACCOUNTS))

    @abc.abstractmethod
    def _log_in(self, account: str, role: str) -> tuple[str, Pair]: ...

    def _write_role(self, role: str) -> None:
        mappings = ({"team": "team"}, {"email": "mail", "/org/unit": "team"})
        bound_claims = ({"team": "web"}, {"groups": ["dev", "Ops"]}, {"verified": True}, {"email": "a*"}, {"level": 3})
        settings = {
            **self._role_settings,
            "role_type": self.type,
            "user_claim": self._user_claim,
            "groups_claim": self._dice.choice(("groups", "groups", "/org/groups", "", "")),
            **self._dice.some(0.5, claim_mappings=mappings),
            **self._dice.some(0.04, claim_mappings=[{"level": "level", "verified": "ok"}]),
            **self._dice.some(0.15, bound_claims=bound_claims),
            **self._dice.some(0.05, bound_subject=_ACCOUNTS),
        }
        if "email" in settings.get("bound_claims", ()):
            settings["bound_claims_type"] = "glob"
        self._configure(f"role/{role}", settings)
        self._roles[role] = self._roles.get(role, {}) | {"bound_claims_type": "string"} | settings

    def _bounds(self, role: str) -> dict[str, Any]:
        return {name: value for name, value in self._roles.get(role, {}).items() if name.startswith("bound_")}

    def _set_claims(self, account: str) -> None:
        dice = self._dice
        groups = dice.subset(self.group_names, 0.6)
        claims = {
            "name": self._name.format(account),
            "email": f"{account}@example.test",
            "org": {"unit": dice.choice(("web", "db")), "groups": dice.subset(self.group_names)},
            **dice.some(0.9, groups=[groups] * 6 + ["dev", ["Ops", "dev", "dev"]], team=("web", "web", "db")),
            **dice.some(0.9, level=(3, 3, 4.5, "3"), verified=(True, True, False, "true")),
        }
        if dice.chance(0.1):
            self._recased.add(account)
            claims |= {"email": claims["email"].title(), "name": claims["name"].upper(), "groups": ["OPS", "Dev"]}
        id_token = {name: value for name, value in claims.items() if name not in self._only_in_userinfo}
        userinfo = claims | dice.some(0.1, team=["other"], groups=[["Ops"]])
        self._products.note("provider: ID token of", account, id_token, "UserInfo", userinfo)
        self._provider.set_claims(account, id_token=id_token, userinfo=userinfo)


class JwtMethod(_ProviderMethod):
    def __init__(self, products: Products, dice: Dice, provider: Provider) -> None:
        self._role_settings = {"bound_audiences": ["post"]}
        super().__init__(products, dice, provider, "jwt")

    def _log_in(self, account: str, role: str) -> tuple[str, Pair]:
        path = f"{self.path}/login"
        return f"POST {path}", self._post_login(path, role=role, jwt=self._provider.issue_id_token(account))


class OidcMethod(_ProviderMethod):
    def __init__(self, products: Products, dice: Dice, provider: Provider) -> None:
        self._role_settings = {"allowed_redirect_uris": [REDIRECT_URI], "oidc_scopes": ["groups"]}
        client = dice.choice(("basic", "post"))
        super().__init__(products, dice, provider, "oidc", oidc_client_id=client, oidc_client_secret=SECRET)

    def _log_in(self, account: str, role: str) -> tuple[str, Pair]:
        path = f"{self.path}/oidc/auth_url"
        responses = self._post_login(path, role=role, redirect_uri=REDIRECT_URI)
        if not all(map(succeeded, responses)):
            return f"POST {path}", responses
        query = responses.field("data", "auth_url").map(lambda url: urlencode(self._provider.authorize(url, account)))
        path = f"{self.path}/oidc/callback"
        return f"GET {path}", self._products.send("GET", path, query=query, token="")
