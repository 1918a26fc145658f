"""The subset of HCL 1 that policies and Vault's server and agent configurations use. JSON is also accepted.

    body  = { key [label...] "{" body "}" | key ("=" | ":") value [","] }
    value = string | number | true | false | null | heredoc | "[" { value [","] } "]" | "{" body "}"
    key   = identifier | string

Comments run from `#` or `//` to the end of the line, or from `/*` to `*/`. Strings use JSON's escapes and have no
interpolation. 0640 is octal. Heredocs are `<<END` and the indented `<<-END`. Parsed values carry their offset in the
text, which `Lines` converts to a line and a column. Errors never quote the text.
"""

from holdfast.common.hcl.lexer import HclError, Lines, reject
from holdfast.common.hcl.parser import TEXT_BYTES_MAX, Body, Item, Value, parse, plain

__all__ = ["TEXT_BYTES_MAX", "Body", "HclError", "Item", "Lines", "Value", "parse", "plain", "reject"]
