# The install without TLS, gossip key, ACLs or NetworkPolicy: docs/operate/kubernetes.md#the-open-install.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
patches:
  - patch: |-
      $patch: delete
      apiVersion: networking.k8s.io/v1
      kind: NetworkPolicy
      metadata: {name: muster-server}
  - target: {kind: Service, name: muster}
    patch: |-
      - {op: replace, path: /spec/ports, value: [{name: http, port: 8500}]}
  - target: {kind: StatefulSet, name: muster-server}
    patch: |-
      - {op: test, path: /spec/template/spec/containers/0/command/2, value: -secure}
      - {op: remove, path: /spec/template/spec/containers/0/command/2}
      - {op: replace, path: /spec/template/spec/containers/0/ports/3, value: {name: http, containerPort: 8500}}
      - {op: replace, path: /spec/template/spec/containers/0/readinessProbe/httpGet, value: {path: /v1/status/ready, port: http}}
      - {op: replace, path: /spec/template/spec/containers/0/livenessProbe/httpGet, value: {path: /v1/catalog/datacenters, port: http}}
      - {op: replace, path: /spec/template/spec/containers/0/startupProbe/httpGet, value: {path: /v1/catalog/datacenters, port: http}}
      - {op: add, path: /spec/template/spec/volumes/1/secret/optional, value: true}
  - target: {kind: Deployment, name: muster-sync}
    patch: |-
      - op: replace
        path: /spec/template/spec/containers/0/env
        value:
          - {name: CONSUL_HTTP_ADDR, value: "muster:8500"}
          - {name: CONSUL_HTTP_TOKEN, valueFrom: {secretKeyRef: {name: muster-sync, key: token, optional: true}}}
      - {op: remove, path: /spec/template/spec/containers/0/volumeMounts}
      - {op: remove, path: /spec/template/spec/volumes}
