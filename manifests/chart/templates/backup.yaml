{{- define "ringhold.backupContainer" -}}
{{- $backup := .Values.backup -}}
{{ include "ringhold.container" . }}
resources: {{ toJson $backup.resources }}
env:
  {{- include "ringhold.clientVariables" . | nindent 2 }}
  {{- if $backup.s3.url }}
  {{- with $backup.s3.endpoint }}
  - { name: AWS_ENDPOINT_URL, value: {{ quote . }} }
  {{- end }}
  {{- with $backup.s3.region }}
  - { name: AWS_DEFAULT_REGION, value: {{ quote . }} }
  {{- end }}
  {{- with $backup.s3.existingSecret }}
envFrom:
  - secretRef: { name: {{ quote . }} }
  {{- end }}
  {{- end }}
volumeMounts:
  {{- include "ringhold.clientMounts" . | nindent 2 }}
  {{- if not $backup.s3.url }}
  - { name: backups, mountPath: /backups }
  {{- end }}
  {{- if $backup.keySecret }}
  - { name: key, mountPath: /run/secrets/ringhold-backup, readOnly: true }
  {{- end }}
{{- end }}

{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
{{- $name := printf "%s-backup" (include "ringhold.name" .) }}
{{- $destination := $backup.s3.url | default (printf "/backups/%s" (include "ringhold.name" .)) }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "ringhold.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: {{- include "ringhold.clientLabels" . | nindent 12 }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          {{- with $backup.serviceAccountName }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          {{- include "ringhold.pod" . | nindent 10 }}
          initContainers: # so that old backups are deleted only after a new one has succeeded
            - name: create
              args:
                - backup
                - create
                - {{ quote $destination }}
                - --resume # a Job that is retried continues its backup
                {{- if $backup.incremental }}
                - --incremental
                {{- end }}
                {{- if $backup.keySecret }}
                - --key-file=/run/secrets/ringhold-backup/key
                {{- end }}
              {{- include "ringhold.backupContainer" . | nindent 14 }}
          containers:
            - name: prune
              args: [backup, prune, {{ quote $destination }}, --keep={{ int $backup.keep }}, --yes]
              {{- include "ringhold.backupContainer" . | nindent 14 }}
          volumes:
            {{- include "ringhold.clientVolumes" (list . "backup") | nindent 12 }}
            {{- if not $backup.s3.url }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ $backup.volume.existingClaim | default $name | quote }}
            {{- end }}
            {{- with $backup.keySecret }}
            - name: key
              secret: { secretName: {{ quote . }}, defaultMode: 0400 }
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
