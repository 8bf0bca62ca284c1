# `buf generate` writes the stubs into gen/.
version: v2
clean: true
inputs:
  - directory: ../../api/proto
    paths: [../../api/proto/api, ../../api/proto/ringhold/v1]
plugins:
  - local: [go, tool, protoc-gen-go]
    out: gen
  - local: [go, tool, protoc-gen-go-grpc]
    out: gen
