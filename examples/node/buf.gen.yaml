# `buf generate` writes the stubs into gen/. Errors have an ErrorInfo, whose contract is Google's.
version: v2
clean: true
inputs:
  - directory: ../../api/proto
    paths: [../../api/proto/ringhold/v1]
  - proto_file: node_modules/google-proto-files/google/rpc/error_details.proto
plugins:
  - local: node_modules/.bin/protoc-gen-es
    out: gen
