mount: kv-v2
known: [kv]
objects:
  config:
    values: {max_versions: 5000, cas_required: false}
  data/sample:
    base: {data: {Key: Value}}
    values: {options: {}}
  metadata/sample:
    base: {cas_required: false}
    values: {max_versions: 5000, cas_required: true}
