"""The plug-in API: everything that a secrets engine or an auth method needs from Holdfast.

MALFORMED holds the errors that decoding a damaged record raises. Redacted is the base class for records whose contents
must never be logged.
"""

from holdfast.core.plugin.fields import (
    Base64,
    Boolean,
    Duration,
    Field,
    IfEmpty,
    Integer,
    Integers,
    Json,
    Object,
    Text,
    Texts,
)
from holdfast.core.plugin.internal.contract import (
    Caller,
    Compute,
    Engine,
    Handler,
    HandlerContext,
    LoginDenied,
    OperationSpec,
    PathSpec,
    StorageView,
)
from holdfast.core.plugin.internal.generation import Generate
from holdfast.core.request import (
    Login,
    NewLease,
    Operation,
    RawBody,
    Response,
    SideEffect,
    SingleUse,
    StoredField,
    StoredJson,
    TokenType,
)
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.redacted import Redacted

__all__ = [
    "MALFORMED",
    "Base64",
    "Boolean",
    "Caller",
    "Compute",
    "Duration",
    "Engine",
    "FeatureLevel",
    "Field",
    "Generate",
    "Handler",
    "HandlerContext",
    "IfEmpty",
    "Integer",
    "Integers",
    "Json",
    "Login",
    "LoginDenied",
    "NewLease",
    "Object",
    "Operation",
    "OperationSpec",
    "PathSpec",
    "RawBody",
    "Redacted",
    "Response",
    "SideEffect",
    "SingleUse",
    "StorageView",
    "StoredField",
    "StoredJson",
    "Text",
    "Texts",
    "TokenType",
]
