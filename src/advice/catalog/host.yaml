# The steps for findings about the hypervisor and the VMs.

findings:
  host-unreachable: [check-host-power]
  host-no-quorum: [check-proxmox-quorum]
  host-overcommitted: [migrate-vm-when-idle]
  host-busy: [throttle-busiest-vm, migrate-busiest-vm]
  host-headroom-low: [migrate-vm, shrink-vm]
  vm-ha-error: [check-ha-status, clear-ha-error]
  vm-destroyed: [find-who-destroyed-vm, replace-destroyed-node]
  vm-stopped: [start-vm, check-vm-resources]
  vm-crashed: [restart-crashed-vm]
  vm-paused: [check-storage-space, resume-vm]
  vm-hung: [check-host-storage, restart-hung-vm]
  vm-network-down: [stop-network-rollout, check-vm-network]
  vm-busy: [unlock-vm]
  vm-memory-reclaimed: [stop-memory-reclaim, disable-ballooning-in-iac]
  vm-ballooning: [disable-ballooning, reboot-vm, disable-ballooning-in-iac]
  vm-memory-small: [enlarge-small-vm, reboot-vm, change-memory-in-iac]
  vm-unprioritised: [raise-cpu-weight, change-cpu-weight-in-iac]
  voters-share-host: [separate-voters]
  host-runs-defib: [move-defib, add-heartbeat, prioritize-defib]

steps:
  check-host-power:
    kind: inspect
    text: Check power and network connectivity on {own-host}, using its console or BMC.
  check-proxmox-quorum:
    kind: inspect
    text: >-
      On any Proxmox host, check which hosts are missing: {command}. Start those hosts or restore their network
      connectivity.
    command: pvecm status
  migrate-vm-when-idle:
    kind: fix
    text: >-
      When the load is low, migrate a VM off {own-host}: {command}. Alternatively, reduce the vCPUs or memory of some
      VMs.
    command: qm migrate {guest} {host} --online --with-local-disks
  throttle-busiest-vm:
    kind: fix
    text: On {own-host}, throttle the VM that uses the most CPU
    command: qm set {neighbour} --cpulimit {cores}
    variants:
      - { when: [no-noisy-neighbor], omit: true }
      - unless: [proxmox]
        text: If {node} is a VM on an overloaded host, throttle or migrate the noisy neighbor VMs.
  migrate-busiest-vm:
    kind: fix
    text: Once the load drops, migrate the noisy VM off {own-host}
    command: qm migrate {neighbour} {host} --online --with-local-disks
  migrate-vm:
    kind: fix
    text: Migrate a VM off {own-host}
    command: qm migrate {guest} {host} --online --with-local-disks
  shrink-vm:
    kind: fix
    text: "If you cannot migrate a VM, shrink an oversized worker VM on {own-host}: {command}. Then restart that VM."
    command: qm set VMID --memory MIB
  check-ha-status:
    kind: inspect
    text: "On any Proxmox host, check the HA status: {command}. Also check the VM's recent tasks."
    command: ha-manager status
  clear-ha-error:
    kind: fix
    text: >-
      [[If etcd is healthy on all other nodes, ]]clear the error state (this stops the VM if it is running): {command},
      then `$ ha-manager set vm:{vm} --state started`.
    command: ha-manager set vm:{vm} --state disabled
    stops: node
  find-who-destroyed-vm:
    kind: inspect
    text: >-
      Check the Proxmox task log to see who destroyed the VM. If a controller did, stop it before it destroys more VMs.
  replace-destroyed-node:
    kind: fix
    text: Do not try to start the VM. Remove {node} from the etcd cluster and add a new control plane node.
  start-vm:
    kind: fix
    actions: [start-vm]
    text: Unless {node}'s VM was stopped intentionally, start it on {own-host}
    command: qm start {vm}
  check-vm-resources:
    kind: inspect
    text: >-
      If the VM does not start, check the error for a missing resource, such as host memory, an ISO image or a
      passthrough device. Also check the storage
    command: pvesm status
  restart-crashed-vm:
    kind: fix
    intro: Check the last messages on the VM console.
    text: "Then restart the VM on {own-host}: {command}, then `$ qm start {vm}`."
    command: qm stop {vm}
    stops: node
  check-storage-space:
    kind: inspect
    text: Check for full or failed storage on {own-host}
    command: pvesm status
  resume-vm:
    kind: fix
    actions: [resume-vm]
    text: If the storage is healthy, resume the VM on {own-host}
    command: qm resume {vm}
  check-host-storage:
    kind: inspect
    text: "On {own-host}, check the storage first: {command} and `$ dmesg -T | tail`."
    command: pvesm status
  restart-hung-vm:
    kind: fix
    text: >-
      If the storage recovers but the VM does not, restart the VM on {own-host}: {command}, then `$ qm start {vm}`.
    command: qm stop {vm}
    stops: node
  stop-network-rollout:
    kind: fix
    text: If a CNI or network configuration change is rolling out, stop the rollout.
  check-vm-network:
    kind: inspect
    text: >-
      Check the IP address and link state on the VM console. On {own-host}, check the VM's bridge, VLAN and firewall
      settings
    command: qm config {vm}
  unlock-vm:
    kind: fix
    text: Wait for the task to finish. If no task is running, remove the stale lock on {own-host}
    command: qm unlock {vm}
  stop-memory-reclaim:
    kind: fix
    text: "On {own-host}, stop reclaiming memory from the VM: {command}. The VM gets its full memory back immediately."
    command: qm set {vm} --delete balloon
  disable-ballooning-in-iac:
    kind: fix
    text: If Terraform or Pulumi manages the VM, also disable ballooning there.
  disable-ballooning:
    kind: fix
    text: "On {own-host}, disable ballooning: {command}. The change takes effect at the next VM start."
    command: qm set {vm} --balloon 0
  reboot-vm:
    kind: fix
    text: >-
      On {own-host}, reboot the VM: {command}.[[ Wait until its etcd member is healthy before you reboot the next
      node.]]
    command: qm reboot {vm}
    stops: node
  enlarge-small-vm:
    kind: fix
    text: "On {own-host}, increase the VM's memory to 5 GiB: {command}. The change takes effect at the next VM start."
    command: qm set {vm} --memory 5120
  change-memory-in-iac:
    kind: fix
    text: If Terraform or Pulumi manages the VM, also change the memory there.
  raise-cpu-weight:
    kind: fix
    text: >-
      On {own-host}, raise the VM's CPU weight: {command}. Set the weight of each worker VM on that host to 100, for
      example: `$ qm set {guest} --cpuunits 100`.
    command: qm set {vm} --cpuunits 1024
  change-cpu-weight-in-iac:
    kind: fix
    text: If Terraform or Pulumi manages the VM, also change `cpu.units` there.
  separate-voters:
    kind: fix
    text: While all etcd members are healthy, migrate one control plane VM off {voter-host}
    command: qm migrate {voter} {free-host} --online --with-local-disks
  move-defib:
    kind: fix
    text: Move defib to separate hardware. A small machine is enough.
  add-heartbeat:
    kind: fix
    text: If you cannot move defib, add a `heartbeat` under `notify` in defib.yaml to get an alert when defib is down.
  prioritize-defib:
    kind: fix
    text: On {defib-host}, give defib CPU priority over other VMs
    command: "{prioritise-defib}"
