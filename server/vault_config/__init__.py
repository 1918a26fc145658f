"""Translates the server configuration of Vault or OpenBao, in HCL or JSON, into a node.yaml document.

Each setting is obeyed, ignored with a warning, or rejected (`unsupported.py`). All problems are reported together.
"""

from holdfast.server.vault_config.reader import Note
from holdfast.server.vault_config.translation import Translation, is_vault_config, translate, translate_seals

__all__ = ["Note", "Translation", "is_vault_config", "translate", "translate_seals"]
