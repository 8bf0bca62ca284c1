apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ringhold.name" . }}
  labels: {{- include "ringhold.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ringhold.selector" . | nindent 6 }}
