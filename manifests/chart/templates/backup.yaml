{{/* What both Jobs need to open the backups. */}}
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

{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
{{- $name := printf "%s-backup" (include "ringhold.name" .) }}
{{- range $task, $schedule := dict "backup" $backup.schedule "verify" $backup.verifySchedule }}
{{- if $schedule }}
{{- $writes := eq $task "backup" }}
{{- $variables := include "ringhold.destinationVariables" $ }}
{{- if $writes }}
{{- $variables = printf "%s\n%s" $variables (include "ringhold.clientVariables" $) }}
{{- end }}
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
      backoffLimit: {{ ternary 3 1 $writes }} # a retry continues a backup, but begins a verification again
      template:
        metadata:
          labels: {{ include "ringhold.podLabels" (list $ "ringhold.clientLabels") }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          {{- with $backup.serviceAccountName }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          {{- include "ringhold.pod" $ | nindent 10 }}
          containers:
            - name: {{ $task }}
              {{- include "ringhold.container" $ | nindent 14 }}
              {{- if $writes }}
              command:
                - bash
                - -c
                - |
                  {{- include "ringhold.backupScript" $ | nindent 18 }}
              {{- else }}
              args: [backup, verify, $(BACKUPS)]
              {{- end }}
              resources: {{ toJson $backup.resources }}
              env: {{- include "ringhold.variables" (list $variables $backup.extraEnv) | nindent 16 }}
              {{- if and $backup.s3.url $backup.s3.existingSecret }}
              envFrom:
                - secretRef: { name: {{ quote $backup.s3.existingSecret }} }
              {{- end }}
              volumeMounts:
                {{- if $writes }}
                {{- include "ringhold.clientMounts" $ | nindent 16 }}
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
            {{- include "ringhold.clientVolumes" (list $ "backup") | nindent 12 }}
            {{- else }}
            - { name: scratch, emptyDir: {} }
            {{- end }}
            {{- if not $backup.s3.url }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ $backup.volume.existingClaim | default $name | quote }}
            {{- end }}
            {{- with $backup.keySecret }}
            - name: key
              secret: { secretName: {{ quote . }}, defaultMode: 0400 }
            {{- end }}
{{- end }}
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
