{{- $scheme := ternary "http" "https" .Values.tls.disableForClients -}}
# Routes to ready pods: those that are unsealed and know a leader. Each serves reads and forwards writes.
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  {{- if and .Values.service.loadBalancerSourceRanges (eq .Values.service.type "LoadBalancer") }}
  loadBalancerSourceRanges: {{ toJson .Values.service.loadBalancerSourceRanges }}
  {{- end }}
  {{- if and .Values.service.externalTrafficPolicy (ne .Values.service.type "ClusterIP") }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector:
    {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: {{ $scheme }}, port: 8200, targetPort: api}
---
# Names every pod, ready or not, because sealed pods take part in Raft and new pods have to find the others.
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "-internal") | nindent 2 }}
    app.kubernetes.io/component: internal
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: {{ $scheme }}, port: 8200, targetPort: api}
    - {name: tcp-cluster, port: 8201, targetPort: cluster}
    - {name: https-metrics, port: 8202, targetPort: metrics}
{{- if and .Values.tls.disableForClients (or (.Values.ingress).enabled (.Values.httpRoute).enabled) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "-grpc") | nindent 2 }}
  annotations: {traefik.ingress.kubernetes.io/service.serversscheme: h2c}
spec:
  selector:
    {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - {name: grpc, port: 8200, targetPort: api, appProtocol: kubernetes.io/h2c}
{{- end }}
