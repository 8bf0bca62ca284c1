# For nodes: a stable DNS name for each pod. It resolves before the pod is ready, because a node needs its peers to
# become ready. Administrators use this Service, too, when no pod is ready.
apiVersion: v1
kind: Service
metadata:
  name: ringhold-peers
  labels:
    app.kubernetes.io/name: ringhold
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ringhold
  ports:
    - name: grpc
      port: 50051
      targetPort: grpc
      appProtocol: grpc
    - name: http
      port: 50052
      targetPort: http
      appProtocol: http
---
# For clients: the addresses of all ready pods. The Service is headless, because gRPC keeps a connection for hours, and
# behind a virtual IP all calls of a client would go to one pod. With a list of addresses, a client can balance its
# calls and fail over. Ringhold's client sends each call to the leader of the key; other clients use
# dns:///ringhold:50051 with round_robin. For clients outside the Kubernetes cluster, see
# manifests/overlays/loadbalancer.
apiVersion: v1
kind: Service
metadata:
  name: ringhold
  labels:
    app.kubernetes.io/name: ringhold
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: ringhold
  ports:
    - name: grpc
      port: 50051
      targetPort: grpc
      appProtocol: grpc
    - name: http
      port: 50052
      targetPort: http
      appProtocol: http
