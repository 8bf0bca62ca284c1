{{- /* manifests/base/stateful-set.yaml gives the reasons. Without TLS and users it is the overlay `open`, as a test checks. */}}
{{- define "ringhold.nodeVariables" -}}
{{- $name := include "ringhold.name" . -}}
- { name: STATEFUL_SET, value: {{ $name }} }
- { name: PEERS_SERVICE, value: {{ $name }}-peers }
- { name: CLUSTER_DOMAIN, value: {{ quote .Values.clusterDomain }} }
- { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
- { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
- { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
- { name: RINGHOLD_PEERS_SERVICE, value: $(PEERS_SERVICE) }
- name: RINGHOLD_HTTP_HOST_NAMES
  value: $(STATEFUL_SET).$(POD_NAMESPACE),$(STATEFUL_SET).$(POD_NAMESPACE).svc.$(CLUSTER_DOMAIN){{ with .Values.settings.http_host_names }},{{ . }}{{ end }}
{{- if .Values.tls.enabled }}
- { name: RINGHOLD_TLS_CA_FILE, value: /run/secrets/ringhold-ca/ca.crt }
- { name: RINGHOLD_TLS_CERT_FILE, value: /run/secrets/ringhold-tls/$(POD_NAME).crt }
- { name: RINGHOLD_TLS_KEY_FILE, value: /run/secrets/ringhold-tls/$(POD_NAME).key }
{{- end }}
{{- if .Values.users.enabled }}
- { name: RINGHOLD_FIRST_USERS_DIR, value: /run/secrets/ringhold-users }
- { name: RINGHOLD_TOKEN_FILE, value: /run/secrets/ringhold-users/admin } # for `kubectl exec`
{{- else }}
- name: RINGHOLD_TOKEN
  valueFrom: { secretKeyRef: { name: {{ include "ringhold.usersSecret" . }}, key: admin, optional: true } }
{{- end }}
{{- range $setting, $value := omit .Values.settings "engine" "http_host_names" }}
- name: RINGHOLD_{{ upper $setting | replace "." "__" }}
  value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
{{- end }}
{{- end }}

{{- define "ringhold.probes" -}}
{{- $scheme := ternary ", scheme: HTTPS" "" .Values.tls.enabled -}}
startup:
  httpGet: { path: /health/live, port: http{{ $scheme }} }
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 60
  terminationGracePeriodSeconds: 30
liveness:
  httpGet: { path: /health/live, port: http{{ $scheme }} }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
  terminationGracePeriodSeconds: 30
readiness:
  httpGet: { path: /health/caught-up, port: http{{ $scheme }} }
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 2
{{- end }}

{{- include "ringhold.checkSettings" . }}
{{- include "ringhold.checkMemory" . }}
{{- $name := include "ringhold.name" . }}
{{- $tls := .Values.tls.enabled }}
{{- $users := .Values.users.enabled }}
{{- $processes := include "ringhold.processes" . | fromJsonArray }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "ringhold.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ include "ringhold.replicas" . }}
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenScaled: Retain
    whenDeleted: Retain
  selector:
    matchLabels: {{- include "ringhold.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{ include "ringhold.podLabels" (list . "ringhold.selector") }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- include "ringhold.pod" . | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "ringhold.selector" $ | nindent 14 }}
        {{- end }}
      {{- if $tls }}
      initContainers:
        - name: certificate # the only container that sees the key of the CA, and it listens on no port
          {{- include "ringhold.container" . | nindent 10 }}
          args:
            - certs
            - create-node
            - $(POD_NAME)
            {{- $peer := printf "$(POD_NAME).%s-peers" $name }}
            {{- $inDomain := printf "%s.svc.%s" .Release.Namespace .Values.clusterDomain }}
            {{- $hosts := list }}
            {{- /* Administrators use the peers Service, because the other one has no address while no pod is ready. */}}
            {{- range $service := list $name (printf "%s-peers" $name) }}
            {{- $inNamespace := printf "%s.%s" $service $.Release.Namespace }}
            {{- $hosts = concat $hosts (list $service $inNamespace (printf "%s.svc" $inNamespace) (printf "%s.%s" $service $inDomain)) }}
            {{- end }}
            {{- $hosts = concat $hosts (list $peer (printf "%s.%s" $peer $inDomain)) }}
            {{- range concat $hosts .Values.tls.extraHosts }}
            - {{ quote . }}
            {{- end }}
            - --cluster={{ $name }}
            - --dir=/run/secrets/ringhold-signer
            - --out-dir=/run/secrets/ringhold-tls
            - --days=3650 # nothing renews it while the pod runs
            - --replace
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: signer, mountPath: /run/secrets/ringhold-signer, readOnly: true }
            - { name: tls, mountPath: /run/secrets/ringhold-tls }
      {{- end }}
      containers:
        - name: ringhold
          {{- include "ringhold.container" . | nindent 10 }}
          args:
            - serve
            - --data-dir=/data
            - --name=$(POD_NAME)
            - --host=$(NODE_NAME)
            - --engine={{ .Values.settings.engine | default "rocksdb" }}
            - --grpc=0.0.0.0:50051
            - --http=0.0.0.0:50052
            - --cluster=$(STATEFUL_SET)
            {{- $peers := "$(PEERS_SERVICE).$(POD_NAMESPACE).svc.$(CLUSTER_DOMAIN)" }}
            - --advertise-grpc=$(POD_NAME).{{ $peers }}:50051
            - --advertise-http=$(POD_NAME).{{ $peers }}:50052
            - --seeds=$(STATEFUL_SET)-0.{{ $peers }}:50052,$(STATEFUL_SET)-1.{{ $peers }}:50052,$(STATEFUL_SET)-2.{{ $peers }}:50052
            - --bootstrap-expect=3
            - --cluster-secret-file=/run/secrets/ringhold/cluster-secret
            - --on-sigterm=kubernetes
            {{- if gt (len $processes) 1 }}
            - --processes={{ len $processes }}
            {{- end }}
            {{- /* With TLS but no users, the flag tells a node that an earlier release has served everyone. */}}
            {{- if not (and $tls $users) }}
            - --insecure
            {{- end }}
          env: {{- include "ringhold.variables" (list (include "ringhold.nodeVariables" .) .Values.extraEnv) | nindent 12 }}
          ports:
            {{- range $processes }}
            - { name: grpc{{ .suffix }}, containerPort: {{ .grpc }} }
            - { name: http{{ .suffix }}, containerPort: {{ .http }} }
            {{- end }}
          {{- range $kind, $own := include "ringhold.probes" . | fromYaml }}
          {{ $kind }}Probe: {{ include "ringhold.withValue" (list $own (get ($.Values.probes | default dict) $kind)) }}
          {{- end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: scratch, mountPath: /tmp }
            - { name: cluster-secret, mountPath: /run/secrets/ringhold, readOnly: true }
            {{- if $tls }}
            - { name: ca, mountPath: /run/secrets/ringhold-ca, readOnly: true }
            - { name: tls, mountPath: /run/secrets/ringhold-tls, readOnly: true }
            {{- end }}
            {{- if $users }}
            - { name: users, mountPath: /run/secrets/ringhold-users, readOnly: true }
            {{- end }}
      volumes:
        - { name: scratch, emptyDir: { medium: Memory, sizeLimit: 64Mi } }
        - name: cluster-secret
          secret:
            secretName: {{ include "ringhold.clusterSecret" . }}
            defaultMode: 0400
        {{- if $tls }}
        {{- include "ringhold.caVolume" . | nindent 8 }}
        - { name: tls, emptyDir: { medium: Memory, sizeLimit: 1Mi } }
        - name: signer
          secret:
            secretName: {{ include "ringhold.caSecret" . }}
            defaultMode: 0400
            items:
              - { key: {{ include "ringhold.caCertificateEntry" . | quote }}, path: ca.crt }
              - { key: {{ empty .Values.tls.existingSecret | ternary "ca.key" .Values.tls.keyEntry | quote }}, path: ca.key }
        {{- end }}
        {{- if $users }}
        - name: users
          secret:
            secretName: {{ include "ringhold.usersSecret" . }}
            defaultMode: 0400
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {{- include "ringhold.selector" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
