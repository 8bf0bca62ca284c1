{{/* What a pod needs to open the backups. */}}
{{- define "ringhold.destinationVariables" -}}
{{- $backup := .Values.backup -}}
- { name: BACKUPS, value: {{ $backup.s3.url | default (printf "/backups/%s" (include "ringhold.name" .)) | quote }} }
{{- if $backup.keySecret }}
- { name: RINGHOLD_BACKUP_KEY_FILE, value: /run/secrets/ringhold-backup/key }
{{- end }}
{{- if and $backup.s3.url $backup.s3.endpoint }}
- { name: AWS_ENDPOINT_URL, value: {{ quote $backup.s3.endpoint }} }
{{- end }}
{{- if and $backup.s3.url $backup.s3.region }}
- { name: AWS_DEFAULT_REGION, value: {{ quote $backup.s3.region }} }
{{- end }}
{{- end }}

{{/* Pruning follows a failed backup too, or the remains of such runs would fill the destination for good. */}}
{{- define "ringhold.backupScript" -}}
trap 'kill $!; wait; exit 143' TERM # the shell is process 1, and passes no signal on by itself
ringhold backup create "$BACKUPS" --resume{{ if .Values.backup.incremental }} --incremental{{ end }} $CREATE_FLAGS &
wait $!
created=$?
ringhold backup prune "$BACKUPS" --keep={{ int .Values.backup.keep }} --yes $PRUNE_FLAGS &
wait $! && exit $created
{{- end }}

{{/* Of all pods that open the backups. */}}
{{- define "ringhold.destinationLabels" -}}
{{ include "ringhold.clientLabels" . }}
ringhold/opens-backups: "true"
{{- end }}

{{- define "ringhold.archiverLabels" -}}
{{ include "ringhold.destinationLabels" . }}
ringhold/task: follow
{{- end }}

{{/* Takes a list: the root context, and backup, verify or follow. After --reuse-values, backup.follow may be absent. */}}
{{- define "ringhold.backupPod" -}}
{{- $root := first . -}}
{{- $task := last . -}}
{{- $backup := $root.Values.backup -}}
{{- $writes := ne $task "verify" -}}
{{- $sharesVolume := and ($backup.follow).enabled (not $backup.s3.url) -}}
{{- $labels := eq $task "follow" | ternary "ringhold.archiverLabels" "ringhold.destinationLabels" -}}
{{- $variables := include "ringhold.destinationVariables" $root -}}
{{- if $writes -}}
{{- $variables = printf "%s\n%s" $variables (include "ringhold.clientVariables" $root) -}}
{{- end -}}
metadata:
  labels: {{ include "ringhold.podLabels" (list $root $labels) }}
spec:
  restartPolicy: {{ eq $task "follow" | ternary "Always" "Never" }}
  automountServiceAccountToken: false
  {{- with $backup.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- include "ringhold.pod" $root | nindent 2 }}
  {{- if $sharesVolume }}
  # Only one machine can mount the volume, and the archiver never releases it. The term matches this pod too, so the
  # first of them may start anywhere, and Jobs also run while there is no archiver.
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "ringhold.destinationLabels" $root | nindent 14 }}
  {{- end }}
  containers:
    - name: {{ $task }}
      {{- include "ringhold.container" $root | nindent 6 }}
      {{- if eq $task "backup" }}
      command:
        - bash
        - -c
        - |
          {{- include "ringhold.backupScript" $root | nindent 10 }}
      {{- else if eq $task "follow" }}
      args:
        - backup
        - follow
        - $(BACKUPS)
        - --every={{ $backup.follow.every | default "10s" }}
        {{- range $backup.follow.extraArgs }}
        - {{ quote . }}
        {{- end }}
      {{- else }}
      args: [backup, verify, $(BACKUPS)]
      {{- end }}
      resources: {{ toJson $backup.resources }}
      env: {{- include "ringhold.variables" (list $variables $backup.extraEnv) | nindent 8 }}
      {{- if and $backup.s3.url $backup.s3.existingSecret }}
      envFrom:
        - secretRef: { name: {{ quote $backup.s3.existingSecret }} }
      {{- end }}
      volumeMounts:
        {{- if $writes }}
        {{- include "ringhold.clientMounts" $root | nindent 8 }}
        {{- else }}
        - { name: scratch, mountPath: /tmp }
        {{- end }}
        {{- if not $backup.s3.url }}
        - { name: backups, mountPath: /backups, readOnly: {{ not $writes }} }
        {{- end }}
        {{- if $backup.keySecret }}
        - { name: key, mountPath: /run/secrets/ringhold-backup, readOnly: true }
        {{- end }}
  volumes:
    {{- if $writes }}
    {{- include "ringhold.clientVolumes" (list $root "backup") | nindent 4 }}
    {{- else }}
    - { name: scratch, emptyDir: {} }
    {{- end }}
    {{- if not $backup.s3.url }}
    - name: backups
      persistentVolumeClaim:
        claimName: {{ $backup.volume.existingClaim | default (printf "%s-backup" (include "ringhold.name" $root)) | quote }}
    {{- end }}
    {{- with $backup.keySecret }}
    - name: key
      secret: { secretName: {{ quote . }}, defaultMode: 0400 }
    {{- end }}
{{- end }}

{{- $backup := .Values.backup }}
{{- if and ($backup.follow).enabled (not $backup.enabled) }}
{{- fail "backup.follow.enabled needs backup.enabled: without new backups, no point is ever pruned" }}
{{- end }}
{{- if $backup.enabled }}
{{- $name := printf "%s-backup" (include "ringhold.name" .) }}
{{- range $task, $schedule := dict "backup" $backup.schedule "verify" $backup.verifySchedule }}
{{- if $schedule }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "ringhold.name" $ }}-{{ $task }}
  labels: {{- include "ringhold.labels" $ | nindent 4 }}
spec:
  schedule: {{ quote $schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: {{ eq $task "backup" | ternary 3 1 }} # a retry continues a backup, but begins a verification again
      template: {{- include "ringhold.backupPod" (list $ $task) | nindent 8 }}
{{- end }}
{{- end }}
{{- if ($backup.follow).enabled }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "ringhold.name" . }}-follow
  labels: {{- include "ringhold.labels" . | nindent 4 }}
spec:
  replicas: 1
  strategy:
    type: Recreate # two archivers of one destination would take over from each other
  selector:
    matchLabels: {{- include "ringhold.archiverLabels" . | nindent 6 }}
  template: {{- include "ringhold.backupPod" (list . "follow") | nindent 4 }}
{{- end }}
{{- if not (or $backup.s3.url $backup.volume.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: # not those of the nodes' volumes, which are deleted by their label
    app.kubernetes.io/name: ringhold-backup
    app.kubernetes.io/part-of: ringhold
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.volume.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $backup.volume.size }}
{{- end }}
{{- end }}
