"""What an auth method contributes to a history, and the simplest one."""

import abc
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from support.histories.dice import Dice
from support.histories.judge import Situations, situations
from support.histories.products import Pair, Products

ROLES = ("one", "two")


@dataclass(frozen=True)
class Attempt:
    """A login or a token's creation. request: its method and path."""

    request: str
    responses: Pair
    situations: Situations = ()
    renewal_situations: Callable[[], Situations] = tuple
    """Returns the situations of a renewal at the time of the call."""


class Method(abc.ABC):
    """A new mount with random settings. group_names: the names that its logins can have."""

    group_names: Sequence[str] = ()

    def __init__(self, products: Products, dice: Dice, type_: str) -> None:
        self._products = products
        self._dice = dice
        self.type = type_
        self.has_service_limits = False
        """Whether a period or a use limit was ever configured."""
        self._deletions = Counter[str]()
        """How often each role was deleted."""
        self.path = f"auth/{type_}"
        products.write(f"sys/{self.path}", type=type_)
        if type_ in ("approle", "ldap"):  # a lockout depends on the time
            products.require("POST", f"sys/{self.path}/tune", {"user_lockout_config": {"lockout_disable": True}})
        self.accessor = products.require("GET", f"sys/{self.path}").field("data", "accessor")

    @abc.abstractmethod
    def log_in(self) -> Attempt: ...

    @abc.abstractmethod
    def change_settings(self) -> None:
        """Change a role, a mapping or the configuration."""

    @abc.abstractmethod
    def change_user(self) -> None:
        """Change a user's memberships or other properties."""

    def spell_alias(self, group: str) -> str:
        """Return the name for a group's alias."""
        return group

    def _delete_role(self, role: str) -> None:
        self._products.delete(f"{self.path}/role/{role}")
        self._deletions[role] += 1

    def _configure(self, path: str, settings: dict[str, Any]) -> None:
        """Write settings, with random token parameters if Vault accepts them."""
        path = f"{self.path}/{path}"
        parameters = self._dice.login_parameters()
        if self._products.configure(path, settings | parameters):
            self.has_service_limits |= bool(parameters.get("token_period") or parameters.get("token_num_uses"))
        elif not self._products.configure(path, settings):  # a stored period exceeds the mount's new maximum
            self._products.write(path, **settings, token_period=0)

    def _post_login(self, path: str, **body: Any) -> Pair:
        self._products.note(path, body)
        return self._products.send("POST", path, body, token="")


class AppRoleMethod(Method):
    def __init__(self, products: Products, dice: Dice) -> None:
        super().__init__(products, dice, "approle")
        self._secret_ids: dict[str, Pair] = {}
        for role in ROLES:
            self._configure(f"role/{role}", {"role_id": role})
            self._replace_secret_id(role)

    def log_in(self) -> Attempt:
        role = self._dice.choice(ROLES)
        path = f"{self.path}/login"
        deletions = self._deletions[role]
        return Attempt(
            f"POST {path}",
            self._post_login(path, role_id=role, secret_id=self._secret_ids[role]),
            renewal_situations=lambda: situations({"new role": self._deletions[role] != deletions}),
        )

    def change_settings(self) -> None:
        role = self._dice.choice(ROLES)
        if self._dice.chance(0.15):
            self._delete_role(role)
        self._configure(f"role/{role}", {"role_id": role})

    def change_user(self) -> None:
        self._replace_secret_id(self._dice.choice(ROLES))

    def _replace_secret_id(self, role: str) -> None:
        body = self._dice.some(0.4, metadata=('{"team": "web"}', '{"team": "db"}'), num_uses=(1, 2))
        responses = self._products.write(f"{self.path}/role/{role}/secret-id", **body)
        self._secret_ids[role] = responses.field("data", "secret_id")
