{{/* Takes a list: the chart's own fields, and those of a value, which replace them. A null removes a field. */}}
{{- define "ringhold.withValue" -}}
{{- $fields := first . -}}
{{- range $name, $value := last . | default dict -}}
{{- $fields = ternary (omit $fields $name) (set $fields $name $value) (kindIs "invalid" $value) -}}
{{- end -}}
{{ toJson $fields }}
{{- end }}

{{/* What all pods have. With ringhold.container, it meets the Pod Security Standard "restricted". */}}
{{- define "ringhold.pod" -}}
enableServiceLinks: false
{{- $own := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- /* `--reuse-values` from 0.7.0 or earlier lacks the defaults of all three, though the user may have set some. */}}
{{- if lt (pick .Values "podSecurityContext" "containerSecurityContext" "probes" | len) 3 }}
{{- $own = merge $own (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) }}
{{- end }}
securityContext: {{ include "ringhold.withValue" (list $own .Values.podSecurityContext) }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* Takes a list: the root context and the name of the template with the chart's own labels. */}}
{{- define "ringhold.podLabels" -}}
{{- $root := first . -}}
{{- $labels := include (last .) $root | fromYaml -}}
{{- range $name, $value := $root.Values.podLabels -}}
{{- if hasKey $labels $name -}}
{{- fail (printf "podLabels can't set %s, by which the chart selects its pods" $name) -}}
{{- end -}}
{{- $_ := set $labels $name $value -}}
{{- end -}}
{{ toJson $labels }}
{{- end }}

{{/* Takes a list: the chart's own variables as YAML, and an extraEnv, which comes last so that it can refer to them. */}}
{{- define "ringhold.variables" -}}
{{- $variables := first . | fromYamlArray -}}
{{- range $extra := last . -}}
{{- range $variables -}}
{{- if eq .name $extra.name -}}
{{- fail (printf "extraEnv can't set %s, which has a value already" .name) -}}
{{- end -}}
{{- end -}}
{{- $variables = append $variables $extra -}}
{{- end -}}
{{ toYaml $variables }}
{{- end }}

{{- define "ringhold.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- $own := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext: {{ include "ringhold.withValue" (list $own .Values.containerSecurityContext) }}
{{- end }}

{{/* The certificate of the CA, without its key. */}}
{{- define "ringhold.caVolume" -}}
- name: ca
  secret:
    secretName: {{ include "ringhold.caSecret" . }}
    items:
      - { key: {{ include "ringhold.caCertificateEntry" . | quote }}, path: ca.crt }
{{- end }}

{{/* The next three connect a container to the cluster. */}}
{{- define "ringhold.clientVariables" -}}
- { name: RINGHOLD_ENDPOINTS, value: "{{ include "ringhold.name" . }}:50051" }
{{- if .Values.tls.enabled }}
- { name: RINGHOLD_TLS_CA_FILE, value: /run/secrets/ringhold-ca/ca.crt }
{{- end }}
{{- if .Values.users.enabled }}
- { name: RINGHOLD_TOKEN_FILE, value: /run/secrets/ringhold-user/token }
{{- end }}
{{- end }}

{{- define "ringhold.clientMounts" -}}
- { name: scratch, mountPath: /tmp }
{{- if .Values.tls.enabled }}
- { name: ca, mountPath: /run/secrets/ringhold-ca, readOnly: true }
{{- end }}
{{- if .Values.users.enabled }}
- { name: user, mountPath: /run/secrets/ringhold-user, readOnly: true }
{{- end }}
{{- end }}

{{/* Takes a list: the root context and the name of a user. */}}
{{- define "ringhold.clientVolumes" -}}
{{- $root := first . -}}
- { name: scratch, emptyDir: {} }
{{- if $root.Values.tls.enabled }}
{{ include "ringhold.caVolume" $root }}
{{- end }}
{{- if $root.Values.users.enabled }}
- name: user
  secret:
    secretName: {{ include "ringhold.usersSecret" $root }}
    defaultMode: 0400
    items:
      - { key: {{ last . }}, path: token }
{{- end }}
{{- end }}
