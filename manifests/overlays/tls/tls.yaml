# As variables, so that `ringhold` in a pod uses them, too.
- { op: add, path: /spec/template/spec/containers/0/env/-, value: { name: RINGHOLD_TLS_CA_FILE, value: /run/secrets/ringhold-tls/ca.crt } }
- { op: add, path: /spec/template/spec/containers/0/env/-, value: { name: RINGHOLD_TLS_CERT_FILE, value: /run/secrets/ringhold-tls/node.crt } }
- { op: add, path: /spec/template/spec/containers/0/env/-, value: { name: RINGHOLD_TLS_KEY_FILE, value: /run/secrets/ringhold-tls/node.key } }
- { op: add, path: /spec/template/spec/containers/0/env/-, value: { name: RINGHOLD_TLS_CLIENT_AUTH, value: "true" } }
- { op: add, path: /spec/template/spec/containers/0/startupProbe/httpGet/scheme, value: HTTPS }
- { op: add, path: /spec/template/spec/containers/0/livenessProbe/httpGet/scheme, value: HTTPS }
- { op: add, path: /spec/template/spec/containers/0/readinessProbe/httpGet/scheme, value: HTTPS }
# Single files, so that a container sees no other pod's key. The kubelet does not update these while the pod runs.
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value: { name: tls, readOnly: true, mountPath: /run/secrets/ringhold-tls/ca.crt, subPath: ca.crt }
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value: { name: tls, readOnly: true, mountPath: /run/secrets/ringhold-tls/node.crt, subPathExpr: $(POD_NAME).crt }
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value: { name: tls, readOnly: true, mountPath: /run/secrets/ringhold-tls/node.key, subPathExpr: $(POD_NAME).key }
- op: add
  path: /spec/template/spec/volumes/-
  value:
    name: tls
    secret:
      secretName: ringhold-tls
      defaultMode: 0400
