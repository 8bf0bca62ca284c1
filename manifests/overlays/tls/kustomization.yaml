# The base with TLS: kubectl apply -k manifests/overlays/tls
# The Secret ringhold-tls must have ca.crt, and POD.crt and POD.key for each pod: docs/operate/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
patches:
  - target:
      kind: StatefulSet
    path: tls.yaml
