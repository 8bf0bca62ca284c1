# The pod template mounts the token, so that other pods with this service account do not get one.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ringhold
automountServiceAccountToken: false
---
# Nothing outside of the namespace. name-references.yaml updates resourceNames if the StatefulSet is renamed.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ringhold
rules:
  - apiGroups: [apps] # on SIGTERM: whether the pod has been scaled away
    resources: [statefulsets]
    resourceNames: [ringhold]
    verbs: [get]
  - apiGroups: [apps] # to start the pods of members again, if the StatefulSet was created with fewer
    resources: [statefulsets/scale]
    resourceNames: [ringhold]
    verbs: [patch]
  - apiGroups: [discovery.k8s.io] # they have the zone of the pod's machine
    resources: [endpointslices]
    verbs: [list]
  - apiGroups: [""] # on SIGTERM: whether the namespace is being deleted. A Role grants this only for its own.
    resources: [namespaces]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ringhold
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ringhold
subjects:
  - kind: ServiceAccount
    name: ringhold
