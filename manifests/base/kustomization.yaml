# A cluster of three nodes: create its two Secrets, and run kubectl apply -k manifests/base
# Set the image and the namespace in an overlay. `namePrefix`, `nameSuffix`, `namespace` and `labels` also work in an
# overlay: all references to names are updated. See docs/operate/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
labels:
  - pairs:
      app.kubernetes.io/part-of: ringhold
  - pairs:
      app.kubernetes.io/instance: ringhold # the StatefulSet, to distinguish two clusters in one namespace
    includeSelectors: true
configurations:
  - name-references.yaml
resources:
  - service-account.yaml
  - services.yaml
  - stateful-set.yaml
  - disruption-budget.yaml
  - network-policy.yaml
images:
  - name: ringhold
    newTag: 0.13.0
