# Raise the CPU weight of a control plane VM that is starved of CPU.
#
# Use when: the host does not have enough CPU for all its VMs, and this VM has
# no priority over them. In a real outage, three control plane VMs with cpuunits
# 100 were starved until etcd lost quorum. The fix was cpuunits 1024, which this
# playbook applies immediately. Requires Proxmox VE.
#
# Why it is safe: the change applies to the running VM without a restart. Other
# VMs only lose CPU time under contention. defib sets at most 1024, and only if
# the host reports that the VM is waiting for CPU. If an operator lowers the
# weight again, defib does not raise it a second time. `defib history` shows the
# previous value and the command to restore it. If Terraform or Pulumi manages
# cpuunits, also change the value there.
name: prioritise-control-plane
when: { finding: host-starved, for: 5s }
require: [ hypervisor-reachable, vm-starved ]
limits: { per-node: 1 per 24h, per-cluster: 9 per 24h, cooldown: 1m }
steps:
  - prioritise-vm: { deadline: 30s }
verify: { cleared: vm-unprioritised, within: 30s, steady-for: 1s }
on-failure: notify
