# Give a control-plane VM a larger CPU share while its host starves it.
#
# Helps when: the host has too little processor time for all its VMs, and this
# VM waits like any other. In incident A three control-plane VMs with cpuunits
# 100 waited until etcd lost quorum. Afterwards they were given 1024. defib does
# the same at once. It works with a Proxmox VE host.
#
# Safe because: the change applies to the running VM, and nothing is restarted.
# Other VMs get less only while they compete for the processor. defib sets 1024
# at most, and only if the host reports that the VM waits. If somebody lowers
# the share again, defib does not raise it a second time. `defib history` shows
# the old value and the command that restores it. If Terraform or Pulumi manages
# cpuunits, change the value there, too.
name: prioritise-control-plane
when: { finding: host-starved, for: 5s }
require: [ hypervisor-reachable, vm-starved ]
limits: { per-node: 1 per 24h, per-cluster: 9 per 24h, cooldown: 1m }
steps:
  - prioritise-vm: { deadline: 30s }
verify: { cleared: vm-unprioritised, within: 30s, steady-for: 1s }
on-failure: notify
