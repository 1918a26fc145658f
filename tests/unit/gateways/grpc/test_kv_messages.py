"""The custom encoder for batch responses matches protobuf."""

import pytest

from holdfast.core.request import StoredJson
from holdfast.gateways.grpc.kv_messages import failure_in_batch, secret, secret_in_batch
from holdfast.proto.errors import NotFound
from holdfast.proto.v1 import kv_pb2 as pb


def test_encoding_matches_protobuf() -> None:
    metadata = {"version": 3, "created_time": "2026-01-02T03:04:05.000000006Z"}
    texts = [b"{}", *(b'{"a":"%b"}' % (b"x" * size) for size in (1, 50, 100, 110, 120, 16_300, 16_370, 3_000_000))]
    answers = [
        {"data": None if text is None else StoredJson(text), "metadata": metadata | {"custom_metadata": custom}}
        for text in (None, *texts)
        for custom in (None, {"owner": "o" * 200})
    ]
    sent = b"".join(part for answer in answers for part in secret_in_batch(answer, {}))
    results = [pb.BatchGetResponse.Result(secret=secret(answer)) for answer in answers]
    assert sent == pb.BatchGetResponse(results=results).SerializeToString(deterministic=True)


@pytest.mark.parametrize("message", ["", "nothing is there", "é" * 200])
def test_batch_encodes_failed_item(message: str) -> None:
    sent = b"".join(
        [
            *secret_in_batch({"data": {"a": 1}, "metadata": {"version": 1, "created_time": ""}}, None),
            failure_in_batch(NotFound(message)),
        ]
    )
    found, failed = pb.BatchGetResponse.FromString(sent).results
    assert found.secret.data == b'{"a":1}'
    assert (failed.error.reason, failed.error.message) == ("NOT_FOUND", message)
