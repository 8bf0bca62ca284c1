{{- if .Values.networkPolicy.enabled }}
# Only incoming connections: a policy can't name the API server, which the pods must reach.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ringhold.name" . }}
  labels: {{- include "ringhold.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "ringhold.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 50051 }, { port: 50052 }]
      from:
        - podSelector:
            matchLabels: {{- include "ringhold.selector" . | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "ringhold.clientLabels" . | nindent 14 }}
        {{- range .Values.networkPolicy.clients }}
        - {{ toJson . }}
        {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports: [{ port: 50052 }]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
