{{/* The names in the API certificate, as a JSON list. */}}
{{- define "holdfast.dnsNames" -}}
{{- $name := include "holdfast.name" . -}}
{{- $service := printf "%s.%s" $name .Release.Namespace -}}
{{- $names := list $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) -}}
{{- $names = append $names (printf "*.%s" (include "holdfast.internalDomain" .)) -}}
{{- range compact (list .Values.tlsRoute .Values.openshiftRoute) -}}
{{- if and .enabled .hosts -}}
{{- $names = concat $names .hosts -}}
{{- end -}}
{{- end -}}
{{- concat $names (.Values.tls.extraDnsNames | default list) | uniq | toJson -}}
{{- end -}}

{{/* The names that the certificate from the installation lacks. Helm cannot parse it, so this searches its DER encoding. */}}
{{- define "holdfast.missingDnsNames" -}}
{{- if not (or .Values.tls.existingSecret .Values.tls.issuerRef) -}}
{{- with lookup "v1" "Secret" .Release.Namespace (print (include "holdfast.name" .) "-tls") -}}
{{- $pem := index (get .data "tls.crt" | b64dec | splitList "-----") 2 -}}
{{- $der := nospace $pem | b64dec | printf "% x" -}}
{{- $missing := list -}}
{{- range include "holdfast.dnsNames" $ | fromJsonArray -}}
{{- if not (regexMatch (printf "82 (81 )?%02x % x" (len .) .) $der) -}}
{{- $missing = append $missing . -}}
{{- end -}}
{{- end -}}
{{ join ", " $missing }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the key of that certificate's CA is stored. */}}
{{- define "holdfast.hasCaKey" -}}
{{- $name := include "holdfast.name" . -}}
{{- $stored := dig "data" "tls.crt" "" (lookup "v1" "Secret" .Release.Namespace (print $name "-tls-ca")) -}}
{{- $used := dig "data" "ca.crt" "" (lookup "v1" "Secret" .Release.Namespace (print $name "-tls")) -}}
{{- if and $stored (eq $stored $used) }}true{{ end -}}
{{- end -}}

{{/* The Secret with the pods' certificate. A generated one is immutable, so further names need another Secret. */}}
{{- define "holdfast.tlsSecret" -}}
{{- if .Values.tls.existingSecret -}}
{{ .Values.tls.existingSecret }}
{{- else if .Values.tls.issuerRef -}}
{{ include "holdfast.name" . }}-issued-tls
{{- else if and (include "holdfast.missingDnsNames" .) (include "holdfast.hasCaKey" .) -}}
{{ include "holdfast.name" . }}-tls-{{ include "holdfast.dnsNames" . | sha256sum | trunc 8 }}
{{- else -}}
{{ include "holdfast.name" . }}-tls
{{- end -}}
{{- end -}}
