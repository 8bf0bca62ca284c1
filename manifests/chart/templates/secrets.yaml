{{- /* Each is generated once. Like the volumes, which are useless without them, they outlast the release. */}}
{{- define "ringhold.keptSecret" -}}
{{- $root := index . 0 -}}
{{- $name := index . 1 -}}
{{- $present := (lookup "v1" "Secret" $root.Release.Namespace $name).data | default dict -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "ringhold.labels" $root | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data: {{- merge $present (index . 2) | toYaml | nindent 2 }}
{{- end }}

{{- include "ringhold.checkLookups" . }}

{{- if not .Values.clusterSecret.existingSecret }}
---
{{ include "ringhold.keptSecret" (list . (include "ringhold.clusterSecret" .) (dict "cluster-secret" (randAlphaNum 64 | b64enc))) }}
{{- end }}

{{- if and .Values.users.enabled (not .Values.users.existingSecret) }}
{{- $tokens := dict }}
{{- range list "admin" "backup" "metrics" }}
{{- $_ := set $tokens . (randAlphaNum 43 | printf "rh_%s" | b64enc) }}
{{- end }}
---
{{ include "ringhold.keptSecret" (list . (include "ringhold.usersSecret" .) $tokens) }}
{{- end }}

{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $ca := genCA (printf "Ringhold CA %s" (include "ringhold.name" .)) 3650 }}
{{- $files := dict "ca.crt" ($ca.Cert | b64enc) "ca.key" ($ca.Key | b64enc) }}
{{- $secret := include "ringhold.keptSecret" (list . (include "ringhold.caSecret" .) $files) }}
---
{{ $secret }}
---
# For clients, which must not see the key.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ringhold.caSecret" . }}
  labels: {{- include "ringhold.labels" . | nindent 4 }}
data:
  ca.crt: {{ index (fromYaml $secret).data "ca.crt" | b64dec | quote }}
{{- end }}
