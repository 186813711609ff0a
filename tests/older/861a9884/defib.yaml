# defib's configuration for the lab. Paths are relative to this file.
mode: act
journal: journal
listen: 127.0.0.1:9870
playbooks: playbooks
metrics: full
logs: { listen: "192.0.2.200:6050", mebibytes: 64 }
disruptive: { per-node: 2 per 24h, per-fleet: 4 per 1h }
thresholds: { etcd-slow-disk: { fsync-from: 50ms, opens-after: 2m } }
canaries: ["192.0.2.254:9"]
hypervisors:
  rack1:
    proxmox:
      endpoints: [https://192.0.2.11:8006, https://192.0.2.12:8006]
      token-id: defib@pve!watch
      token-secret-file: pki/pve-watch.secret
      ca-file: pki/pve-root-ca.crt
clusters:
  - name: lab
    vip: 192.0.2.100:6443
    arm: [restart-kubelet, start-kubelet, reclaim-space]
    distribution: talos
    snapshots: { folder: snapshots, every: 6h }
    arm-unproven: [restart-apiserver]
    hypervisor: rack1
    nodes:
      - { name: cp1, address: 192.0.2.1 }
      - { name: cp2, address: 192.0.2.2 }
      - { name: cp3, address: 192.0.2.3 }
    kubernetes: { ca: pki/kubernetes-ca.crt, certificate: pki/defib-kubernetes.crt, key: pki/defib-kubernetes.key }
    etcd: { ca: pki/etcd-ca.crt, certificate: pki/defib-etcd.crt, key: pki/defib-etcd.key }
    talos: { talosconfig: talosconfig, context: lab }
    lifeline: { listen: "127.0.0.1:16443", kubeconfig: { file: lifeline.kubeconfig, from: kubeconfig } }
