# Connects as a program does, by the Service and with TLS and a token, and checks that the cluster is healthy.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "ringhold.name" . }}-test
  labels: {{ include "ringhold.podLabels" (list . "ringhold.clientLabels") }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "ringhold.pod" . | nindent 2 }}
  containers:
    - name: health
      {{- include "ringhold.container" . | nindent 6 }}
      args: [health, --wait=120]
      resources:
        requests: { cpu: 50m, memory: 128Mi }
        limits: { memory: 256Mi }
      env: {{- include "ringhold.clientVariables" . | nindent 8 }}
      volumeMounts: {{- include "ringhold.clientMounts" . | nindent 8 }}
  volumes: {{- include "ringhold.clientVolumes" (list . "admin") | nindent 4 }}
