# A load balancer for clients outside the Kubernetes cluster, in front of all ready pods. Any node can serve any key.
# The HTTP port (gossip, metrics) is not exposed. Without TLS the address must not be
# public: the annotations request an internal address from GKE, AWS and Azure, and loadBalancerSourceRanges admits only
# private ones.
apiVersion: v1
kind: Service
metadata:
  name: ringhold-clients
  labels:
    app.kubernetes.io/name: ringhold
    app.kubernetes.io/instance: ringhold
    app.kubernetes.io/part-of: ringhold
  annotations:
    networking.gke.io/load-balancer-type: Internal
    service.beta.kubernetes.io/aws-load-balancer-scheme: internal
    service.beta.kubernetes.io/azure-load-balancer-internal: "true"
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16]
  selector:
    app.kubernetes.io/name: ringhold
    app.kubernetes.io/instance: ringhold
  ports:
    - name: grpc
      port: 50051
      targetPort: grpc
---
# Adds the clients of the load balancer to the policy of the base. Their connections may come from the addresses of the
# balancer or of the machines, so this also admits the pods of other namespaces to the gRPC port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ringhold-clients
  labels:
    app.kubernetes.io/name: ringhold
    app.kubernetes.io/instance: ringhold
    app.kubernetes.io/part-of: ringhold
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ringhold
      app.kubernetes.io/instance: ringhold
      ringhold/closed: "true"
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 50051
