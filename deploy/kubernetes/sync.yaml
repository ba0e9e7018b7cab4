apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-sync
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-sync
rules:
  - apiGroups: [""]
    resources: [services, nodes]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  # Its UID tells this cluster from others.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-sync
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-sync
subjects:
  - kind: ServiceAccount
    name: muster-sync
---
# One replica holds the lock, and the other stands by.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster-sync
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: muster-sync
  template:
    metadata:
      labels:
        app.kubernetes.io/name: muster-sync
    spec:
      serviceAccountName: muster-sync
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 8500
        runAsGroup: 8500
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: muster-sync
      containers:
        - name: sync
          image: muster
          # The defaults of Consul's Helm chart.
          command:
            - /bin/muster
            - kubernetes
            - sync
            - -add-k8s-namespace-suffix
            - -node-port-sync-type=ExternalFirst
            - -deny-k8s-namespace=kube-system
            - -deny-k8s-namespace=kube-public
          env:
            - name: CONSUL_HTTP_ADDR
              value: https://muster:8501
            - name: CONSUL_CACERT
              value: /ca/ca.pem
            # The servers' certificates do not name the Service.
            - name: CONSUL_TLS_SERVER_NAME
              value: server.dc1.consul
            - name: CONSUL_HTTP_TOKEN
              valueFrom:
                secretKeyRef: {name: muster-sync, key: token}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: ca, mountPath: /ca, readOnly: true}
      volumes:
        - name: ca
          secret:
            secretName: muster-sync
            items: [{key: ca.pem, path: ca.pem}]
