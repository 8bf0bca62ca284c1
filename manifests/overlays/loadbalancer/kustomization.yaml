# The base plus a load balancer for clients outside the Kubernetes cluster:
# kubectl apply -k manifests/overlays/loadbalancer
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
  - service.yaml
