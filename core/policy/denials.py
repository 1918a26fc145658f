"""An index of denials by the patterns that they stand for. `common/policy_denials.py` has the rules."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from holdfast.common.policy_denials import insert_route, is_short_denial, read_denial, remove_route
from holdfast.common.policy_patterns import matches
from holdfast.core.policy.patterns import Trie


class Denial[T](NamedTuple):
    """A denial and the pattern that it stands for, which may differ from the written one."""

    pattern: str
    rules: T


class Denials[T]:
    """Finds the denials that match a path, at a cost that does not depend on their number.

    kv_depth: see `AccessRequest`.
    """

    def __init__(self, by_written_pattern: Iterable[tuple[str, T]]) -> None:
        by_key: dict[str, list[Denial[T]]] = {}
        self._has_final_glob = False
        for written, rules in by_written_pattern:
            pattern = read_denial(written)
            by_key.setdefault(_to_key(pattern), []).append(Denial(pattern, rules))
            self._has_final_glob |= "*" in pattern.rpartition("/")[2][:-1]
        self._trie: Trie[list[Denial[T]]] = Trie()
        for key, denials in by_key.items():
            self._trie.add(key, denials)

    def find(self, path: str, kv_depth: int) -> Iterator[Denial[T]]:
        """Yield the denials of a path. One that names the secret without a route is given the path's route."""
        yield from self._find(path)
        if kv_depth:
            short, route = remove_route(path, kv_depth)
            for denial in self._find(short):
                if is_short_denial(denial.pattern, kv_depth):
                    yield Denial(insert_route(denial.pattern, kv_depth, route), denial.rules)

    def same_for_siblings(self, path: str, kv_depth: int) -> bool:
        """Return whether all siblings of a path have the same denials as the path."""
        if self._has_final_glob or not self._trie.same_for_siblings(path):
            return False
        return not kv_depth or self._trie.same_for_siblings(remove_route(path, kv_depth)[0])

    def _find(self, path: str) -> Iterator[Denial[T]]:
        exact = self._trie.exact(path)
        for _, denials in (*(() if exact is None else (exact,)), *self._trie.matches(path)):
            yield from (denial for denial in denials if matches(denial.pattern, path))


def _to_key(pattern: str) -> str:
    """Return a pattern for the trie, which has no `*` within a segment. It matches at least the same paths."""
    *folders, last = pattern.split("/")
    before, star, _ = last.partition("*")
    return "/".join((*("+" if "*" in folder else folder for folder in folders), before + star))
