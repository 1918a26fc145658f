- requests: [PUT sys/leases/renew]
  fields: [status]
  difference: >
    A lease does not renew if its database role has left `allowed_roles`, or if its `aws` role is deleted or issues no
    IAM users.
  reason: "Security: withdrawing a role must end the access that it gave."
