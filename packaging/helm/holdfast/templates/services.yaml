{{- $scheme := ternary "http" "https" .Values.tls.disableForClients -}}
# Routes to ready pods: those that are unsealed and know a leader. Each serves reads and forwards writes.
apiVersion: v1
kind: Service
metadata:
  {{- include "holdfast.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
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
