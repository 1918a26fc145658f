"""Copies route declarations. Building a router makes hundreds of copies, and `dataclasses.replace` is slow."""

import dataclasses
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from _typeshed import DataclassInstance


def copy_spec[Spec: "DataclassInstance"](spec: Spec, **changes: Any) -> Spec:
    """Return a changed copy of an `OperationSpec` or a `PathSpec`, whose constructors only store their arguments."""
    kind = type(spec)
    if kind.__base__ is not object or hasattr(kind, "__post_init__"):  # a plugin's subclass may do more
        return dataclasses.replace(spec, **changes)
    copy = object.__new__(kind)
    vars(copy).update(vars(spec), **changes)
    return copy
