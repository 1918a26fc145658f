# See docs/operations/kubernetes.md.

strict: true  # a value that is unknown or cannot take effect is an error; false makes it a warning

image:
  repository: ""  # required: build packaging/Containerfile and push it to your registry
  tag: ""  # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []  # names of Secrets

fullnameOverride: ""  # the name of the StatefulSet and the Service, such as "vault"
clusterDomain: cluster.local
bindAddress: 0.0.0.0  # "[::]" in an IPv6 cluster

replicas: 3  # lower this by one at a time, and remove each stopped member from the Raft cluster

ui: true  # serve the web UI at /ui/ on port 8200

clusterSecret:
  # A Secret whose key "secret" holds at least 32 random characters. Pods need it to join and to authenticate each other.
  # By default the chart generates it.
  existingSecret: ""

tls:
  # The certificate for clients and for the metrics port: a Secret with tls.crt, tls.key and ca.crt. By default Helm
  # generates a CA and a certificate that are valid for ten years.
  existingSecret: ""
  issuerRef: {}  # have cert-manager issue the certificate, such as {kind: ClusterIssuer, name: internal}
  extraDnsNames: []  # further names for a generated or issued certificate
  disableForClients: false  # serve clients plain HTTP; pods still use mutual TLS with each other

autoUnseal:
  type: ""  # awskms, azurekeyvault, gcpckms, transit or pkcs11; empty means that each pod is unsealed with key shares
  key: {}  # the provider's key, such as {key_id: alias/holdfast, region: eu-central-1}
  credentials: {}  # such as {token_file: /etc/holdfast/secrets/transit/token}; empty for workload identity

# The `initialize` section of node.yaml, with which a new cluster initializes and configures itself. Needs autoUnseal.
initialize: {}

# Further node.yaml settings, merged over those of the chart.
config: {}
extraSecrets: []  # names of Secrets, each mounted at /etc/holdfast/secrets/NAME
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
extraInitContainers: []  # for example to copy plugins; each has the securityContext below unless it sets its own
extraContainers: []  # sidecars, such as a log shipper; they get the securityContext in the same way

storage:
  size: 10Gi
  storageClassName: ""  # default: the cluster's default class

auditStorage:
  enabled: false  # a volume named "audit" for each pod, with a file audit device; cannot change after installation
  size: 10Gi
  storageClassName: ""

backups:  # scheduled snapshots; set target or existingClaim
  target: ""  # s3://BUCKET/PREFIX; further settings go into config.snapshots
  existingClaim: ""  # a ReadWriteMany PersistentVolumeClaim, mounted at /var/backups/holdfast
  interval: 24h
  keep: 14

resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 2Gi}

updateStrategy: RollingUpdate  # a Job replaces outdated pods; with OnDelete, you delete them yourself
minReadySeconds: 15  # longer than autopilot's server_stabilization_time
preStopSeconds: 5  # how long a terminating pod keeps serving, while Services stop routing to it

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 8200
  runAsGroup: 8200
  fsGroup: 8200
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
oneReplicaPerNode: true  # false allows several pods on one machine, for a trial
affinity: {}  # added to the rule of oneReplicaPerNode
topologySpreadConstraints: []  # default: spread over zones where possible

serviceAccount:
  annotations: {}  # for workload identity, such as eks.amazonaws.com/role-arn
  authDelegator: true  # lets the kubernetes auth method review tokens and read service accounts

service:
  type: ClusterIP
  annotations: {}
  loadBalancerSourceRanges: []  # with the type LoadBalancer
  externalTrafficPolicy: ""  # with the type LoadBalancer or NodePort; Local preserves the clients' addresses

# Access from outside. Each of the four needs hosts, such as [vault.example.com].
ingress:  # terminates TLS
  enabled: false
  hosts: []
  className: ""
  tlsSecret: ""  # the certificate for the hosts; default: the controller's own
  annotations: {}
httpRoute:  # Gateway API; terminates TLS
  enabled: false
  hosts: []
  parentRefs: []  # such as [{name: public, namespace: gateways, sectionName: https}]
  caConfigMap: ""  # a ConfigMap with the pods' CA as ca.crt; required unless tls.disableForClients is set
tlsRoute:  # Gateway API; passes TLS through
  enabled: false
  hosts: []
  parentRefs: []
openshiftRoute:  # passes TLS through
  enabled: false
  hosts: []

networkPolicy:
  enabled: true
  clientsFrom: []  # NetworkPolicy peers that may reach port 8200; empty allows all
  metricsFrom:  # peers that may reach port 8202, which needs no token
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  replicationFrom: []  # peers that may reach port 8201 besides the cluster's own pods
  egress: []  # egress rules; if set, only these, DNS and the other pods are allowed

serviceMonitor:
  enabled: false  # needs the Prometheus Operator
  interval: 30s
  labels: {}

prometheusRule:
  enabled: false  # the alert rules; they cover every Holdfast cluster that the Prometheus server scrapes
  labels: {}
