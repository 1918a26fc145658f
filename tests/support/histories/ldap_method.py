"""LDAP logins in a history."""

from support.histories.dice import Dice
from support.histories.directories import DOMAIN, GROUPS, PARENT_GROUP, PASSWORD, USERS, Directory
from support.histories.judge import Situations, situations
from support.histories.methods import Attempt, Method
from support.histories.products import Products


class LdapMethod(Method):
    group_names = (*GROUPS, PARENT_GROUP, "local")

    def __init__(self, products: Products, dice: Dice, directory: Directory) -> None:
        super().__init__(products, dice, "ldap")
        self._directory = directory
        self._disabled: set[str] = set()
        self._changes = 0
        for user in USERS:
            directory.set_enabled(user, enabled=True)
        for group in GROUPS:
            self._set_members(group)
        self._config = {
            **directory.endpoint,
            **directory.account,
            "userattr": directory.name_attribute,
            **dice.choice(directory.user_searches),
            **dice.choice(directory.group_searches),
            **dice.some(0.5, max_page_size=(1, 2)),
            **dice.some(0.2, username_as_alias=[True], case_sensitive_names=[True]),
            **dice.some(0.2, url=[directory.endpoint["url"] + "/"]),
        }
        self._searches_member_uid = "memberUid" in self._config.get("groupfilter", "")
        self._configure("config", self._config)
        for group in dice.subset(self.group_names):
            self._map_group(group)

    def log_in(self) -> Attempt:
        user = self._dice.choice(USERS)
        name = self._dice.choice([user] * 8 + [user.lower(), user.upper(), f"{user}@{DOMAIN}"])
        path = f"{self.path}/login/{name}"
        responses = self._post_login(path, password="wrong" if self._dice.chance(0.04) else PASSWORD)
        spelling_matters = "case_sensitive_names" in self._config or self._searches_member_uid
        login = situations({"another name": "@" in name or (name != user and spelling_matters)})
        login += situations({"username_as_alias": "@" in name and "username_as_alias" in self._config})
        searches = self._config["binddn"] or "discoverdn" in self._config
        changes = self._changes

        def renewal() -> Situations:
            is_stale = not searches and (self._changes > changes or self._searches_member_uid)
            is_hidden = not self._config["binddn"] and user in self._disabled
            return login + situations({"no search account": is_stale or is_hidden})

        return Attempt(f"POST {path}", responses, login, renewal)

    def spell_alias(self, group: str) -> str:
        return self._dice.choice((group, group, group, group.lower(), group.upper()))

    def change_settings(self) -> None:
        dice = self._dice
        match dice.randrange(4):
            case 0:
                self._configure("config", self._config)
            case 1:
                self._map_group(dice.choice(self.group_names))
            case 2:
                self._products.delete(f"{self.path}/groups/{dice.choice(self.group_names)}")
            case 3:
                body = dice.some(0.7, policies=[dice.policies()], groups=("local", "Ops", "dev,local"))
                self._products.write(f"{self.path}/users/{dice.choice(USERS)}", **body)

    def change_user(self) -> None:
        self._changes += 1
        if self._dice.chance(0.8):
            self._set_members(self._dice.choice(GROUPS))
            return
        user = self._dice.choice(sorted(self._disabled) or USERS)
        self._disabled ^= {user}
        self._products.note("directory: disabled users", self._disabled)
        self._directory.set_enabled(user, enabled=user not in self._disabled)

    def _set_members(self, group: str) -> None:
        users = self._dice.subset(USERS, 0.6)
        self._products.note("directory: members of", group, users)
        self._directory.set_members(group, users)

    def _map_group(self, group: str) -> None:
        name = self._dice.choice((group, group, group.lower()))
        self._products.write(f"{self.path}/groups/{name}", policies=self._dice.policies())
