"""Holdfast: a secret store that runs as a cluster."""

import os

__version__ = "0.10.0"

# A checkout has links here to the folders at its top. Modules are taken from there, so that debuggers, tracebacks and
# editors speak of the same file. A package that was installed has the folders themselves.
_client = os.path.join(os.path.dirname(__file__), "client")
if os.path.islink(_client):
    __path__.insert(0, os.path.dirname(os.path.realpath(_client)))
elif not os.path.isdir(_client):
    raise ImportError(
        f"{_client} is not a directory: this checkout lacks its symbolic links. Run this in it: "
        "git config core.symlinks true && git checkout -- src"
    )
del _client
