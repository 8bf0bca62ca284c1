"""What clients and nodes must agree on beyond the protobuf definitions: frames, tokens, statuses and pages."""
