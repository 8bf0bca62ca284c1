{{- if .Values.networkPolicy.enabled }}
{{- $processes := include "ringhold.processes" . | fromJsonArray }}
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
    - ports:
        {{- range $processes }}
        - { port: {{ .grpc }} }
        - { port: {{ .http }} }
        {{- end }}
      from:
        - podSelector:
            matchLabels: {{- include "ringhold.selector" . | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "ringhold.clientLabels" . | nindent 14 }}
        {{- range .Values.networkPolicy.clients }}
        - {{ toJson . }}
        {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - ports:
        {{- range $processes }}
        - { port: {{ .http }} }
        {{- end }}
      from: {{ toJson . }}
    {{- end }}
{{- end }}
