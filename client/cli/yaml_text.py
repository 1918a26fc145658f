"""YAML output that YAML 1.1 and 1.2 parsers read identically."""

from __future__ import annotations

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
    quoted = "'" if _OTHER.fullmatch(value) else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", value, style=quoted)


def _number(dumper: _Dumper, value: SpelledFloat) -> yaml.ScalarNode:
    return dumper.represent_scalar("tag:yaml.org,2002:float", value.text)


_Dumper.add_representer(str, _text)
_Dumper.add_representer(SpelledFloat, _number)


def dump(value: Any) -> str:
    """Serialize `value` as YAML, preserving key order."""
    return str(yaml.dump(value, Dumper=_Dumper, sort_keys=False, allow_unicode=True, default_flow_style=False))
