"""The parameter that selects which of a login's metadata is copied to its entity alias."""

from dataclasses import dataclass
from typing import Any, ClassVar

from holdfast.core.plugin import Texts


@dataclass(frozen=True, kw_only=True)
class AliasFields(Texts):
    """Metadata keys out of `choices`, in which "default" stands for `usual`."""

    usual: tuple[str, ...]
    null_is_empty: ClassVar[bool] = True  # Terraform sends null for an empty set, which Vault stores as one

    def read(self, value: Any, name: str) -> Any:
        keys = {key for item in super().read(value, name) for key in (self.usual if item == "default" else (item,))}
        return self.usual if keys == set(self.usual) else tuple(sorted(keys))
