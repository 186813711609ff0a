# Reset a VM that is completely frozen.
#
# Use when: the VM accepts TCP connections, but no process has responded for
# three minutes, including Talos and the kubelet. Its etcd member serves no
# clients and sends nothing to its peers. Proxmox reports that QEMU is
# responding, that the vCPUs are either idle or fully busy, and that the host
# has spare CPU. In a real outage, a node stayed frozen like this for hours. A
# watchdog would have reset it; this playbook is for nodes without one. Requires
# Proxmox VE.
#
# Why it is safe: etcd keeps quorum without this member. Two independent sources
# must report the VM as unhealthy, and no other member may still see it as the
# leader. The playbook does not run while the VM or its host is short of CPU or
# QEMU is unresponsive, because a reset would not fix that. defib announces the
# reset one minute in advance and verifies that the node has rebooted.
name: reset-frozen-vm
when: { finding: machine-frozen, for: 3m }
require: [ hypervisor-reachable, vm-hangs, etcd-data-sound ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }
veto: 60s
steps:
  - reset-vm: { deadline: 60s }
verify: { cleared: [ machine-frozen, machine-unreachable ],
          within: 10m, steady-for: 20s }
on-failure: notify
