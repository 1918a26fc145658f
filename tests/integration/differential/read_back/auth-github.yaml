mount: auth/github
objects:
  config:
    base: {organization: Example, organization_id: 7}
    beside: {organization: {base_url: $URL}}
    skip:
      base_url: Vault stores an empty one as "/", with which no login works; it is written beside organization
      organization_id: every write has it, and without it a server would ask GitHub
  map/*:
    values: {value: "two, One"}
