mount: auth/token
objects:
  roles/sample:
    base: {orphan: true, renewable: false}
    values: {allowed_policies_glob: [Team-*], disallowed_policies_glob: [Admin-*]}
