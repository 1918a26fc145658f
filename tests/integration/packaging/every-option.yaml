# Values that enable every part of the chart that can be combined.
strict: true
image: {repository: registry.example.com/holdfast, tag: "1", pullSecrets: [registry]}
bindAddress: "[::]"
ui: false
tls: {issuerRef: {name: internal}, extraDnsNames: [vault.example.com]}
autoUnseal: {type: awskms, key: {key_id: alias/holdfast, region: eu-central-1}}
config: {api: {x_forwarded_for_authorized_addrs: [10.0.0.0/8]}}
extraSecrets: [transit]
extraEnv: [{name: AWS_REGION, value: eu-central-1}]
extraVolumes: [{name: plugins, emptyDir: {}}]
extraVolumeMounts: [{name: plugins, mountPath: /plugins}]
extraInitContainers: [{name: plugins, image: registry.example.com/plugins}]
extraContainers: [{name: logs, image: registry.example.com/logs, volumeMounts: [{name: audit, mountPath: /audit}]}]
storage: {storageClassName: fast}
auditStorage: {enabled: true, storageClassName: slow}
backups: {existingClaim: backups, interval: 6h, keep: 28}
podAnnotations: {a: b}
podLabels: {a: b}
nodeSelector: {a: b}
tolerations: [{operator: Exists}]
priorityClassName: system-cluster-critical
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack, labelSelector: {matchLabels: {a: b}}}]
topologySpreadConstraints: [{topologyKey: rack, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
serviceAccount: {annotations: {a: b}}
service: {type: LoadBalancer, annotations: {a: b}, loadBalancerSourceRanges: [10.0.0.0/8], externalTrafficPolicy: Local}
ingress:
  enabled: true
  hosts: [ingress.example.com]
  className: public
  tlsSecret: public
  annotations: {cert-manager.io/issuer: public}
httpRoute: {enabled: true, hosts: [http.example.com], parentRefs: [{name: public}], caConfigMap: ca}
tlsRoute: {enabled: true, hosts: [tls.example.com], parentRefs: [{name: public}]}
openshiftRoute: {enabled: true, hosts: [openshift.example.com]}
networkPolicy: {clientsFrom: [{podSelector: {}}], replicationFrom: [{podSelector: {}}], egress: [{to: [{podSelector: {}}]}]}
serviceMonitor: {enabled: true, labels: {release: prometheus}}
prometheusRule: {enabled: true, labels: {release: prometheus}}
