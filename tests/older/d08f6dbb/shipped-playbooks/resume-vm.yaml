# Resume a VM that stands still although nobody works on it.
#
# Helps when: a suspension, a snapshot or a migration broke off and left the VM
# paused for five minutes; or somebody reset a paused VM, which then waits to be
# resumed. defib does not resume a VM that its hypervisor paused for a disk
# error, because that does not help. It works with a Proxmox VE host.
#
# Safe because: nothing is taken down. defib announces it two minutes before,
# because a person may have paused the VM.
name: resume-vm
when: { finding: vm-paused, for: 5m }
require: [ hypervisor-reachable ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 10m }
veto: 2m
steps:
  - resume-vm: { deadline: 75s }
verify: { cleared: [ vm-paused, machine-unreachable ],
          within: 5m, steady-for: 20s }
on-failure: notify
