{{- with .Values.networkPolicy }}
{{- if .enabled }}
{{- $pods := dict "matchLabels" (include "holdfast.selector" $ | fromYaml) }}
{{- $members := list (dict "podSelector" $pods) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "holdfast.metadata" (list $ "") | nindent 2 }}
spec:
  podSelector: {{ toJson $pods }}
  policyTypes: [Ingress{{ if .egress }}, Egress{{ end }}]
  ingress:
    - ports: [{port: 8200}]
      {{- if .clientsFrom }}
      from: {{ concat $members .clientsFrom | toJson }}
      {{- end }}
    - ports: [{port: 8201}]
      from: {{ concat $members .replicationFrom | toJson }}
    - ports: [{port: 8202}]
      from: {{ concat $members .metricsFrom | toJson }}
  {{- if .egress }}
  egress:
    - to: {{ toJson $members }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    {{- toYaml .egress | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
