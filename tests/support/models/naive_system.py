"""A reference model of mounts, policies, tokens, namespaces, entities and stored data, in plain dictionaries.

It is written from core/DESIGN.md and Vault's documentation. `naive_permissions.py` handles authorization.
"""

import itertools
import math
from collections.abc import Callable
from functools import partial
from typing import Any

from support.models import naive_policy
from support.models.naive_permissions import Entity, Gate, Mount, Path, Records, Rules, Space, Token
from support.sample_plugins.other_engines import LOGIN_S

from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
)

SECRETS, METHODS = ("kv", "notes"), ("door",)

LONGEST_S = 768 * 3600

ANY = object()
"""A response that the model does not predict."""

_MANAGING_PATHS = ("", "sys/", "sys/mounts/")
_KEYS = ["/".join(names) for depth in range(4) for names in itertools.product(("x", "y", "kv", "z"), repeat=depth)]

ROLE_MEMBERS = ("allowed_policies", "disallowed_policies", "orphan")

TOKEN_MEMBERS = ("policies", "ttl", "explicit_max_ttl", "num_uses", "no_parent", "type")


class Model(Gate):
    """A reference model of the core in dictionaries. written: the rules of each policy text that may be written."""

    def __init__(self, now: float, written: dict[str, Rules]) -> None:
        super().__init__(now)
        self.written = written
        self.was_move_rejected = False
        """The product's answer to the current request. The model only bounds when a move lifts a restriction."""

    def find(self, who: Token, space: Space, path: str, data: dict[str, Any]) -> Path | None:
        match path.split("/"):
            case ["sys", "mounts" | "auth" as kind]:
                return Path({"read": partial(_mounted, space, kind)})
            case ["sys", "mounts" | "auth" as kind, *names]:
                at = "/".join([*(["auth"] if kind == "auth" else []), *names, ""])
                enable, disable = partial(self.enable, space, at, data), partial(_disable, space, at)
                read = partial(_read, at in space.mounts)
                operations = {"read": read, "update": enable, "delete": disable}
                return Path(operations, at in space.mounts, kind == "auth", ("type", "options"))
            case ["sys", "remount"]:
                return Path({"update": partial(self.move, who, space, data)}, sudo=True, takes=("from", "to"))
            case ["sys", "policies", "acl"]:
                names_of = lambda: {*space.policies, "default", "root"}  # noqa: E731
                return Path({"read": names_of, "list": names_of})
            case ["sys", "policies", "acl", *names]:
                name = "/".join(names).lower()
                write, delete = partial(self.write_policy, space, name, data), partial(_delete_policy, space, name)
                there = name in ("default", *space.policies)
                operations = {"read": partial(_read, there), "update": write, "delete": delete}
                return Path(operations, there, takes=("policy",), caseless=True)
            case ["sys", "capabilities-self"]:
                return Path({"update": partial(self.capabilities, who, space, data)}, takes=("paths",))
            case ["sys", "internal", "ui", "mounts"]:
                return Path({"read": partial(self.seen, who, space)})
            case ["sys", "namespaces", "api-lock", "lock" | "unlock" as verb, *names]:
                return Path({"update": partial(self.lock, who, space.path + "".join(f"{x}/" for x in names), verb)})
            case ["sys", "namespaces", *names] if names:
                at = space.path + "".join(f"{name}/" for name in names)
                make, remove = partial(self.make_space, at), partial(self.remove_space, at)
                read = partial(_read, at in self.spaces)
                return Path({"read": read, "patch": read, "update": make, "delete": remove}, at in self.spaces)
            case ["identity", "entity", "id", id_]:
                found = next((one for one in space.entities if one.id == id_ and not one.gone), None)
                operations = {
                    "read": partial(_read_entity, found),
                    "update": partial(_change_entity, found, data),
                    "delete": lambda: found and setattr(found, "gone", True),
                }
                return Path(operations, takes=("policies", "disabled"))
            case ["auth", "token", "roles", name]:
                there, delete = name in space.roles, partial(space.roles.pop, name, None)
                write = partial(space.roles.__setitem__, name, data)
                operations = {"read": partial(_read, there), "update": write, "delete": lambda: delete() and None}
                return Path(operations, there, takes=ROLE_MEMBERS)
            case ["auth", "token", "create", role]:
                make = partial(self.make_token, who, space, f"create/{role}", data, role)
                return Path({"update": make}, takes=TOKEN_MEMBERS)
            case ["auth", "token", name]:
                return self.find_of_token(who, space, name, data)
            case ["cubbyhole", *names]:
                kept = _stored(who.records, "/".join(names), data)
                if kept is not None and who.batch:
                    kept.refusal = FailedPrecondition("a batch token keeps nothing")
                return kept
        for at, mount in space.mounts.items():
            if f"{path}/".startswith(at):
                return {"kv": _kv, "notes": _noted}.get(mount.type, _nothing)(mount.records, path[len(at) :], data)
        if any(f"{path}/".startswith(at) for mount in space.mounts.values() for at in mount.vacated):
            moved = FailedPrecondition("the secrets are elsewhere")
            return Path(dict.fromkeys(("read", "list"), dict), takes=None, refusal=moved, otherwise=NotFound)
        return None

    # --- mounts

    def enable(self, space: Space, at: str, data: dict[str, Any]) -> None:
        """Create an empty mount, even if the path was used before."""
        self.check_free(space, at)
        if data["type"] not in (METHODS if at.startswith("auth/") else SECRETS):
            raise InvalidArgument("no such engine")
        space.mounts[at] = Mount(data["type"])
        _release(space, at)

    def move(self, who: Token, space: Space, data: dict[str, Any]) -> dict[str, Any]:
        """Everything moves with the mount, and nothing is left at its old path."""
        old, new = f"{data['from']}/", f"{data['to']}/"
        self.check_no_space(space, new)
        if old not in space.mounts:
            raise NotFound("nothing there")
        if old.startswith("auth/") != new.startswith("auth/"):
            raise InvalidArgument("an auth method stays one")
        folder = "sys/" if old.startswith("auth/") else "sys/mounts/"
        self.check_canonical(who, space, "sys/remount", "delete", folder + data["from"], {})
        self.check_canonical(who, space, "sys/remount", "update", folder + data["to"], {"type": space.mounts[old].type})
        mount = space.mounts.pop(old)
        try:
            self.check_free(space, new)
            self.check_restrictions(space, old, new)
        except AlreadyExists, FailedPrecondition:
            space.mounts[old] = mount
            raise
        space.mounts[new] = mount
        if mount.type == "kv":
            mount.vacated.add(old)
        _release(space, new)
        return {"migration_id": ANY}

    def check_restrictions(self, space: Space, old: str, new: str) -> None:
        """A move must be rejected if it lifts a denial, and may be only if a rule other than `*` reaches the mount."""
        must_reject = may_reject = False
        for above in (one for one in self.spaces.values() if space.path.startswith(one.path)):
            base = space.path.removeprefix(above.path)
            rules = [rule for policy in above.policies.values() for rule in policy]
            patterns = [_widest(rule) for rule in rules if rule["path"] != "*"]
            may_reject |= any(_reaches(one, base + before + old) for one in patterns for before in _MANAGING_PATHS)
            for before, key in itertools.product(_MANAGING_PATHS, _KEYS):
                source, target = (f"{base}{before}{mount}{key}".removesuffix("/") for mount in (old, new))
                at_source, at_target = (
                    [rule for rule in rules if naive_policy.matches(_widest(rule), path)] for path in (source, target)
                )
                is_denied = [any("deny" in rule["capabilities"] for rule in found) for found in (at_source, at_target)]
                must_reject |= is_denied == [True, False] and bool(at_target) and bool(key) != bool(before)
        if must_reject or (may_reject and self.was_move_rejected):
            raise FailedPrecondition("the move would lift a restriction")

    def check_free(self, space: Space, at: str) -> None:
        """Reject nested mounts."""
        self.check_no_space(space, at)
        if any(at.startswith(other) or other.startswith(at) for other in space.mounts):
            raise AlreadyExists("taken")

    def check_no_space(self, space: Space, at: str) -> None:
        """Reject a mount path that begins with the name of a child namespace."""
        if f"{space.path}{at.split('/')[0]}/" in self.spaces:
            raise AlreadyExists("a namespace")

    def log_in(self, space: Space, path: str) -> Callable[[], Any] | None:
        for at, mount in space.mounts.items():
            match path.removeprefix(at).split("/"):
                case ["login", name] if mount.type == "door" and path.startswith(at):
                    return partial(self.let_in, space, mount, name)
        return None

    def let_in(self, space: Space, mount: Mount, name: str) -> Token:
        """Accept any login, and grant the policy p0."""
        entity = mount.people.get(name)
        if entity is not None and entity.disabled and not entity.gone:
            raise PermissionDenied("disabled")
        if entity is None or entity.gone:
            entity = mount.people[name] = Entity()
            space.entities.append(entity)
        ends = self.now + LOGIN_S
        token = Token(space, {"p0", "default"}, None, LOGIN_S, ends, self.now + LONGEST_S, login=mount, entity=entity)
        self.tokens.append(token)
        return token

    # --- policies

    def write_policy(self, space: Space, name: str, data: dict[str, Any]) -> None:
        """Store a policy. It applies immediately to every token that has it."""
        space.policies[name] = self.written[data["policy"]]

    def capabilities(self, who: Token, space: Space, data: dict[str, Any]) -> Any:
        """Return the capabilities on one path."""
        if "root" in who.policies:
            return {"capabilities": ["root"]}
        asked, rules = space.path.removeprefix(who.space.path) + data["paths"][0], self.rules(who)
        deciding = naive_policy.deciding_rules(rules, asked, "list")
        found = {one for rule in deciding for one in rule["capabilities"]}
        if who.creator is not None and "deny" not in found:
            found &= set(self.capabilities(who.creator, space, data)["capabilities"])
        if not found or "deny" in found:
            return {"capabilities": ["deny"]}
        is_overruled = naive_policy.is_overruled(self.denials(who), deciding[0]["path"], asked, "list")
        return {"capabilities": ["deny"] if is_overruled else sorted(found)}

    def seen(self, who: Token, space: Space) -> dict[str, set[str]]:
        """The mounts in which a grant holds."""
        found = {at for at in space.mounts if self._sees(who, space.path.removeprefix(who.space.path) + at)}
        methods = {at for at in found if at.startswith("auth/")}
        return {"secret": found - methods, "auth": {at.removeprefix("auth/") for at in methods}}

    def _sees(self, who: Token, mount: str) -> bool:
        """Return whether a token and its creators each have a grant in a mount that no denial overrules."""
        if who.creator is not None and not self._sees(who.creator, mount):
            return False
        rules = [
            {"path": rule["path"], "capabilities": ["deny"] if "deny" in rule["capabilities"] else ["read", "list"]}
            for rule in self.rules(who)
        ]
        return "root" in who.policies or any(
            naive_policy.allowed(
                rules, path, "list" if path.endswith("/") else "read", {}, False, None, denials=self.denials(who)
            )
            for rule in rules
            if "deny" not in rule["capabilities"]
            for path in _examples_in(rule["path"], mount)
        )

    # --- namespaces

    def make_space(self, at: str) -> Any:
        """Create a namespace, which inherits nothing."""
        above = at[: at.rstrip("/").rfind("/") + 1]
        name = at.removeprefix(above)
        if at in self.spaces:
            raise AlreadyExists("there is one")
        if above not in self.spaces:
            raise NotFound("nothing to make it in")
        self.check_lock(self.spaces[above], "")
        if any(mount.startswith(name) for mount in self.spaces[above].mounts):
            raise AlreadyExists("a mount")
        self.spaces[at] = Space(at)
        return ANY

    def remove_space(self, at: str) -> None:
        """Delete a namespace and its contents, including its tokens."""
        if at not in self.spaces:
            return
        self.check_lock(self.spaces[at], "")
        if any(other != at and other.startswith(at) for other in self.spaces):
            raise FailedPrecondition("others are in it")
        self.spaces.pop(at).gone = True

    def lock(self, who: Token, at: str, verb: str) -> Any:
        """Only a root token can unlock without the key."""
        if not at:
            raise InvalidArgument("the root is never locked")
        if at not in self.spaces:
            raise NotFound("no such namespace")
        if self.spaces[at].locked == (verb == "lock"):
            raise FailedPrecondition("it is already")
        if verb == "unlock" and "root" not in who.policies:
            raise InvalidArgument("no key")
        self.spaces[at].locked = verb == "lock"
        return ANY

    # --- tokens

    def find_of_token(self, who: Token, space: Space, name: str, data: dict[str, Any]) -> Path | None:
        """The paths below auth/token."""
        match name:
            case "create" | "create-orphan":
                make = partial(self.make_token, who, space, name, data)
                if name == "create":
                    return Path({"update": make}, takes=TOKEN_MEMBERS)
                return Path({"update": make}, sudo=True, takes=TOKEN_MEMBERS, canonical="auth/token/create")
            case "lookup-self":
                return Path({"read": partial(self.look_up, who)})
            case "renew-self":
                return Path({"update": partial(self.renew, who, data)}, takes=("increment",))
            case "revoke-self":
                return Path({"update": partial(self.revoke, who.space, who)})
            case "revoke" | "revoke-orphan" | "revoke-accessor":
                member = "accessor" if name == "revoke-accessor" else "token"
                found = next((one for one in self.tokens if vars(one).get(member, one.text) == data.get(member)), None)
                revoke = partial(self.revoke, space, found, orphaning=name == "revoke-orphan")
                canonical = "" if name == "revoke" else "auth/token/revoke"
                return Path({"update": revoke}, sudo=name == "revoke-orphan", takes=(member,), canonical=canonical)
        return None

    def make_token(self, who: Token, space: Space, path: str, data: dict[str, Any], role_name: str = "") -> Token:
        """Create a token. Without sudo, its policies are limited to its parent's. It is revoked with its parent."""
        sudo = self.allows(who, space, "update", f"auth/token/{path}", data, sudo=True)
        orphan = path == "create-orphan" or data.get("no_parent", False)
        if who.batch or who.uses is not None:
            raise FailedPrecondition("makes no tokens")
        if role_name and role_name not in space.roles:
            raise NotFound("no such role")
        role = space.roles.get(role_name, {})
        orphan = orphan or role.get("orphan", False)
        if not sudo and (space is not who.space or data.get("no_parent")):
            raise PermissionDenied("needs sudo")
        held = who.policies if space is who.space else set()
        asked = set(data.get("policies", ()))
        if _has_lists(role):
            policies = _by_role(role, asked, held)
        elif not asked <= held and not sudo:
            raise PermissionDenied("more than it has")
        else:
            policies = asked or held
            if asked and (sudo or "default" in held):
                policies = policies | {"default"}
        if "root" in policies and ("root" not in held or space.path):
            raise PermissionDenied("only root makes root")
        explicit, uses, batch = data.get("explicit_max_ttl"), data.get("num_uses"), data.get("type") == "batch"
        if "root" in policies:
            policies = {"root"}
            if who.ttl and not data.get("ttl") and not explicit:
                raise InvalidArgument("a root token that ends makes none that does not")
        if batch and (explicit or uses or "root" in policies):
            raise InvalidArgument("not for a batch token")
        token = Token(space, set(policies), uses=uses or None, batch=batch, role=role_name)
        if "root" not in policies or data.get("ttl") or explicit:
            token.longest = self.now + min(explicit or LONGEST_S, LONGEST_S)
            token.ttl = min(data.get("ttl") or LONGEST_S, token.longest - self.now)
            token.ends = self.now + token.ttl
        if not orphan and space is who.space:
            token.parent, token.entity = who, who.entity
        if not (sudo or _has_lists(role)):
            token.creator = _as_of_now(who) if orphan else who
        self.tokens.append(token)
        return token

    def look_up(self, who: Token) -> dict[str, Any]:
        """Return the response of lookup-self."""
        left = 0 if who.ends == math.inf else int(who.ends - self.now)
        return {"policies": sorted(who.policies), "ttl": left, "orphan": who.parent is None}

    def renew(self, who: Token, data: dict[str, Any]) -> Any:
        """Extend a token from now, up to its maximum TTL."""
        if who.batch or not who.ttl:
            raise FailedPrecondition("not renewable")
        if who.role and who.role not in who.space.roles:
            raise FailedPrecondition("its role is gone")
        if _has_lists(role := who.space.roles.get(who.role, {})) and not _still_gives(role, who.policies):
            raise FailedPrecondition("its role has lost a policy")
        who.ends = min(self.now + (data.get("increment") or who.ttl), who.longest)
        return ANY

    def revoke(self, space: Space, token: Token | None, *, orphaning: bool = False) -> None:
        """Revoke a token and its descendants, or orphan them. A batch token cannot be revoked or orphaned."""
        if token is not None and token.batch:
            raise FailedPrecondition("a batch token ends by itself")
        if token is None or not self.lives(token) or token.space is not space:
            return
        token.revoked = True
        for child in self.tokens:
            if orphaning and child.parent is token and not child.batch:
                child.parent = None


def _widest(rule: dict[str, Any]) -> str:
    return rule["path"].replace("{{identity.entity.id}}", "+")


def _examples_in(pattern: str, mount: str) -> list[str]:
    """Return paths of a mount that a pattern matches, with a name that no pattern has in place of each wildcard."""
    segments = pattern.replace("+", "?").split("/")
    tails = ["/".join(segments[start:]) for start in range(len(segments))]
    paths = [mount + tail.replace("*", end) for tail in (*tails, "*") for end in ("?", "?/?", "?/?/?/?/?")]
    own = [] if pattern.endswith("*") else [mount.removesuffix("/")]
    return [path for path in (*own, *paths) if naive_policy.matches(pattern, path)]


def _reaches(pattern: str, mount: str) -> bool:
    """Return whether a pattern matches a mount's own path, or that path followed by any tail of the pattern."""
    segments = pattern.split("/")
    below = [mount + "/".join(segments[start:]) for start in range(len(segments))]
    return any(naive_policy.matches(pattern, path) for path in (mount.removesuffix("/"), *below))


def _read(there: bool) -> Any:
    if not there:
        raise NotFound("nothing there")
    return ANY


def _has_lists(role: dict[str, Any]) -> bool:
    return bool(role.get("allowed_policies") or role.get("disallowed_policies"))


def _still_gives(role: dict[str, Any], policies: set[str]) -> bool:
    try:
        return policies <= _by_role(role, policies, set())
    except PermissionDenied:
        return False


def _as_of_now(who: Token) -> Token:
    """Return a token's access with its entity's present policies, which is what binds an orphan."""
    entity = who.entity and Entity(who.entity.id, set(who.entity.policies))
    return Token(who.space, who.policies, entity=entity, creator=who.creator and _as_of_now(who.creator))


def _by_role(role: dict[str, Any], asked: set[str], held: set[str]) -> set[str]:
    """A role's allowed policies override the caller's. The root policy must be allowed by name."""
    allowed, forbidden = set(role["allowed_policies"]), set(role["disallowed_policies"])
    chosen = asked or allowed or held
    others = chosen - {"default"}
    if others & forbidden or (allowed and not others <= allowed) or "root" in others - allowed:
        raise PermissionDenied("not by this role")
    return (chosen | {"default"}) - (forbidden & {"default"})


def _disable(space: Space, at: str) -> None:
    if space.mounts.pop(at, None) is None and any(at in mount.vacated for mount in space.mounts.values()):
        _release(space, at)


def _release(space: Space, at: str) -> None:
    for mount in space.mounts.values():
        mount.vacated = {old for old in mount.vacated if not old.startswith(at)}


def _mounted(space: Space, kind: str) -> set[str]:
    if kind == "mounts":
        return {"sys/"} | {at for at in space.mounts if not at.startswith("auth/")}
    return {"token/"} | {at.removeprefix("auth/") for at in space.mounts if at.startswith("auth/")}


def _delete_policy(space: Space, name: str) -> None:
    if name == "default":
        raise InvalidArgument("it is always there")
    space.policies.pop(name, None)


def _read_entity(entity: Entity | None) -> dict[str, Any]:
    if entity is None:
        raise NotFound("no such entity")
    return {"id": entity.id, "disabled": entity.disabled, "policies": sorted(entity.policies)}


def _change_entity(entity: Entity | None, data: dict[str, Any]) -> Any:
    if entity is None:
        raise NotFound("no such entity")
    entity.policies = set(data.get("policies", entity.policies))
    entity.disabled = data.get("disabled", entity.disabled)
    return ANY


def _stored(records: Records, path: str, data: dict[str, Any]) -> Path:
    """Objects by path, as KV version 1 and the cubbyhole store them."""

    def read() -> dict[str, Any]:
        if path not in records:
            raise NotFound("nothing")
        return records[path]

    def names() -> set[str]:
        below = [other.removeprefix(path and f"{path}/") for other in records if other.startswith(path and f"{path}/")]
        if not below:
            raise NotFound("nothing")
        return {name.split("/")[0] + ("/" if "/" in name else "") for name in below}

    def write() -> None:
        if not data:
            raise InvalidArgument("nothing to keep")
        records[path] = data

    if not path:
        return Path({"list": names}, otherwise=NotFound)  # a mount's root is not a secret
    operations = {"read": read, "update": write, "delete": lambda: records.pop(path, None) and None, "list": names}
    return Path(operations, path in records, takes=None)


def _kv(records: Records, path: str, data: dict[str, Any]) -> Path:
    """KV version 1. A patch of the mount itself is the snapshot import, whose parameters no test sends."""

    def import_secrets() -> None:
        raise InvalidArgument("unknown parameter")

    found = _stored(records, path, data)
    if not path:
        found.operations = {**found.operations, "patch": import_secrets}
        found.imports = "patch"
    return found


def _noted(records: Records, name: str, data: dict[str, Any]) -> Path | None:
    """Texts by name."""
    if not name or "/" in name:
        return None
    write = partial(records.__setitem__, name, {"text": data.get("text", "")})
    return Path({"read": lambda: records.get(name, {"text": ""}), "update": write}, takes=("text",))


def _nothing(*_: Any) -> None:
    return None
