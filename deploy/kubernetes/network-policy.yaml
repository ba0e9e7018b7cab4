# Everybody may use HTTPS and DNS. RPC and gossip are for agents.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-server
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: muster-server
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 8501}
        - {port: 8600}
        - {port: 8600, protocol: UDP}
    # Add an ipBlock for the agents outside the cluster.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: muster-server
      ports:
        - {port: 8300}
        - {port: 8301}
        - {port: 8301, protocol: UDP}
