# Fields that refer to the StatefulSet or to a Service by name and that kustomize does not know. It updates them when an
# overlay renames the object. An environment variable is updated only if its whole value is the name.
nameReference:
  - kind: StatefulSet
    group: apps
    fieldSpecs:
      - kind: Role
        path: rules/resourceNames
      - kind: StatefulSet
        path: spec/template/spec/containers/env/value
      - path: metadata/labels/app.kubernetes.io\/instance
      - kind: StatefulSet
        path: spec/selector/matchLabels/app.kubernetes.io\/instance
      - kind: StatefulSet
        path: spec/template/metadata/labels/app.kubernetes.io\/instance
      - kind: StatefulSet
        path: spec/template/spec/topologySpreadConstraints/labelSelector/matchLabels/app.kubernetes.io\/instance
      - kind: StatefulSet
        path: spec/volumeClaimTemplates/metadata/labels/app.kubernetes.io\/instance
      - kind: Service
        path: spec/selector/app.kubernetes.io\/instance
      - kind: PodDisruptionBudget
        path: spec/selector/matchLabels/app.kubernetes.io\/instance
      - kind: NetworkPolicy
        path: spec/podSelector/matchLabels/app.kubernetes.io\/instance
  - kind: Service
    version: v1
    fieldSpecs:
      - kind: StatefulSet
        path: spec/template/spec/containers/env/value
