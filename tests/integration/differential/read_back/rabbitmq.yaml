mount: rabbitmq
objects:
  config/lease: {}
  roles/sample:
    base: {tags: management}
    values:
      vhosts: '{"/": {"read": ".*"}}'
      vhost_topics: '{"/": {"amq.topic": {"write": ".*"}}}'
