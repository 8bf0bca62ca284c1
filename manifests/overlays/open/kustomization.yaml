# The base for a cluster without users, which serves anyone who can connect: kubectl apply -k manifests/overlays/open
# See docs/operate/kubernetes.md, "Run without users".
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
patches:
  - path: open.yaml
  - patch: |
      $patch: delete
      apiVersion: networking.k8s.io/v1
      kind: NetworkPolicy
      metadata: { name: ringhold }
