mount: cubbyhole
objects:
  sample:
    base: {Key: Value}
