{{/* Refuses settings with which a node would not start. `make reference` writes settings.json. */}}
{{- define "ringhold.checkSettings" -}}
{{- /* A later release may have further settings and wider ranges. */ -}}
{{- $release := regexFind "^v?(0|[1-9][0-9]{0,2})(\\.(0|[1-9][0-9]{0,2})){2}" .Values.image.tag -}}
{{- $isImageNewer := and $release (semverCompare (printf ">%s" .Chart.AppVersion) $release) -}}
{{- $rules := .Files.Get "settings.json" | fromJson -}}
{{- range $name, $value := .Values.settings -}}
  {{- $text := kindIs "string" $value | ternary $value (toJson $value) -}}
  {{- $rule := get $rules (replace "__" "." $name) -}}
  {{- /* A node ignores an empty variable, and only the kubelet knows the value of a reference. */ -}}
  {{- if and $text (not (contains "$(" $text)) (not $isImageNewer) -}}
    {{- if not (kindIs "map" $rule) -}}
      {{- fail (printf "settings.%s is not a setting: see docs/reference/configuration.md" $name) -}}
    {{- end -}}
    {{- $number := $text | trim | replace "_" "" -}}
    {{- if $rule.unit_ms -}}
      {{- with include "ringhold.milliseconds" $text -}}
        {{- $number = divf . $rule.unit_ms | toString -}}
      {{- end -}}
    {{- end -}}
    {{- $isNumber := regexMatch "^[-+]?[0-9.]+([eE][-+]?[0-9]+)?$" $number -}}
    {{- $isTooLow := and (hasKey $rule "minimum") (or (not $isNumber) (lt (float64 $number) $rule.minimum)) -}}
    {{- $isTooHigh := and (hasKey $rule "maximum") (gt (float64 $number) $rule.maximum) -}}
    {{- $isNoChoice := and $rule.enum (not (has $text $rule.enum)) -}}
    {{- if or $isTooLow $isTooHigh $isNoChoice -}}
      {{- fail (printf "settings.%s must be %s, not %s" $name $rule.allowed $text) -}}
    {{- end -}}
    {{- if and (eq $name "partitions") (not (regexMatch "^10*$" (printf "%b" (float64 $number | int64)))) -}}
      {{- fail (printf "settings.partitions must be a power of two, not %s" $text) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* The milliseconds of a duration such as 1m30s, as core/text/durations.py reads it. Empty for anything else. */}}
{{- define "ringhold.milliseconds" -}}
{{- $part := "[0-9]{1,8}(\\.[0-9]{1,6})?(ms|[smhd])" -}}
{{- if regexMatch (printf "^(%s){1,5}$" $part) . -}}
  {{- $units := dict "ms" 1 "s" 1e3 "m" 6e4 "h" 36e5 "d" 864e5 -}}
  {{- $sum := 0 -}}
  {{- range regexFindAll $part . -1 -}}
    {{- $unit := regexFind "[a-z]+" . -}}
    {{- $sum = addf $sum (mulf (trimSuffix $unit .) (get $units $unit)) -}}
  {{- end -}}
  {{- $sum -}}
{{- end -}}
{{- end }}

{{/*
Refuses to generate Secrets where the present ones can't be looked up. Each rendering would replace them, and cut off
the clients and every pod that restarts. A list is the one lookup that has a result even in a namespace yet to be made.
*/}}
{{- define "ringhold.checkLookups" -}}
{{- $missing := list -}}
{{- range $name, $isUsed := dict "clusterSecret" true "tls" .Values.tls.enabled "users" .Values.users.enabled -}}
  {{- if and $isUsed (not (get $.Values $name).existingSecret) -}}
    {{- $missing = append $missing (printf "%s.existingSecret" $name) -}}
  {{- end -}}
{{- end -}}
{{- if and $missing (not .Values.renderedOnce) (not (lookup "v1" "Secret" .Release.Namespace "")) -}}
  {{- $cause := "this rendering can't look up the cluster's Secrets, as in Argo CD or `helm template`, so each one would replace them" -}}
  {{- $advice := "see docs/operate/kubernetes.md, \"Secrets and Argo CD\". To preview the chart, add --dry-run=server or --set renderedOnce=true" -}}
  {{- fail (printf "%s. Supply your own with %s: %s" $cause (join ", " $missing) $advice) -}}
{{- end -}}
{{- end }}

{{/* Not empty if the nodes admit remote clients without a token or a certificate. A test compares this with a node. */}}
{{- define "ringhold.isOpen" -}}
{{- $values := dict -}}
{{- range concat (include "ringhold.nodeVariables" . | fromYamlArray) (.Values.extraEnv | default list) -}}
  {{- $_ := set $values .name (toString .value) -}}
{{- end -}}
{{- $needsCertificate := regexMatch "^(?i)(1|t|true|y|yes|on)$" (get $values "RINGHOLD_TLS_CLIENT_AUTH") -}}
{{- if and (has (get $values "RINGHOLD_TRUST") (list "gateway" "everyone")) (not .Values.users.enabled) (not $needsCertificate) -}}
open
{{- end -}}
{{- end }}

{{/* The bytes of a Kubernetes quantity, such as 1.5Gi, 500M or 1e9. */}}
{{- define "ringhold.bytes" -}}
{{- $text := toString . -}}
{{- $suffix := regexFind "[a-zA-Z]+$" $text -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 -}}
{{- mulf (trimSuffix $suffix $text) (get $units $suffix) | int64 -}}
{{- end }}

{{/*
Refuses more processes than the memory budget can hold. Helm can't call count_processes in node/process/division.py, so
a test compares this copy with it. Without a limit, or with a variable in extraEnv, only the pod knows its budget.
*/}}
{{- define "ringhold.checkMemory" -}}
{{- $processes := .Values.processes | default 1 | int64 -}}
{{- $needed := mul $processes 256 1024 1024 -}}
{{- $limit := include "ringhold.bytes" ((.Values.resources.limits | default dict).memory | default 0) | int64 -}}
{{- $budget := div (mul $limit 3) 4 -}}
{{- $advice := printf "resources.limits.memory to %dGi" $processes -}}
{{- with .Values.settings.memory_bytes -}}
  {{- $budget = toString . | replace "_" "" | float64 | int64 -}}
  {{- $advice = "settings.memory_bytes" -}}
{{- end -}}
{{- range .Values.extraEnv -}}
  {{- if eq .name "RINGHOLD_MEMORY_BYTES" -}}
    {{- $budget = 0 -}}
  {{- end -}}
{{- end -}}
{{- if and (gt $processes 1) (gt $budget 0) (lt $budget $needed) -}}
  {{- $sizes := printf "%d MiB, but it is %d MiB" (div $needed 1048576) (div $budget 1048576) -}}
  {{- fail (printf "%d processes need a memory budget of %s. Raise %s, or lower processes" $processes $sizes $advice) -}}
{{- end -}}
{{- end }}
