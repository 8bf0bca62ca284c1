{{- /* manifests/base/services.yaml says why both are headless. */}}
{{- range $component := list "peers" "clients" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "ringhold.name" $ }}{{ if eq $component "peers" }}-peers{{ end }}
  labels:
    {{- include "ringhold.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
spec:
  clusterIP: None
  {{- if eq $component "peers" }}
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{- include "ringhold.selector" $ | nindent 4 }}
  ports:
    {{- range include "ringhold.processes" $ | fromJsonArray }}
    - { name: grpc{{ .suffix }}, port: {{ .grpc }}, targetPort: grpc{{ .suffix }}, appProtocol: {{ ternary "tls" "grpc" $.Values.tls.enabled }} }
    - { name: http{{ .suffix }}, port: {{ .http }}, targetPort: http{{ .suffix }}, appProtocol: {{ ternary "https" "http" $.Values.tls.enabled }} }
    {{- end }}
{{- end }}
