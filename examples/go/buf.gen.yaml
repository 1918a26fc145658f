version: v2
clean: true
managed:
  enabled: true
  override:
    # In your own module, replace holdfast.example/client with its path, here and below.
    - file_option: go_package
      value: holdfast.example/client/gen/holdfastv1
plugins:
  - local: [go, tool, protoc-gen-go]
    out: gen
    opt: module=holdfast.example/client/gen
  - local: [go, tool, protoc-gen-go-grpc]
    out: gen
    opt: module=holdfast.example/client/gen
