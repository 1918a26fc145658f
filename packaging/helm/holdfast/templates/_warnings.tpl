{{/* A line for each key that the chart does not know. Takes (list VALUES KNOWN_KEYS PREFIX). */}}
{{- define "holdfast.unknownKeys" -}}
{{- $known := index . 1 -}}
{{- range $key, $value := first . -}}
{{- if not (hasKey $known $key) }}
{{ last $ }}{{ $key }} is not a value of this chart. `helm show values` lists them.
{{- else if and (get $known $key) (kindIs "map" $value) -}}
{{- include "holdfast.unknownKeys" (list $value (get $known $key) (print (last $) $key ".")) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A line for each known value that cannot take effect. */}}
{{- define "holdfast.ineffectiveValues" -}}
{{- range list "ingress" "httpRoute" "tlsRoute" "openshiftRoute" -}}
{{- $route := get $.Values . | default dict -}}
{{- if and $route.enabled (not $route.hosts) }}
{{ . }}.enabled has no effect without {{ . }}.hosts.
{{- end -}}
{{- end -}}
{{- with .Values.service -}}
{{- if and .loadBalancerSourceRanges (ne .type "LoadBalancer") }}
service.loadBalancerSourceRanges has no effect unless service.type is LoadBalancer.
{{- end -}}
{{- if and .externalTrafficPolicy (eq .type "ClusterIP") }}
service.externalTrafficPolicy has no effect while service.type is ClusterIP.
{{- end -}}
{{- end -}}
{{- with .Values.autoUnseal -}}
{{- if and (or .key .credentials) (not .type) }}
autoUnseal has no effect without autoUnseal.type.
{{- end -}}
{{- end -}}
{{- $config := include "holdfast.mergedConfig" . | fromYaml -}}
{{- $seal := $config.seal | default dict -}}
{{- if and $config.initialize (not (and $seal.provider_keys (eq (toString $seal.on_quorum_return) "auto"))) }}
initialize has no effect without autoUnseal: the pods of a new cluster would wait.
{{- end -}}
{{- with .Values.tls -}}
{{- if and .existingSecret (or .issuerRef .extraDnsNames) }}
tls.issuerRef and tls.extraDnsNames have no effect with tls.existingSecret.
{{- end -}}
{{- end -}}
{{- $missing := include "holdfast.missingDnsNames" . -}}
{{- if and $missing (not (include "holdfast.hasCaKey" .)) }}
The certificate lacks {{ $missing }} (from tls.extraDnsNames or a route), and its CA's key is not stored. Set tls.existingSecret or tls.issuerRef.
{{- end -}}
{{- end -}}

{{/* Both kinds of lines. With `strict`, they fail the rendering. A parent chart sets `global` and often `enabled`. */}}
{{- define "holdfast.warnings" -}}
{{- $values := omit .Values "global" (ternary "enabled" "" (contains "/charts/" .Template.BasePath)) -}}
{{- $unknown := include "holdfast.unknownKeys" (list $values (.Files.Get "files/keys.yaml" | fromYaml) "") -}}
{{- $warnings := print $unknown (include "holdfast.ineffectiveValues" .) -}}
{{- if and $warnings .Values.strict -}}
{{- fail (print "some values would be ignored. Correct them, or set strict=false:" $warnings) -}}
{{- end -}}
{{ trim $warnings }}
{{- end -}}
