{{- $name := include "ringhold.name" . }}
{{- if .Values.monitoring.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ merge (include "ringhold.labels" . | fromYaml) .Values.monitoring.serviceMonitor.labels | toJson }}
spec:
  selector: # the Service that also has the pods that are not ready
    matchLabels:
      {{- include "ringhold.selector" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    {{- range include "ringhold.processes" . | fromJsonArray }}
    - port: http{{ .suffix }}
      path: /metrics
      interval: 5s # the alerts tell a failover from an outage by it
      scrapeTimeout: 5s
      {{- if $.Values.tls.enabled }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}.ringhold.internal # in the certificates of all nodes
        ca:
          secret:
            name: {{ include "ringhold.caSecret" $ }}
            key: {{ include "ringhold.caCertificateEntry" $ | quote }}
      {{- end }}
      {{- if $.Values.users.enabled }}
      authorization:
        credentials:
          name: {{ include "ringhold.usersSecret" $ }}
          key: metrics
      {{- end }}
      relabelings: # the IP address changes with each restart
        - { sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance{{ with .node }}, replacement: "${1}{{ . }}"{{ end }} }
    {{- end }}
{{- end }}
{{- if .Values.monitoring.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ merge (include "ringhold.labels" . | fromYaml) .Values.monitoring.prometheusRule.labels | toJson }}
spec: {{- .Files.Get "alerts.yaml" | nindent 2 }}
{{- end }}
