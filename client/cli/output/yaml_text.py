"""YAML output that YAML 1.1 and 1.2 parsers read identically."""

import re
from typing import Any

import yaml

from holdfast.common.json_codec import SpelledFloat

_OTHER = re.compile(
    r"[-+]?(\.\d|\d)[\d_.,:xXoObBeEa-fA-F+-]*|[-+]?\.(inf|nan)|y|n|yes|no|on|off|true|false|null|~", re.IGNORECASE
)
"""Strings that some parser would read as a number, date, boolean or null. PyYAML quotes only those that it would."""


class _Dumper(yaml.SafeDumper):
    """Quotes strings that could be read as another type."""


def _text(dumper: _Dumper, value: str) -> yaml.ScalarNode:
    """Represent a string. PyYAML quotes a multi-line string if a literal block cannot hold it exactly."""
    if re.search("[\x85\u2028\u2029\xa0]", value):  # line breaks in YAML 1.1 only, and a no-break space
        style = '"'
    else:
        style = "|" if "\n" in value else "'" if _OTHER.fullmatch(value) else ""
    return dumper.represent_scalar("tag:yaml.org,2002:str", value, style=style or None)


def _number(dumper: _Dumper, value: SpelledFloat) -> yaml.ScalarNode:
    return dumper.represent_scalar("tag:yaml.org,2002:float", value.text)


_Dumper.add_representer(str, _text)
_Dumper.add_representer(SpelledFloat, _number)


def dump(value: Any) -> str:
    """Serialize `value` as YAML, preserving key order."""
    return str(yaml.dump(value, Dumper=_Dumper, sort_keys=False, allow_unicode=True, default_flow_style=False))
