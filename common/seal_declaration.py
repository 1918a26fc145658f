"""Compares a seal provider in a node's file with the stored one."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class SealDeclaration:
    """A provider in `seal.provider_keys`. It holds no secret, not even one that was written there by mistake."""

    type: str
    parameters: Mapping[str, str]
    """Validated, and with their defaults. Empty if there is a problem."""
    overridden: Sequence[str] = ()
    """The parameters that are in effect whatever is stored, because the node's credentials repeat them."""
    problem: str = ""
    """Why the parameters are invalid."""

    def compare(self, stored_type: str, stored_parameters: Mapping[str, str]) -> dict[str, str]:
        """Return a description of each difference, by the name of its setting."""
        if self.problem:
            return {"parameters": f"the file's parameters are invalid ({self.problem})"}
        declared = {"type": self.type, **self.parameters}
        stored = {"type": stored_type, **stored_parameters}
        return {
            name: f"{name} is {declared.get(name, 'unset')} in the file, but {stored.get(name, 'unset')} in the cluster"
            for name in declared | stored
            if name not in self.overridden and declared.get(name, "").rstrip("/") != stored.get(name, "").rstrip("/")
        }
