# The servers find each other by this name, before any is ready.
apiVersion: v1
kind: Service
metadata:
  name: muster-server
  annotations:
    consul.hashicorp.com/service-sync: "false"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: muster-server
  ports:
    - {name: rpc, port: 8300}
    - {name: gossip-tcp, port: 8301}
    - {name: gossip-udp, port: 8301, protocol: UDP}
---
# The HTTP API and the web UI.
apiVersion: v1
kind: Service
metadata:
  name: muster
  annotations:
    consul.hashicorp.com/service-sync: "false"
spec:
  selector:
    app.kubernetes.io/name: muster-server
  ports:
    - {name: https, port: 8501}
---
# Without a leader no server is ready, but they still answer DNS.
apiVersion: v1
kind: Service
metadata:
  name: muster-dns
  annotations:
    consul.hashicorp.com/service-sync: "false"
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: muster-server
  ports:
    - {name: dns-tcp, port: 53, targetPort: 8600}
    - {name: dns-udp, port: 53, targetPort: 8600, protocol: UDP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: muster-server
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: muster-server
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: muster-server
spec:
  replicas: 3
  serviceName: muster-server
  # No server is ready before all three have started.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: muster-server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: muster-server
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 8500
        runAsGroup: 8500
        fsGroup: 8500
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: muster-server
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: muster-server
      containers:
        - name: muster
          image: muster
          command:
            - /bin/muster
            - agent
            - -secure
            - -node=$(POD_NAME)
            - -bind=$(POD_IP)
            - -client=127.0.0.1 $(POD_IP)
            - -config-dir=/config
            - -config-dir=/secrets
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
          ports:
            - {name: rpc, containerPort: 8300}
            - {name: gossip-tcp, containerPort: 8301}
            - {name: gossip-udp, containerPort: 8301, protocol: UDP}
            - {name: https, containerPort: 8501}
            - {name: dns-tcp, containerPort: 8600}
            - {name: dns-udp, containerPort: 8600, protocol: UDP}
          # A rolling update goes on only when the restarted server votes and has caught up.
          readinessProbe:
            httpGet: {path: /v1/status/ready, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          # The agent answers this by itself, without a leader or a token.
          livenessProbe:
            httpGet: {path: /v1/catalog/datacenters, port: https, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A large state may take minutes to load.
          startupProbe:
            httpGet: {path: /v1/catalog/datacenters, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          # The state may use a quarter of the memory limit.
          resources:
            requests: {cpu: 100m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config, readOnly: true}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: config
          configMap: {name: muster-server}
        - name: secrets
          secret: {secretName: muster-server}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
