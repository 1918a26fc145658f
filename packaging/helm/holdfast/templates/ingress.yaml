{{- with .Values.ingress }}
{{- if and .enabled .hosts }}
{{- $ingress := . }}
{{- /* gRPC has its own Ingress, because controllers choose the protocol to the pods for a whole Ingress or Service. */}}
{{- range $grpc := list false true }}
{{- $protocol := print (ternary "GRPC" "HTTP" $grpc) (ternary "" "S" $.Values.tls.disableForClients) }}
{{- $annotations := dict "nginx.ingress.kubernetes.io/proxy-body-size" "0" }}
{{- range $key, $value := $ingress.annotations | default dict }}
{{- /* Only one Ingress can own a certificate. */}}
{{- if not (and $grpc (regexMatch "^(cert-manager.io/|kubernetes.io/tls-acme)" $key)) }}
{{- $_ := set $annotations $key $value }}
{{- end }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "holdfast.metadata" (list $ (ternary "-grpc" "" $grpc)) | nindent 2 }}
  annotations: {{ set $annotations "nginx.ingress.kubernetes.io/backend-protocol" $protocol | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: {{ toJson $ingress.hosts }}
      {{- with $ingress.tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    {{- range $ingress.hosts }}
    - host: {{ quote . }}
      http:
        paths:
          {{- range ternary (list "/holdfast.v1." "/grpc.") (list "/") $grpc }}
          - path: {{ . }}
            pathType: {{ ternary "ImplementationSpecific" "Prefix" $grpc }}
            backend:
              service: {name: {{ include (ternary "holdfast.grpcService" "holdfast.name" $grpc) $ }}, port: {number: 8200}}
          {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
