"""The variables of OpenTelemetry. tests/cluster/commands/test_diagnosis.py has real traces."""

import pytest

from ringhold.core.host.tracing import chosen_protocol


@pytest.mark.parametrize(
    ("for_traces", "for_all", "chosen", "warnings"),
    [
        ("", "", "http/protobuf", 0),
        ("", "GRPC", "grpc", 0),
        ("HTTP/PROTOBUF", "grpc", "http/protobuf", 0),
        ("", "http/json", "http/protobuf", 1),
        ("http/json", "grpc", "grpc", 1),
    ],
)
def test_a_protocol_has_any_case_and_an_unknown_one_is_ignored(
    for_traces, for_all, chosen, warnings, monkeypatch, caplog
):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", for_traces)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_PROTOCOL", for_all)
    assert (chosen_protocol(), len(caplog.records)) == (chosen, warnings)
