"""Runs a program whose network has only loopback, and hands the test its listening sockets.

    unshare --map-root-user --net --mount python -I loopback_only.py IP_PROGRAM HOSTS_FILE CHANNEL PORT,... PROGRAM...

The test receives the sockets on the descriptor CHANNEL, so it decides what the program reaches on these ports.
"""

import os
import socket
import subprocess
import sys

if __name__ == "__main__":
    ip, hosts_file, descriptor, ports, *command = sys.argv[1:]
    subprocess.run([ip, "link", "set", "lo", "up"], check=True)
    subprocess.run(["mount", "--bind", hosts_file, "/etc/hosts"], check=True)
    listeners = [socket.create_server(("127.0.0.1", int(port))) for port in ports.split(",")]
    with socket.socket(fileno=int(descriptor)) as channel:
        socket.send_fds(channel, [b"."], [listener.fileno() for listener in listeners])
    os.execv(command[0], command)
