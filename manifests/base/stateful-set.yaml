# The nodes. All pods have the same --seeds and --bootstrap-expect: the pod at the first seed forms the cluster, once,
# when all three pods are up (docs/operate/kubernetes.md). To scale later, change only `replicas`, not these flags.
# --on-sigterm=kubernetes: when a pod is stopped, it reads `replicas`. If the StatefulSet was scaled down, the pod
# first moves its data to the other nodes. Otherwise it serves for up to 10 minutes while a partition needs it.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringhold
  labels:
    app.kubernetes.io/name: ringhold
spec:
  serviceName: ringhold-peers
  replicas: 3
  podManagementPolicy: Parallel # nodes wait for each other before they are ready, so an ordered start would deadlock
  # As long as DNS caches an answer, so that each answer has the address of a pod that still runs.
  # Kubernetes before 1.34 does not wait for it.
  minReadySeconds: 30
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy: # if a pod is killed before all its data has moved, its volume is still needed
    whenScaled: Retain
    whenDeleted: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: ringhold
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringhold
        ringhold/closed: "true" # for network-policy.yaml
    spec:
      serviceAccountName: ringhold
      automountServiceAccountToken: true # for the permissions in service-account.yaml
      enableServiceLinks: false # nodes find each other by DNS and ignore variables such as RINGHOLD_PORT
      # Most restarts take seconds. A pod that is scaled away must copy its data to the other nodes: allow 1 s for
      # every 2 MiB of all leaving volumes together (a busy SQLite node is little faster), plus 30 minutes.
      terminationGracePeriodSeconds: 86400
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ringhold
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ringhold
      containers:
        - name: ringhold
          image: ringhold
          args:
            - serve
            - --data-dir=/data
            - --name=$(POD_NAME)
            - --host=$(NODE_NAME)
            - --engine=rocksdb
            - --grpc=0.0.0.0:50051
            - --http=0.0.0.0:50052
            - --cluster=$(STATEFUL_SET)
            - --advertise-grpc=$(POD_NAME).$(PEERS_SERVICE).$(POD_NAMESPACE).svc.$(CLUSTER_DOMAIN):50051
            - --advertise-http=$(POD_NAME).$(PEERS_SERVICE).$(POD_NAMESPACE).svc.$(CLUSTER_DOMAIN):50052
            - "--seeds=\
              $(STATEFUL_SET)-0.$(PEERS_SERVICE).$(POD_NAMESPACE).svc.$(CLUSTER_DOMAIN):50052,\
              $(STATEFUL_SET)-1.$(PEERS_SERVICE).$(POD_NAMESPACE).svc.$(CLUSTER_DOMAIN):50052,\
              $(STATEFUL_SET)-2.$(PEERS_SERVICE).$(POD_NAMESPACE).svc.$(CLUSTER_DOMAIN):50052"
            - --bootstrap-expect=3
            - --cluster-secret-file=/run/secrets/ringhold/cluster-secret
            - --on-sigterm=kubernetes
            - --insecure # no TLS within the Kubernetes cluster: docs/operate/kubernetes.md
          env:
            - name: STATEFUL_SET # the name of this object, which kustomize updates (name-references.yaml)
              value: ringhold
            - name: PEERS_SERVICE # the same as spec.serviceName
              value: ringhold-peers
            - name: CLUSTER_DOMAIN # DNS domain of the Kubernetes cluster
              value: cluster.local
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: RINGHOLD_PEERS_SERVICE # for the zone of the machine
              value: $(PEERS_SERVICE)
            - name: RINGHOLD_HTTP_HOST_NAMES # of the clients' Service, which has the name of the StatefulSet
              value: $(STATEFUL_SET).$(POD_NAMESPACE),$(STATEFUL_SET).$(POD_NAMESPACE).svc.$(CLUSTER_DOMAIN)
            - name: RINGHOLD_FIRST_USERS_DIR
              value: /run/secrets/ringhold-users
            - name: RINGHOLD_TOKEN # for `kubectl exec`
              valueFrom:
                secretKeyRef:
                  name: ringhold-users
                  key: admin
                  optional: true
          ports:
            - name: grpc
              containerPort: 50051
            - name: http
              containerPort: 50052
          startupProbe: # replaying a long log can take a while; the other probes start afterwards
            httpGet:
              path: /health/live
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
            terminationGracePeriodSeconds: 30 # a pod that hangs can't move its data, so it is killed soon
          livenessProbe:
            httpGet:
              path: /health/live
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe: # rollouts and the disruption budget stop the next pod when this one is ready
            httpGet:
              path: /health/caught-up
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests:
              cpu: 250m # three pods fit on a machine with two cores; a node under load uses one core
              memory: 768Mi # what a node may use under load: three quarters of the limit
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: scratch
              mountPath: /tmp
            - name: cluster-secret
              mountPath: /run/secrets/ringhold # a folder, so that the kubelet updates the file when the Secret changes
              readOnly: true
            - name: users
              mountPath: /run/secrets/ringhold-users
              readOnly: true
      volumes:
        - name: scratch
          emptyDir:
            medium: Memory
            sizeLimit: 64Mi
        - name: cluster-secret # create it before the first start: docs/operate/kubernetes.md
          secret:
            secretName: ringhold-cluster-secret
            defaultMode: 0400
        - name: users # the token of the first administrator; create it before the first start, too
          secret:
            secretName: ringhold-users
            optional: true # a cluster that has users needs none, and a new one then serves only `kubectl exec`
            defaultMode: 0400
            items:
              - key: admin
                path: admin
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: ringhold
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
