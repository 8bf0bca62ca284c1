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
    - { name: grpc, port: 50051, targetPort: grpc, appProtocol: {{ ternary "tls" "grpc" $.Values.tls.enabled }} }
    - { name: http, port: 50052, targetPort: http, appProtocol: {{ ternary "https" "http" $.Values.tls.enabled }} }
{{- end }}
