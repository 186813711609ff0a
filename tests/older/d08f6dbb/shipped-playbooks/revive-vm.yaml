# Start a VM that stopped, and that nobody stopped on purpose.
#
# Helps when: the hypervisor has reported for two minutes that a control-plane
# VM does not run, after a crash of the VM or a reboot of its host. It works
# with a Proxmox VE host.
#
# Safe because: nothing is taken down, and the etcd member on this VM is proven
# down. defib does not start a VM that a person or HA stopped, that Talos was
# shutting down, or that is set not to start with its host (`onboot: 0`). If
# defib does not know why the VM stopped, it does not start it either. It
# announces the start one minute before.
name: revive-vm
when: { finding: vm-stopped, for: 2m }
require: [ hypervisor-reachable ]
limits: { per-node: 1 per 6h, per-cluster: 2 per 6h, cooldown: 11m }
veto: 60s
steps:
  - start-vm: { deadline: 2m }
verify: { cleared: [ vm-stopped, machine-unreachable ],
          within: 10m, steady-for: 20s }
on-failure: notify
