# Only pods of the namespace may connect. Policies add up, so admit other clients with one of your own:
# docs/operate/kubernetes.md. Outgoing connections are free: a policy can't name the API server, which the pods need.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ringhold
  labels:
    app.kubernetes.io/name: ringhold
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ringhold
      # Only pods of the same manifests have this label. So applying them does not cut off the running pods of an open
      # cluster, whose rollout stops at its first pod.
      ringhold/closed: "true"
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 50051
        - port: 50052
      from:
        - podSelector: {}
