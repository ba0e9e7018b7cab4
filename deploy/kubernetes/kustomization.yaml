# Three secure servers, their DNS, and the sync of this cluster's Services: docs/operate/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: muster
resources:
  - namespace.yaml
  - network-policy.yaml
  - servers.yaml
  - sync.yaml
configMapGenerator:
  - name: muster-server
    files:
      - server.hcl
# Set newName to the image's name in your registry.
images:
  - name: muster
    newName: muster
    newTag: 0.7.0
