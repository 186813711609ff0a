# Start a VM that stopped unexpectedly.
#
# Use when: Proxmox has reported a control plane VM as stopped for two minutes,
# after a VM crash or a host reboot. Requires Proxmox VE.
#
# Why it is safe: nothing is disrupted, and the etcd member on this VM is
# confirmed to be down. defib does not start a VM that was stopped by an
# operator or Proxmox HA, that Talos was shutting down, that is set not to start
# at boot (`onboot: 0`), or that stopped for an unknown reason. The start is
# announced one minute in advance.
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
