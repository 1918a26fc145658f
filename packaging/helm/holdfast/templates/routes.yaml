{{- $name := include "holdfast.name" . }}
{{- if and .Values.tls.disableForClients (or (.Values.tlsRoute).enabled (.Values.openshiftRoute).enabled) }}
{{- fail "tlsRoute and openshiftRoute pass TLS through to the pods, so they cannot be combined with tls.disableForClients" }}
{{- end }}

{{- with .Values.httpRoute }}
{{- if and .enabled .hosts }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  {{- include "holdfast.metadata" (list $ "") | nindent 2 }}
spec:
  parentRefs: {{ .parentRefs | default "" | required "httpRoute.parentRefs is required: name a Gateway" | toJson }}
  hostnames: {{ toJson .hosts }}
  rules:
    # Not a GRPCRoute, which a Gateway may reject if an HTTPRoute has the same host.
    - matches:
        - headers: [{name: content-type, value: application/grpc}]
        - headers: [{name: content-type, value: application/grpc+proto}]
      backendRefs: [{name: {{ include "holdfast.grpcService" $ }}, port: 8200}]
    - backendRefs: [{name: {{ $name }}, port: 8200}]
{{- if not $.Values.tls.disableForClients }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata:
  {{- include "holdfast.metadata" (list $ "") | nindent 2 }}
spec:
  targetRefs: [{group: "", kind: Service, name: {{ $name }}}]
  validation:
    hostname: {{ $name }}.{{ $.Release.Namespace }}.svc
    caCertificateRefs:
      - group: ""
        kind: ConfigMap
        name: {{ required "httpRoute.caConfigMap is required: the Gateway needs the CA to verify the pods" .caConfigMap | quote }}
{{- end }}
{{- end }}
{{- end }}

{{- with .Values.tlsRoute }}
{{- if and .enabled .hosts }}
---
apiVersion: gateway.networking.k8s.io/{{ ternary "v1" "v1alpha2" ($.Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/TLSRoute") }}
kind: TLSRoute
metadata:
  {{- include "holdfast.metadata" (list $ "") | nindent 2 }}
spec:
  parentRefs: {{ .parentRefs | default "" | required "tlsRoute.parentRefs is required: name a Gateway" | toJson }}
  hostnames: {{ toJson .hosts }}
  rules:
    - backendRefs: [{name: {{ $name }}, port: 8200}]
{{- end }}
{{- end }}

{{- if (.Values.openshiftRoute).enabled }}
{{- range $index, $host := .Values.openshiftRoute.hosts }}
---
apiVersion: route.openshift.io/v1
kind: Route
metadata:
  {{- include "holdfast.metadata" (list $ (printf "-%d" $index)) | nindent 2 }}
spec:
  host: {{ quote $host }}
  to: {kind: Service, name: {{ $name }}}
  port: {targetPort: https}
  tls: {termination: passthrough}
{{- end }}
{{- end }}
