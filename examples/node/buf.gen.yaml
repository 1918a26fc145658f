version: v2
clean: true
plugins:
  - local: node_modules/.bin/protoc-gen-ts_proto
    out: gen
    opt:
      - outputServices=grpc-js
      - env=node
      - forceLong=bigint # a revision may not fit in a number
