"""Moto's AWS emulator in a separate process on loopback."""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError

from holdfast.client.local.node import LOOPBACK, free_ports

ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": "AKIDEXAMPLE",
    "AWS_SECRET_ACCESS_KEY": "wJalrXUtnFEMI",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
}
REGION = "eu-central-1"


@dataclass(frozen=True)
class MotoServer:
    """A running moto server."""

    process: subprocess.Popen[bytes]
    port: int

    @property
    def endpoint(self) -> str:
        return f"http://{LOOPBACK}:{self.port}"

    def client(self, service: str, key: str = "", secret: str = "", token: str | None = None) -> Any:
        """Return a boto3 client for a service. key, secret, token: the credentials; by default, the owner's."""
        return boto3.session.Session().client(
            service,
            endpoint_url=self.endpoint,
            region_name=REGION,
            aws_access_key_id=key or ENVIRONMENT["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=secret or ENVIRONMENT["AWS_SECRET_ACCESS_KEY"],
            aws_session_token=token,
            config=Config(read_timeout=240),  # a retry after a timeout would run the request twice
        )


@contextlib.contextmanager
def moto_server() -> Iterator[MotoServer]:
    """Run a server until the block ends."""
    (port,) = free_ports(1)
    command = [str(Path(sys.executable).with_name("moto_server")), "-H", LOOPBACK, "-p", str(port)]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    server = MotoServer(process, port)
    try:
        end = time.monotonic() + 60
        while True:
            try:
                server.client("kms").list_keys()
                break
            except BotoCoreError:
                assert process.poll() is None, "moto's server ended"
                assert time.monotonic() < end, "moto's server does not answer"
                time.sleep(0.1)
        yield server
    finally:
        process.kill()  # a graceful shutdown is slow
        process.wait()
