- requests: [GET */data/*]
  fields: [data.data is empty for null]
  difference: A KV version that was written with `data` set to `null` reads as `{}`.
  reason: "Necessity: the gRPC API serves the same version, and can represent only an object."
