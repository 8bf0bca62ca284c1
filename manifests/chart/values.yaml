# See docs/operate/kubernetes.md.

image:
  repository: ringhold
  tag: "" # by default the version of the chart
  pullPolicy: IfNotPresent
  pullSecrets: [] # such as [{name: registry}]

# At least 3, or 0 to stop the cluster. If it is not set, an upgrade keeps the present number, and a new cluster has 3.
replicas: null
# Nodes in each pod, one for each core. Raise `resources` with it: each needs a core and 1Gi.
processes: 1
# At least the DNS cache time, so that during a rollout every cached answer includes a running pod.
# Kubernetes before 1.34 does not wait for it.
minReadySeconds: 30
# For pods that are scaled away: allow 1 s for every 2 MiB of all leaving volumes together, plus 30 minutes.
# Others need up to 15 minutes, if they wait for a quorum.
terminationGracePeriodSeconds: 86400
clusterDomain: cluster.local

storage: # Kubernetes does not let an upgrade change these
  size: 10Gi
  className: "" # by default the default class

resources:
  requests:
    cpu: 250m
    memory: 768Mi # three quarters of the limit
  limits:
    memory: 1Gi

# For all pods, including backups and `helm test`.
nodeSelector: {}
tolerations: []
priorityClassName: "" # an existing PriorityClass, so that other pods do not preempt the nodes
podLabels: {} # such as {team: shop}; the chart rejects labels that it sets itself
# These two add to the fields that the Pod Security Standard "restricted" asks for, or replace them.
podSecurityContext: # on OpenShift, which assigns them, set all three to null
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
containerSecurityContext: {}

# For the pods of the nodes.
probes: # each can also have initialDelaySeconds
  startup: {periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 60} # raise it if a node needs over 2 minutes to start
  liveness: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
  readiness: {periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2} # a period below 30, and at least 2 failures
affinity: {}
podAnnotations: {}
# Each variable has a `value` or a `valueFrom`. The chart rejects variables that it sets itself.
extraEnv: [] # such as [{name: TZ, value: Europe/Paris}]

# Settings of the nodes, such as {log_format: json, partitions: 64}: docs/reference/configuration.md.
settings: {}

# A tool that only renders the chart, such as Argo CD or `helm template`, can't keep the generated Secrets. It needs the
# three values `existingSecret`, and `replicas`. Set this instead only if you apply the output of a single rendering.
renderedOnce: false

clusterSecret:
  existingSecret: "" # with the entry cluster-secret

tls: # can't be turned on or off while pods run
  enabled: true
  existingSecret: "" # with the certificate and the key of a CA, which signs the certificate of each pod at its start
  certificateEntry: ca.crt # in the existing Secret; cert-manager has tls.crt and tls.key
  keyEntry: ca.key
  extraHosts: [] # names and IP addresses by which clients reach the pods, besides those of the Services

users:
  enabled: true # otherwise only `kubectl exec` gets in, until you create a user or set settings.trust to everyone
  existingSecret: "" # with the tokens of the first users: the entry admin, and backup and metrics if you use these

networkPolicy:
  enabled: true
  clients: # who may connect to both ports; by default all pods of the namespace
    - podSelector: {}
  monitoring: [] # who else may connect to the HTTP port, such as the namespace of Prometheus

backup:
  enabled: false
  schedule: "17 3 * * *"
  verifySchedule: "17 15 * * 0" # reads the newest backup and its parents; "" for never
  keep: 14 # backups
  incremental: true
  follow: # a continuous backup into the same destination
    enabled: false
    every: 10s # the interval between restore points
    extraArgs: [] # flags for `ringhold backup follow`, such as [--lag-max=30m]
  keySecret: "" # a Secret whose entry `key` encrypts the backups
  serviceAccountName: "" # for credentials that a cloud gives to an account
  # Variables for the Jobs and the archiver. CREATE_FLAGS and PRUNE_FLAGS add flags to `backup create` and
  # `backup prune`, such as --bytes-per-s-max=10000000 and --keep-within=30d.
  extraEnv: [] # such as [{name: AWS_REQUEST_CHECKSUM_CALCULATION, value: when_required}]
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
    limits:
      memory: 1Gi
  volume: # used unless s3.url is set
    existingClaim: ""
    size: 50Gi
    className: ""
  s3:
    url: "" # s3://BUCKET/PREFIX
    endpoint: "" # of a server other than AWS
    region: ""
    existingSecret: "" # with the entries AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY

monitoring: # for the Prometheus Operator, which selects these objects by their labels
  serviceMonitor:
    enabled: false
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
