version: v2
clean: true
# These options rename classes, so they must not be set in the .proto files. Without this section, messages are
# nested classes such as holdfast.v1.Kv.GetRequest.
managed:
  enabled: true
  override:
    - file_option: java_package
      value: holdfast.v1
    - file_option: java_multiple_files
      value: true
plugins:
  - protoc_builtin: java
    protoc_path: build/protoc
    out: gen
  - local: build/protoc-gen-grpc-java
    out: gen
