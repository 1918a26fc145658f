"""A private CA with a server and a client certificate, for test database servers."""

import shutil
import subprocess
from pathlib import Path


class Certificates:
    """Writes NAME.crt and NAME.key for ca, other-ca, server and client. user: the owner of the files."""

    def __init__(self, folder: Path, user: str | None) -> None:
        self._folder = folder
        ca = ["-addext", "basicConstraints=critical,CA:TRUE", "-addext", "keyUsage=critical,keyCertSign"]
        leaf = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
        server = [*leaf, "-addext", "subjectAltName=IP:127.0.0.1,DNS:db.example.test"]
        for name, options in (("ca", ca), ("other-ca", ca), ("server", server), ("client", leaf)):
            subprocess.run(
                ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
                 "-days", "2", "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt", *options],
                cwd=folder, check=True, capture_output=True,
            )  # fmt: skip
            if user:
                for suffix in ("key", "crt"):
                    shutil.chown(folder / f"{name}.{suffix}", user)

    def read(self, *files: str) -> str:
        """Return the concatenated content of files such as ca.crt."""
        return "".join((self._folder / file).read_text() for file in files)
