# Resume a paused VM that has no task in progress.
#
# Use when: an interrupted suspend, snapshot or migration has left the VM paused
# for five minutes, or a paused VM was reset and is waiting to be resumed. defib
# does not resume a VM that was paused because of a disk error, since that would
# not fix the problem. Requires Proxmox VE.
#
# Why it is safe: nothing is disrupted. defib announces the action two minutes
# in advance, in case an operator paused the VM.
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
