"""Compares the capabilities that Vault and the cluster report for tokens.

A loss that a policy or an entity explains is attributed to that object and not to each token, so that it has the ID
under which it was accepted in the rehearsal. So is a difference only in listing, for which an old Vault chooses
another rule. Any other capability that only the cluster grants is the token's.
"""

from collections.abc import Mapping
from functools import cache

from holdfast.client.migration.verification import capabilities
from holdfast.client.migration.verification.comparison import Comparison
from holdfast.client.migration.verification.stores import Data, Store

_NOT_PROBED = frozenset(("root", "response-wrapping"))
"""Built-in policies. Vault's `response-wrapping` also grants a cubbyhole path that only obsolete clients read."""


def compare_grants(comparison: Comparison, namespace: str, tokens: Mapping[str, Data]) -> None:
    """Compare the capabilities of tokens. tokens: Vault's properties of each, by accessor."""
    grants = _Grants(comparison, namespace, tokens)
    comparison.compare("capabilities", namespace, sorted(tokens), grants.describe)
    for policy, pattern in sorted(grants.lost_templates):
        lost = capabilities.describe_lost_grant(namespace + policy, pattern)
        comparison.fail(lost.kind, lost.name, lost.reason)
    for policy, pattern, side in sorted(grants.listings):
        problem = f'some tokens can list the folder of the rule "{pattern}" only in {side}'
        comparison.fail("listing", namespace + policy, problem)


class _Grants:
    """Reads the capabilities of tokens. lost_templates: the policies and templated rules that grant less."""

    def __init__(self, comparison: Comparison, namespace: str, tokens: Mapping[str, Data]) -> None:
        self.lost_templates: set[tuple[str, str]] = set()
        self.listings: set[tuple[str, str, str]] = set()
        """The policies and rules whose folder can be listed on only one side, each with that side."""
        self._comparison = comparison
        self._namespace = namespace
        self._tokens = tokens
        self._in_vault: dict[str, Data | None] = {}
        self._read = cache(lambda path: comparison.source.read(namespace + path) or {})
        self._find_patterns = cache(
            lambda policy: capabilities.find_patterns(self._read(f"sys/policies/acl/{policy}").get("policy") or "")
        )

    def describe(self, store: Store, accessor: str) -> Data | None:
        """Return a token's capabilities by path. Vault is read first, and its values replace explained losses."""
        token = self._tokens[accessor]
        policies = {*(token["policies"] or ()), *(token["identity_policies"] or ())} - _NOT_PROBED
        attributes = self._read_attributes(token["entity_id"])
        paths = {
            (policy, pattern): capabilities.choose_paths(pattern, attributes)
            for policy in policies
            for pattern in self._find_patterns(policy)
        }
        probed = sorted({capabilities.ANY_NAME}.union(*paths.values()))
        found = capabilities.read_capabilities(store, self._namespace, accessor, probed)
        if store is self._comparison.source:
            self._in_vault[accessor] = found
            return found
        source = self._in_vault.pop(accessor)
        if source is None or found is None:
            is_disabled = self._was_changed("entity", f"identity/entity/id/{token['entity_id']}", "disabled")
            return source if found is None and is_disabled else found
        reduced = {path for path in probed if capabilities.is_reduced(source[path], found[path])}
        explained = set()
        if any(self._was_changed("policy", policy, "policy") for policy in policies):
            explained = {path for path in reduced if found[path] == capabilities.DENIED}
        reduced -= explained
        for (policy, pattern), own in paths.items():
            if "{{" not in pattern:
                continue
            if lost := reduced & {*own, *capabilities.match_by_wildcard_value(pattern, attributes, reduced)}:
                self.lost_templates.add((policy, pattern))
                explained |= lost
        remaining = {path for path in probed if source[path] != found[path]} - explained
        if all(path.endswith("/") and capabilities.DENIED in (source[path], found[path]) for path in remaining):
            for (policy, pattern), own in paths.items():
                for path in remaining.intersection(own):
                    self.listings.add((policy, pattern, "Vault" if path in reduced else "Holdfast"))
            explained |= remaining
        return {**found, **{path: source[path] for path in explained}}

    def _read_attributes(self, entity_id: str | None) -> dict[str, str]:
        if not (entity := entity_id and self._read(f"identity/entity/id/{entity_id}")):
            return {}
        groups = (self._read(f"identity/group/id/{group_id}") for group_id in entity.get("group_ids") or ())
        return capabilities.read_attributes(entity, filter(None, groups))

    def _was_changed(self, kind: str, name: str, attribute: str) -> bool:
        return self._comparison.reported.explains_change(kind, self._namespace + name, [attribute])
