"""The official AWS clients, configured to reach only a cluster on loopback."""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from support.processes.running import Running

REGION = "eu-central-1"
POLICY = """
path "secret/*" { capabilities = ["create", "read", "update", "patch", "delete", "list"] }
"""


class AwsAccount:
    """An access key of a cluster, and the environment in which AWS's clients find it and their endpoint."""

    def __init__(self, running: Running, policy: str = POLICY, *, name: str = "shop") -> None:
        """policy: the access key's policy, in HCL."""
        self.endpoint = f"https://{running.cluster.nodes[0].api_address}"
        self.ca_file = str(running.cluster.ca_file.resolve())
        with running.client() as client:
            client.logical.write(f"sys/policies/acl/{name}", {"policy": policy})
            made = client.logical.write("auth/token/access-key", {"policies": [name]}).data
        self.key_id, self.secret = made["access_key_id"], made["secret_access_key"]
        self.accessor = made["accessor"]

    def environment(self, home: Path) -> dict[str, str]:
        """Return an isolated environment for a subprocess."""
        return {
            "PATH": "/usr/bin:/bin",
            "HOME": str(home),
            "AWS_ACCESS_KEY_ID": self.key_id,
            "AWS_SECRET_ACCESS_KEY": self.secret,
            "AWS_DEFAULT_REGION": REGION,
            "AWS_REGION": REGION,
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_CA_BUNDLE": self.ca_file,
            "NODE_EXTRA_CA_CERTS": self.ca_file,
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def client(self, key_id: str = "", secret: str = "", token: str | None = None, attempts: int = 3) -> Any:
        """Return a boto3 client, optionally with another access key."""
        return boto3.session.Session(
            aws_access_key_id=key_id or self.key_id,
            aws_secret_access_key=secret or self.secret,
            aws_session_token=token,
            region_name=REGION,
        ).client(
            "secretsmanager",
            endpoint_url=self.endpoint,
            verify=self.ca_file,
            config=Config(retries={"mode": "standard", "total_max_attempts": attempts}),
        )


class RotationFunction(ThreadingHTTPServer):
    """A typical AWS Lambda rotation function behind a loopback endpoint. steps: the steps that were invoked."""

    def __init__(self, aws: Any) -> None:
        super().__init__(("127.0.0.1", 0), _Invocations)
        self.aws = aws
        self.steps: list[str] = []

    @property
    def url(self) -> str:
        """The invocation URL, in the format of AWS's Lambda emulator."""
        return f"http://127.0.0.1:{self.server_port}/2015-03-31/functions/function/invocations"

    def handle_event(self, event: dict[str, str]) -> None:
        """Run one of the four rotation steps, with the same checks as AWS's own functions."""
        arn, token, step = event["SecretId"], event["ClientRequestToken"], event["Step"]
        self.steps.append(step)
        stages = self.aws.describe_secret(SecretId=arn)["VersionIdsToStages"]
        assert "AWSPENDING" in stages[token], stages
        if step == "createSecret":
            self.aws.put_secret_value(
                SecretId=arn, ClientRequestToken=token, SecretString="new", VersionStages=["AWSPENDING"]
            )
        if step == "finishSecret":
            [current] = [version for version, labels in stages.items() if "AWSCURRENT" in labels]
            self.aws.update_secret_version_stage(
                SecretId=arn, VersionStage="AWSCURRENT", MoveToVersionId=token, RemoveFromVersionId=current
            )


class _Invocations(BaseHTTPRequestHandler):
    server: RotationFunction

    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        answer: Any = None
        try:
            self.server.handle_event(event)
        except (AssertionError, ClientError) as error:
            answer = {"errorMessage": str(error), "errorType": type(error).__name__}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *args: Any) -> None:
        """Log nothing."""
