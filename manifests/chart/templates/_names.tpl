{{/* The name of the StatefulSet, of the clients' Service and of the Ringhold cluster. */}}
{{- define "ringhold.name" -}}
{{- $name := ternary .Release.Name (printf "%s-ringhold" .Release.Name) (contains "ringhold" .Release.Name) -}}
{{- if or (gt (len $name) 45) (not (regexMatch "^[a-z][a-z0-9-]*$" $name)) -}}
{{- fail (printf "%s can't name Services and CronJobs: use a letter and up to 44 letters, digits and dashes" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "ringhold.clusterSecret" -}}
{{ .Values.clusterSecret.existingSecret | default (printf "%s-cluster-secret" (include "ringhold.name" .)) }}
{{- end }}

{{- define "ringhold.caSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-ca" (include "ringhold.name" .)) }}
{{- end }}

{{- define "ringhold.caCertificateEntry" -}}
{{ empty .Values.tls.existingSecret | ternary "ca.crt" .Values.tls.certificateEntry }}
{{- end }}

{{- define "ringhold.usersSecret" -}}
{{ .Values.users.existingSecret | default (printf "%s-users" (include "ringhold.name" .)) }}
{{- end }}

{{/* Selects the pods of the nodes. */}}
{{- define "ringhold.selector" -}}
app.kubernetes.io/name: ringhold
app.kubernetes.io/instance: {{ include "ringhold.name" . }}
{{- end }}

{{- define "ringhold.labels" -}}
{{ include "ringhold.selector" . }}
app.kubernetes.io/part-of: ringhold
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* Of the chart's own clients: the NetworkPolicy admits them, and Services and the disruption budget ignore them. */}}
{{- define "ringhold.clientLabels" -}}
app.kubernetes.io/name: ringhold-client
app.kubernetes.io/instance: {{ include "ringhold.name" . }}
{{- end }}

{{/* The ports of the processes of a pod, as a JSON list. `suffix` ends the names of its ports, `node` that of its node. */}}
{{- define "ringhold.processes" -}}
{{- $processes := list (dict "suffix" "" "node" "" "grpc" 50051 "http" 50052) -}}
{{- range $number := untilStep 2 (.Values.processes | default 1 | add1 | int) 1 -}}
{{- $grpc := add 50049 (mul 2 $number) -}}
{{- $processes = append $processes (dict "suffix" (printf "-%d" $number) "node" (printf "~%d" $number) "grpc" $grpc "http" (add1 $grpc)) -}}
{{- end -}}
{{ toJson $processes }}
{{- end }}

{{/* The number of pods. If the value is not set, an upgrade keeps the present number. */}}
{{- define "ringhold.replicas" -}}
{{- if kindIs "invalid" .Values.replicas -}}
{{ dig "spec" "replicas" 3 (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ringhold.name" .)) }}
{{- else -}}
{{ .Values.replicas }}
{{- end -}}
{{- end }}
