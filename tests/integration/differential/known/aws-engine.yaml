- requests: ["* aws/static-roles/*"]
  fields: [data.id]
  difference: The IAM user's unique ID is omitted.
  reason: A static role identifies its user by name.
