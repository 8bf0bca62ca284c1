"""The table of mutations agrees with kv.proto."""

from typing import get_args

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.gateway.mutations import MUTATIONS, MutationRequest, MutationResponse


def test_each_mutation_of_a_batch_has_its_row() -> None:
    """The row names its field and its response, and has all fields of that response which are its own."""
    operations, results = kv_pb2.Operation.DESCRIPTOR.fields_by_name, kv_pb2.OperationResult.DESCRIPTOR.fields_by_name
    assert {each.field for each in MUTATIONS.values()} == set(operations) - {"get"}
    assert set(MUTATIONS) == set(get_args(MutationRequest))
    assert {each.response for each in MUTATIONS.values()} == set(get_args(MutationResponse))
    for request, mutation in MUTATIONS.items():
        response = mutation.response.DESCRIPTOR
        assert operations[mutation.field].message_type is request.DESCRIPTOR
        assert results[mutation.field].message_type is response
        assert set(mutation.results) == set(response.fields_by_name) - {"version", "header", "previous", "record"}
