"""Keeps the tokens of a history, and compares what the two products say about them.

After a listed difference in state, the token and its entity are removed from both products, so that they are equal
again and the history can continue.
"""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from support.differential.comparison import Response
from support.histories.dice import ADDRESSES
from support.histories.entities import Entities
from support.histories.judge import Diverged, Judge, Situations, situations
from support.histories.methods import Attempt
from support.histories.products import Pair, Products, succeeded

SECRETS = ("kv/red", "kv/web")

_LOOKUP = "POST auth/token/lookup"
_RANDOM = {"id", "client_token", "accessor", "entity_id"}
_TIMES = {"creation_time", "issue_time", "expire_time", "last_renewal", "last_renewal_time"}
_COUNTDOWNS = ("ttl", "creation_ttl", "lease_duration")
_LIMITS = ("bound_cidrs", "explicit_max_ttl", "num_uses")
_RESTRICTED_SINCE = ("policies for this login have changed", "do not overlap", "the token role no longer allows")
"""Parts of the messages with which Holdfast rejects a renewal because of a new restriction."""


@dataclass(kw_only=True)
class Token:
    number: int
    id: Pair
    accessor: Pair
    entity: Pair
    renewal_situations: Callable[[], Situations]
    creator: Token | None = None
    properties: dict[str, Any] = field(default_factory=dict)
    """Holdfast's last lookup."""
    policies_seen: set[str] = field(default_factory=set)
    """Its own and its entity's policies in any lookup."""

    def __str__(self) -> str:
        return f"token {self.number}"


class Observer:
    """tokens: those that were valid after the last step."""

    def __init__(self, products: Products, judge: Judge, entities: Entities) -> None:
        self._products = products
        self._judge = judge
        self._entities = entities
        self.tokens: list[Token] = []
        self._ended: list[Token] = []

    def compare_issue(self, kind: str, attempt: Attempt, creator: Token | None = None) -> None:
        """Compare a login or a token's creation, and keep the token."""
        request = attempt.request

        def issued(name: str) -> Pair:
            return attempt.responses.map(lambda response: (response.body.get("auth") or {}).get(name, ""))

        token = Token(
            number=len(self.tokens) + len(self._ended),
            id=issued("client_token"),
            accessor=issued("accessor"),
            entity=issued("entity_id"),
            renewal_situations=attempt.renewal_situations,
            creator=creator,
        )
        try:
            if not self._judge.compare_outcome(kind, request, attempt.responses, attempt.situations):
                return
            self._entities.pair(request, token.entity, attempt.situations)
            self._entities.compare_memberships(request, token.entity, attempt.situations)
            assert self._compare_lookup(token, attempt.situations), "a new token is invalid"
            self._compare_fields(request, attempt.responses, "auth", token, attempt.situations)
            if kind.endswith("login"):
                self._entities.compare_alias(request, token.entity, attempt.situations)
        except Diverged:
            self._discard(token)
            return
        self.tokens.append(token)
        self._products.note("  ->", token)

    def compare_renewal(self, token: Token, renew: Callable[[], tuple[str, Pair]]) -> None:
        """renew: sends the request, and returns its name and the responses."""
        before = self._entities.memberships(token.entity)
        request, responses = renew()
        step = token.renewal_situations() + situations({"last use": token.properties["num_uses"] == 1})
        errors = str((responses.holdfast.body or {}).get("errors"))
        step += situations({"restricted since": any(phrase in errors for phrase in _RESTRICTED_SINCE)})
        try:
            renewed = self._judge.compare_outcome("renewal", request, responses, step)
            self._entities.compare_memberships(request, token.entity, step, before)
            if renewed:
                self._compare_limits(request, token)
                ttl_s = responses.field("auth", "lease_duration")
                is_at_limit = _in_hours(ttl_s.holdfast) == _in_hours(token.properties["explicit_max_ttl"])
                is_stricter = token.properties.get("role") and is_at_limit and ttl_s.holdfast < ttl_s.vault
                step += situations({"earlier explicit maximum": is_stricter})
                self._compare_fields(request, responses, "auth", token, step)
        except Diverged:
            self._discard(token)

    def _compare_limits(self, request: str, token: Token) -> None:
        """Compare the limits that a renewal has changed in Holdfast."""
        responses = self._look_up(token)
        if all(map(succeeded, responses)):
            changed = [
                name for name in _LIMITS if responses.holdfast.body["data"].get(name) != token.properties.get(name)
            ]
            limits = responses.map(lambda one: [_normalize(name, one.body["data"].get(name)) for name in changed])
            self._judge.compare_state(request, "limits", limits, ("restricted since",))

    def delete_entity(self, entity: Pair) -> None:
        """Delete an entity and revoke its tokens. Holdfast would revoke them in the background, and Vault never."""
        before = list(self._entities.existing)
        self._entities.delete(entity)
        deleted = [entity, *(one for one in before if one not in self._entities.existing)]
        for token in self.tokens:
            if token.entity.holdfast and token.entity in deleted:
                self._products.send("POST", "auth/token/revoke", {"token": token.id})

    def compare_validity(self, token: Token, request: str, step: Situations) -> None:
        """Compare whether a revocation has ended a token, where that may differ on purpose."""
        if self._judge.differs(request, "revoked tokens", self._look_up(token).map(succeeded), step):
            self._discard(token)

    def compare_tokens(self, address: str) -> None:
        """Compare the properties of every token, and what it can read from an address."""
        for token in list(self.tokens):
            if not self._compare_token(token, address):
                self.tokens.remove(token)
                self._ended.append(token)

    def compare_ended_tokens(self) -> None:
        for token in self._ended:
            self._compare_token(token, ADDRESSES[0])

    def _compare_token(self, token: Token, address: str) -> bool:
        """Return whether the token is valid."""
        self._products.note("compare", token, "from", address)
        for path in SECRETS:
            responses = self._products.send("GET", path, token=token.id, address=address)
            if succeeded(responses.holdfast) != succeeded(responses.vault):
                self._compare_lookup(token)  # the last step may have changed its entity's policies
            with contextlib.suppress(Diverged):  # a read changes nothing but the uses, which both products count
                self._judge.compare_outcome("read", f"GET {path}", responses, _read_situations(token, path))
        is_valid = self._compare_lookup(token)
        self._products.log.pop()
        return is_valid

    def _compare_lookup(self, token: Token, step: Situations = ()) -> bool:
        responses = self._look_up(token)
        is_valid = self._judge.compare_outcome("lookup", _LOOKUP, responses)
        if is_valid:
            token.properties = responses.holdfast.body["data"]
            token.policies_seen.update(token.properties["policies"], token.properties.get("identity_policies", ()))
            assert responses.field("data", "entity_id") == token.entity
            self._compare_fields(_LOOKUP, responses, "data", token, step)
        return is_valid

    def _look_up(self, token: Token) -> Pair:
        """Let a token look itself up if that costs no use, because a read takes less CPU time."""
        if "default" in token.properties.get("policies", ()) and not token.properties["num_uses"]:
            responses = self._products.send("GET", "auth/token/lookup-self", token=token.id)
            if any(map(succeeded, responses)):
                return responses
        responses = self._products.send("POST", "auth/token/lookup", {"token": token.id})
        if succeeded(responses.vault) and responses.vault.body["data"]["num_uses"] < 0:
            return responses._replace(vault=Response(403, None))  # Vault deletes a used-up token in the background
        return responses

    def _compare_fields(self, request: str, responses: Pair, section: str, token: Token, step: Situations) -> None:
        ours, theirs = responses.map(lambda response: response.body[section])
        for name in sorted({*ours, *theirs} - _RANDOM - _TIMES):
            values = Pair(_normalize(name, ours.get(name)), _normalize(name, theirs.get(name)))
            if values.holdfast == values.vault:
                continue
            if reporting := self._reporting_situations(token, name, values):
                self._judge.differs(request, name, values, reporting)
            else:
                self._judge.compare_state(request, name, values, step)

    def _reporting_situations(self, token: Token, name: str, values: Pair) -> Situations:
        """Return why the products may report the same state differently."""
        if name in ("policies", "identity_policies"):
            folded = values.map(lambda policies: {policy.lower() for policy in policies or ()})
            is_disabled = token.entity in self._entities.disabled and folded.holdfast < folded.vault
            return situations({"letter case": folded.holdfast == folded.vault, "disabled entity": is_disabled})
        if name in ("period", "explicit_max_ttl"):
            is_login = not token.properties["path"].startswith("auth/token/")
            return situations({"token role": token.properties.get("role"), "login": is_login})
        if name in ("orphan", "token_type"):
            is_current = values.holdfast == token.properties[name.removeprefix("token_")]
            return situations({"as in a lookup": is_current})
        return situations({"batch token": name == "num_uses" and token.properties["type"] == "batch"})

    def _discard(self, token: Token) -> None:
        self._products.note("  a listed difference: revoke", token)
        self._products.send("POST", "auth/token/revoke", {"token": token.id})
        self.delete_entity(token.entity)


def _read_situations(token: Token, path: str) -> Situations:
    """Only the policy `no-red` denies a secret, and only the policy `own` has templates."""
    lineage = [token]
    while lineage[-1].creator is not None:
        lineage.append(lineage[-1].creator)
    return situations(
        {
            "restricted creator": path == "kv/red" and any("no-red" in one.policies_seen for one in lineage[1:]),
            "shared alias": path == "kv/web" and "own" in token.policies_seen,
        }
    )


def _normalize(name: str, value: Any) -> Any:
    if name in _COUNTDOWNS:
        return _in_hours(value)
    return (sorted(set(value)) if isinstance(value, list) else value) or None


def _in_hours(seconds: int) -> str:
    return f"{round(seconds / 3600)}h"
