# Reset a VM that is completely frozen.
#
# Helps when: for three minutes the VM's kernel accepted connections but no
# process answered, Talos and the kubelet included. Its etcd member serves
# nobody, and the others hear nothing from it. The hypervisor reports that QEMU
# answers and that the VM's processors are idle, or fully busy, on a host that
# has processor time left. In incident A such a node stayed frozen for hours. A
# watchdog would have reset it; this playbook is for machines without one. It
# works with a Proxmox VE host.
#
# Safe because: a majority of all etcd voters serves without it. Two independent
# sources must report the VM as unhealthy, and no other member may follow it as
# leader. defib does not do this while the VM or its host lacks processor time,
# or while QEMU itself hangs: then a reset does not help. It announces the reset
# one minute before, and checks that the machine has booted again.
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
