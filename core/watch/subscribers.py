"""An index of subscribers by the policy patterns that let them receive events, so that an event needs no scan."""

from collections.abc import Iterator

from holdfast.common.policy_patterns import overlaps
from holdfast.core.policy.patterns import Trie
from holdfast.core.watch.subscription import Selection, Subscription
from holdfast.core.watch.watch import Watch

Selections = dict[Watch, Selection]


class Subscribers:
    """Finds the subscribers that may be allowed to receive the events of a path. It does not decide that they are."""

    def __init__(self) -> None:
        self._patterns: dict[Watch, frozenset[str]] = {}
        self._by_pattern: dict[str, Selections] = {}
        self._trie = Trie[Selections]()
        self._unused = 0
        """The number of patterns that were removed since the trie was built."""

    def __len__(self) -> int:
        return len(self._patterns)

    def __iter__(self) -> Iterator[Watch]:
        return iter(self._patterns)

    def put(self, watch: Watch, subscription: Subscription) -> bool:
        """Index a subscriber. Return whether its patterns are new or have changed."""
        if self._patterns.get(watch) == subscription.patterns:
            return False
        self.remove(watch)
        self._patterns[watch] = subscription.patterns
        for pattern in subscription.patterns:
            if pattern not in self._by_pattern:
                self._by_pattern[pattern] = {}
                self._trie.add(pattern, self._by_pattern[pattern])
            self._by_pattern[pattern][watch] = subscription.selection
        return True

    def remove(self, watch: Watch) -> None:
        """Remove a subscriber, if it is indexed."""
        for pattern in self._patterns.pop(watch, ()):
            del self._by_pattern[pattern][watch]
            if not self._by_pattern[pattern]:
                del self._by_pattern[pattern]
                self._unused += 1
        if self._unused > len(self._by_pattern):  # a trie cannot shrink
            self._unused = 0
            self._trie = Trie()
            for pattern, selections in self._by_pattern.items():
                self._trie.add(pattern, selections)

    def matching(self, path: str) -> Selections:
        """Return the subscribers with a pattern that matches a path from the root namespace."""
        found: Selections = {}
        for _, selections in filter(None, (self._trie.exact(path), *self._trie.matches(path))):
            found |= selections
        return found

    def overlapping(self, prefix: str) -> Selections:
        """Return the subscribers with a pattern that can match below a namespace or a mount."""
        found: Selections = {}
        for pattern, selections in self._by_pattern.items():
            if overlaps(pattern, prefix):
                found |= selections
        return found
