"""A real RADIUS server (FreeRADIUS) on loopback, with one user."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.pytest_plugins.prerequisites import require

from holdfast.client.local import free_ports

SECRET = "shared with the server"
PASSWORD = "correct horse"

_USERS = f"""
ada Cleartext-Password := "{PASSWORD}"
ada@example.com Cleartext-Password := "{PASSWORD}"
\tUser-Name := "Ada"
"""

# Version 3.2.1 adds Message-Authenticator to responses only if configured to.
_CONFIGURATION = """
prefix = /usr
libdir = /usr/lib/freeradius
name = radiusd
run_dir = ${{confdir}}
logdir = ${{confdir}}
db_dir = ${{confdir}}
log {{
  destination = stdout
}}
security {{
  reject_delay = 0
}}
client here {{
  ipaddr = 127.0.0.1
  secret = "{secret}"
}}
modules {{
  files {{
    usersfile = ${{confdir}}/users
  }}
  pap {{
  }}
}}
server default {{
  listen {{
    type = auth
    ipaddr = 127.0.0.1
    port = {port}
  }}
  authorize {{
    files
    pap
  }}
  authenticate {{
    Auth-Type PAP {{
      pap
    }}
  }}
  post-auth {{
    update reply {{
      &Message-Authenticator := 0x00
    }}
    Post-Auth-Type REJECT {{
      update reply {{
        &Message-Authenticator := 0x00
      }}
    }}
  }}
}}
"""


@contextmanager
def freeradius(folder: Path, *, port: int = 0, users: str = _USERS) -> Iterator[int]:
    """Run a server until the block ends, and yield its port. users: the content of its users file."""
    program = require("freeradius")
    port = port or free_ports(1)[0]
    (folder / "radiusd.conf").write_text(_CONFIGURATION.format(secret=SECRET, port=port))
    (folder / "users").write_text(users)
    command = [program, "-f", "-l", "stdout", "-d", folder]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert any("Ready to process requests" in line for line in process.stdout), "freeradius ended"
            yield port
        finally:
            process.terminate()
