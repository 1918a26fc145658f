"""The first example of the AWS page, for an application that also uses S3 and outlasts the administrator's login."""

import os
import re
import sys
from pathlib import Path

import pytest
from support.checkout import ROOT
from support.manual.administrator import administrator
from support.manual.page_shell import PageShell
from support.processes.running import running_cluster
from support.servers.moto_server import REGION, moto_server

PAGE = ROOT / "docs/reference/aws-secrets-manager.md"
CHECKS = f"""
assert s3.list_buckets()["Buckets"][0]["Name"] == "uploads"
assert s3.meta.region_name == "{REGION}"
assert boto3.Session().get_credentials().access_key == "AKIDOWN"
"""


@pytest.mark.slow
@pytest.mark.exhaustive
def test_application_reads_its_secret_and_still_reaches_s3(tmp_path: Path) -> None:
    with running_cluster(1) as running, moto_server() as aws:
        aws.client("s3").create_bucket(Bucket="uploads", CreateBucketConfiguration={"LocationConstraint": REGION})
        address = running.cluster.nodes[0].api_address
        introduction = PAGE.read_text().partition("\n## ")[0].replace("node-1.example:8200", address)
        setup, profile, application = re.findall(r"```\w+\n(.*?)```", introduction, re.DOTALL)
        (tmp_path / "ca.crt").symlink_to(running.cluster.ca_file)
        (tmp_path / "app.py").write_text(application + CHECKS)
        environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "HOLDFAST_ADDR": address,
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
            "AWS_ENDPOINT_URL": aws.endpoint,  # in place of AWS's own endpoints
            "AWS_ACCESS_KEY_ID": "AKIDOWN",
            "AWS_SECRET_ACCESS_KEY": "own",
            "AWS_DEFAULT_REGION": REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        with administrator(running) as token:
            output = PageShell(tmp_path, "", environment | {"HOLDFAST_TOKEN": token}).run(setup)
        key = dict(re.findall(r"^(\w*access_key\w*) +(\w+)", output, re.MULTILINE))
        profile = profile.replace("HFAK…", key["access_key_id"]).replace("…", key["secret_access_key"])
        assert '"password":"secret"' in PageShell(tmp_path, "", environment).run(f"{profile}python app.py")
