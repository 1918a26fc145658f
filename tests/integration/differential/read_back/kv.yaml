mount: kv
objects:
  sample:
    base: {Key: Value}
