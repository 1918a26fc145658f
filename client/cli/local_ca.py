"""The CA of the node on this machine, for a command that names no other node and no CA.

The Linux package links `local-ca.crt` in its Python's directory to that CA. Other installations have no such file.
"""

import os
import sys
from dataclasses import replace
from pathlib import Path

from holdfast.client.config import DEFAULT_ADDRESS, ClientConfig

FILE_NAME = "local-ca.crt"


def trust_local_ca(config: ClientConfig) -> ClientConfig:
    """Return `config` with the installation's CA, if it has the default address and says nothing about trust."""
    if config.addresses != (DEFAULT_ADDRESS,) or config.ca_file or config.ca_data or config.tls_server_name:
        return config
    link = Path(sys.prefix, FILE_NAME)
    return replace(config, ca_file=link.resolve()) if os.access(link, os.R_OK) else config
