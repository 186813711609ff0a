# Example values for the chart in deploy/helm/defib. See docs/sharding.md.
image: REGISTRY/defib:TAG

config:
  mode: act
  canaries: ["192.0.2.254:53"]

shards:
  east:
    secrets: [defib-east]
    clusters:
      - name: prod
        nodes:
          - { name: cp1, address: 192.0.2.1 }
          - { name: cp2, address: 192.0.2.2 }
          - { name: cp3, address: 192.0.2.3 }
        vip: 192.0.2.100:6443
        talos: { talosconfig: prod-talosconfig }
        arm: [restart-kubelet]
      - name: staging
        nodes: [{ name: cp1, address: 192.0.2.11 }]
        kubernetes: { kubeconfig: staging.kubeconfig }
  west:
    secrets: [defib-west]
    config: { mode: ask }
    clusters:
      - name: edge
        nodes: [{ name: cp1, address: "2001:db8::1" }]
        kubernetes: { kubeconfig: edge.kubeconfig }
