# The steps for findings about a node and its services.

findings:
  host-starved: [throttle-busy-vms, throttle-backup, prioritize-node]
  machine-leaving: [pause-removal, update-node-list]
  machine-flapping:
    - when: [talos]
      steps: [watch-for-panic, talos-check-hardware-errors]
    - steps: [check-previous-boot, watch-for-panic]
  machine-powered-off: [recover-power-on, power-on-node, remove-member-of-lost-node]
  machine-unreachable:
    - when: [upgrading]
      steps: [wait-for-upgrade, boot-previous-version]
    - when: [talos, resetting]
      steps: [stop-reset, reconfigure-after-reset]
    - when: [going-down]
      steps: [wait-for-reboot, start-or-power-cycle]
    - when: [vm-running]
      steps: [check-vm-console, check-running-vm-network]
    - when: [power-on]
      steps: [check-node-network, recover-power-cycle, remove-member-of-lost-node]
    - steps: [check-power-state, check-node-network, remove-member-of-lost-node]
  machine-frozen:
    - when: [qemu-unresponsive]
      steps: [power-cycle-hung-vm]
    - when: [power-on]
      steps: [recover-power-cycle, check-storage-after-freeze]
    - when: [talos]
      steps: [throttle-vm-and-wait, talos-reset-frozen-node, check-storage-after-freeze]
    - steps: [power-cycle-frozen-node, check-storage-after-freeze]
  machine-unconfigured: [talos-list-disks, reboot-unconfigured-node, talos-reapply-config]
  machine-starting:
    - when: [node-access-down]
      steps: [check-stuck-boot, power-cycle-stuck-boot]
    - when: [talos, going-down]
      steps: [talos-find-stuck-task, reboot-for-stuck-task]
    - when: [talos, kubelet-preparing]
      steps: [talos-check-kubelet-wait, check-kubelet-image]
    - steps: [talos-check-services, talos-interpret-boot-wait]
  machine-booting:
    - when: [node-access-down]
      steps: [check-stuck-boot, power-cycle-stuck-boot]
    - when: [talos, kubelet-preparing]
      steps: [talos-check-kubelet-wait, check-kubelet-image]
    - when: [talos]
      steps: [talos-wait-for-boot, talos-interpret-boot-wait]
    - steps: [check-boot-console]
  boot-unfinished:
    - when: [talos, going-down]
      steps: [talos-find-stuck-task, reboot-for-stuck-task]
    - steps: [talos-find-unstarted-service, fix-extension]
  machine-rebooted: [check-power-supply]
  talos-hung: [talos-connect-through-peer, reboot-without-talos-api]
  talos-certificate-expiring: [talos-check-renewal, talos-check-node-clock, fix-talos-renewal]
  ssh-failing: [check-ssh-login, reinstall-node-script]
  machine-memory-short:
    - when: [talos, apiserver-used-most-memory]
      steps: [add-memory, find-heavy-client, talos-raise-memory-request]
    - when: [apiserver-used-most-memory]
      steps: [add-memory, find-heavy-client]
    - when: [talos]
      steps: [talos-list-memory-consumers, add-memory, talos-raise-memory-request]
    - steps: [list-memory-consumers, add-memory]
  machine-disk-low:
    - when: [talos]
      steps: [talos-check-disk-usage]
    - steps: [check-disk-usage]
  machine-disk-full:
    - when: [talos]
      steps: [talos-check-disk-usage, free-disk-space]
    - steps: [check-disk-usage, free-disk-space]
  disk-failing:
    - when: [filesystem-error-only]
      steps: [reboot-for-filesystem, repair-filesystem]
    - when: [talos]
      steps: [talos-check-kernel-log, check-disk-health, replace-disk]
    - steps: [check-kernel-log, check-disk-health, replace-disk]
  kernel-stalled:
    - when: [talos]
      steps: [talos-find-stack-traces, check-disk-and-host]
    - steps: [check-kernel-log, check-disk-and-host]
  network-card-hangs:
    - when: [talos]
      steps: [talos-find-nic, disable-offloading]
    - steps: [check-kernel-log, disable-offloading]
  conntrack-full:
    - when: [talos]
      steps: [talos-count-conntrack, talos-raise-conntrack-limit]
    - steps: [raise-conntrack-limit]
  large-packets-lost: [test-path-mtu, align-mtu]
  clock-source-unstable:
    - when: [talos]
      steps: [talos-check-clock, check-vm-pauses]
    - steps: [check-time-sync, check-vm-pauses]
  clock-skewed:
    - when: [talos]
      steps: [talos-compare-clock, check-ntp-server]
    - steps: [check-time-sync, check-ntp-server]
  runtime-unhealthy:
    - when: [talos, runtime-fails-to-start]
      unless: [only-good-data]
      steps: [talos-check-runtime-logs, talos-wipe-runtime-state]
    - when: [talos, runtime-fails-to-start]
      steps: [talos-check-runtime-logs, talos-save-etcd-before-wipe]
    - when: [runtime-fails-to-start]
      steps: [check-kubelet-logs, remove-runtime-state]
    - when: [talos]
      steps: [talos-check-runtime-logs, talos-reboot-for-runtime]
    - steps: [check-kubelet-logs, restart-runtime]
  kubelet-left-stopped: [talos-start-stopped-kubelet]
  kubelet-down:
    - when: [talos, kubelet-restarting]
      steps: [talos-check-kubelet-logs, fix-service-error]
    - when: [kubelet-restarting]
      steps: [check-kubelet-logs, fix-service-error]
    - when: [talos, kubelet-starting]
      steps: [talos-check-kubelet-wait, talos-check-kubelet-exit]
    - when: [kubelet-starting]
      steps: [check-kubelet-logs, fix-waiting-service]
    - when: [talos, kubelet-preparing]
      steps: [talos-check-kubelet-wait, check-kubelet-image]
    - when: [talos, kubelet-stopping]
      steps: [talos-find-hung-process, reboot-for-stopping-kubelet]
    - when: [talos]
      steps: [talos-check-kubelet-service, talos-start-kubelet]
    - steps: [check-kubelet-logs, restart-kubelet]
  static-pods-not-written: [talos-check-static-pod-error, talos-roll-back]
  kubelet-wedged:
    - when: [talos]
      steps: [talos-check-kubelet-logs, talos-restart-kubelet, talos-reboot-for-stuck-kubelet]
    - steps: [check-kubelet-logs, restart-kubelet]
  kubelet-unhealthy:
    - when: [talos]
      steps: [talos-check-kubelet-logs, talos-restart-unhealthy-kubelet, talos-reboot-for-unhealthy-kubelet]
    - steps: [check-kubelet-logs, restart-kubelet, reboot-for-unhealthy-kubelet]
  swap-enabled: [disable-swap]
  kubelet-certificate-expiring: [find-pending-csr, check-kubelet-logs, reissue-kubelet-kubeconfig]
  kubelet-self-signed-certificate-expiring: [regenerate-kubelet-certificate]
  node-not-ready:
    - when: [talos]
      steps: [check-node-conditions, talos-check-kubelet-logs, interpret-kubelet-logs]
    - steps: [check-services, check-service-logs, interpret-node-conditions]
  static-pod-failing: [describe-static-pods, check-exited-container, fix-kubelet-probe]
  haproxy-down: [check-haproxy-logs, start-haproxy]
  keepalived-down: [check-keepalived-logs, start-keepalived]
  watchdog-off:
    - when: [talos]
      steps: [talos-add-watchdog, talos-enable-watchdog]
    - steps: [add-watchdog, enable-watchdog]
  back-off-uncapped:
    - when: [talos]
      steps: [cap-backoff, talos-place-backoff-setting]
    - steps: [cap-backoff]
  logs-not-shipped: [list-log-senders, configure-log-shipping]

steps:
  check-kubelet-logs:
    kind: inspect
    text: Check the kubelet and containerd logs on {node}
    command: journalctl -u kubelet -u containerd -n 100 --no-pager
    needs: [shell]
    variants:
      - when: [k3s]
        text: >-
          On the affected node, check the k3s logs, which include the kubelet logs: {command}. The containerd logs are
          in `/var/lib/rancher/k3s/agent/containerd/containerd.log`.
        command: journalctl -u k3s -u k3s-agent -n 100 --no-pager
        needs: [shell]
      - when: [rke2]
        text: >-
          On the affected node, as root, check the RKE2 and kubelet logs: {command} and `$ tail -n 100
          /var/lib/rancher/rke2/agent/logs/kubelet.log`.
        command: journalctl -u rke2-server -u rke2-agent -n 100 --no-pager
        needs: [shell]
      - when: [k0s]
        text: On the affected node, check the k0s logs for kubelet and containerd errors
        command: journalctl -u k0scontroller -u k0sworker -n 100 --no-pager
        needs: [shell]
      - unless: [talos, kubeadm]
        text: On the affected node, check the logs of the kubelet and the container runtime.
  check-services:
    kind: inspect
    text: On {node}, check that the kubelet and containerd are running
    command: systemctl is-active kubelet containerd
    needs: [shell]
    variants:
      - when: [etcd-service, other]
        text: Check the state of etcd.service on {node}
        command: systemctl status etcd --no-pager
        needs: [shell]
      - when: [k3s-or-rke2]
        text: >-
          Check the status of {distribution}, which runs the kubelet and containerd: {command}. Also check the disk
          space: `$ df -h`.
        command: systemctl status {unit} --no-pager
        needs: [shell]
      - when: [k0s]
        text: >-
          Check the status of k0s, which runs the kubelet and containerd if the node is also a worker: {command}. Also
          check the disk space: `$ df -h`.
        command: systemctl status k0scontroller --no-pager
        needs: [shell]
      - unless: [talos, kubeadm]
        text: Check that the kubelet and the container runtime are running, and that the node has free disk space.
  restart-kubelet:
    kind: fix
    actions: [restart-service kubelet]
    intro: Fix any cause that the logs show.
    text: Unless {node} is under maintenance, restart the kubelet
    command: systemctl restart kubelet
    needs: [shell]
    variants:
      - { when: [k3s], use: restart-k3s }
      - when: [rke2]
        intro: Fix any cause that the logs show.
        text: "[[If the other server nodes are healthy, ]]restart RKE2 on {node}, as root"
        command: systemctl restart --no-block rke2-server
        needs: [shell]
        stops: node
      - unless: [talos, kubeadm]
        text: Fix any cause that the logs show, then restart the kubelet on {node}.
        stops: node
  restart-k3s:
    kind: fix
    actions: [restart-server]
    text: >-
      [[If the other server nodes are healthy, ]]restart k3s on {node}, as root: {command}. This restarts both etcd and
      the API server[[, so restart only one node at a time]].
    command: systemctl restart --no-block k3s
    needs: [shell]
    stops: node
    variants:
      - when: [sql-datastore]
        text: Restart k3s on {node}, as root
        command: systemctl restart --no-block k3s
        needs: [shell]
        stops: node
  throttle-busy-vms:
    kind: fix
    text: "On {own-host}, throttle the VM that uses the most CPU: {command}. Repeat for other busy VMs."
    command: qm set {neighbour} --cpulimit {cores}
    variants:
      - { when: [no-noisy-neighbor], omit: true }
      - unless: [proxmox]
        text: If {node} is a VM on an overloaded host, throttle or migrate the noisy neighbor VMs.
  throttle-backup:
    kind: fix
    text: If a backup is running, throttle it (`bwlimit`) or reschedule it. Pause any ZFS scrub on {own-host}
    command: zpool scrub -p {scrub-pool}
    variants:
      - when: [proxmox, no-zfs-scrub]
        text: If a backup is running, throttle it (`bwlimit`) or reschedule it.
      - unless: [proxmox]
        text: If a backup or a disk scrub is running on the host, throttle or reschedule it.
  prioritize-node:
    kind: fix
    actions: [prioritise-vm]
    text: On {own-host}, give {node} CPU priority over the workers
    command: qm set {vm} --cpuunits 1024
    variants:
      - { when: [has-cpu-priority], omit: true }
      - unless: [proxmox]
        text: In your hypervisor, give {node} CPU priority over the workers.
  pause-removal:
    kind: fix
    text: >-
      Do not repair {node}. If the removal is unintended, pause the Cluster resource in the management cluster before
      the next Machine is deleted.
  update-node-list:
    kind: fix
    text: After {node} is removed, replace it with the new node in defib.yaml and run {command}.
    command: defib reload
  watch-for-panic:
    kind: inspect
    text: >-
      Watch the console of {node} for a kernel panic or a watchdog reset, which are usually not logged. Also check the
      BMC or hypervisor event log, the power supply and the RAM.
  talos-check-hardware-errors:
    kind: inspect
    text: Check the kernel log for hardware errors
    command: talosctl -n {address} dmesg
    needs: [talos-api]
  check-previous-boot:
    kind: inspect
    text: Check the end of the previous boot's log on {node}
    command: journalctl -b -1 -n 200 --no-pager
    needs: [shell]
  wait-for-upgrade:
    kind: fix
    text: >-
      [[Do not upgrade other nodes. ]]If {node} is still down 5 minutes after it reboots, check its console for a boot
      error, a missing driver or a changed interface name or address.
  boot-previous-version:
    kind: revert
    text: To roll back, power-cycle {node}{how-to-reset}. Then select the previous version in the boot menu.
    stops: node
  stop-reset:
    kind: fix
    text: >-
      {node} was being reset, which erases its configuration and data. If the reset was unintended, stop the tool that
      triggered it.
  reconfigure-after-reset:
    kind: inspect
    text: >-
      Check the console. The node may be in maintenance mode at another address. Apply its configuration again, and
      restore an etcd snapshot if no member is left.
  wait-for-reboot:
    kind: fix
    text: >-
      {node} was rebooting or shutting down. Give the node 5 minutes to boot, and watch its console. Find and stop
      whatever triggered the shutdown[[ before more nodes go down]].
  start-or-power-cycle:
    kind: fix
    intro: If {node} is powered off, start it.
    text: >-
      If the boot is stuck, fix the error on the console and power-cycle {node}{how-to-reset}. If the boot fails after
      an upgrade, select the previous version in the boot menu.
    stops: node
  check-vm-console:
    kind: fix
    intro: The VM is running, so check its console.
    text: If the console shows a panic or a stuck boot, power-cycle {node}{how-to-reset}.
    stops: node
  check-running-vm-network:
    kind: inspect
    text: >-
      If the console looks normal, check the node's address, and the network and firewall between defib and {address}
    command: ping {address}
  check-power-state:
    kind: fix
    actions: [reboot-node powercycle, power-cycle]
    intro: Check the power state and console of {node} (for a VM, run `$ qm status {vm}` on {own-host}).
    text: If the node is frozen, power-cycle it.
    stops: node
    variants:
      - unless: [proxmox]
        intro: Check the power state and console of {node}.
        text: If the node is frozen, power-cycle it.
        stops: node
  recover-power-on:
    kind: fix
    actions: [power-on]
    playbook: power-on
    text: If nobody is working on {node}, power it on
    command: defib recover --playbook power-on --node {node}
    variants:
      - { unless: [node-access], omit: true }
  power-on-node:
    kind: fix
    actions: [power-on]
    text: If nobody is working on {node} and it stays off, check its power supply and switch it on by hand.
  recover-power-cycle:
    kind: fix
    actions: [power-cycle]
    playbook: power-cycle-frozen
    text: "If {node} is frozen, power-cycle it: {command}. The command asks for confirmation."
    command: defib recover --node {node}
    variants:
      - { unless: [node-access], use: check-power-state }
  remove-member-of-lost-node:
    kind: fix
    playbook: remove-gone-member
    text: If {node} will never return, remove its etcd member before you join a replacement
    command: defib recover --playbook remove-gone-member --node {node} --declare-failed {node}
    variants:
      - { unless: [member-absent], omit: true }
      - { when: [no-quorum], omit: true }
      - { when: [external-etcd], omit: true }
      - { when: [k3s-or-rke2], use: delete-node-of-lost-member }
      - { when: [k0s], use: k0s-remove-lost-member }
      - { when: [other], omit: true }
      - { unless: [node-access], omit: true }
  delete-node-of-lost-member:
    kind: fix
    text: If {node} will never return and the other servers are healthy, delete its Node, which removes its etcd member
    command: kubectl delete node {node}
    needs: [any-apiserver]
  k0s-remove-lost-member:
    kind: fix
    text: If {node} will never return and the other controllers are healthy, remove its etcd member on one of them
    command: k0s etcd leave --peer-address {address}
    stops: etcd
  check-node-network:
    kind: inspect
    text: >-
      If {node} is running, check its IP address, link state and kernel log on the console. Then check the network and
      firewall
    command: ping {address}
  power-cycle-hung-vm:
    kind: fix
    text: If the host's storage works but {node} stays frozen, power-cycle {node}{how-to-reset}.
    stops: node
  throttle-vm-and-wait:
    kind: fix
    text: "If {own-host} is under high load, throttle the VM that uses the most CPU: {command}. Then wait a minute."
    command: qm set {neighbour} --cpulimit {cores}
    variants:
      - { when: [no-noisy-neighbor], omit: true }
      - unless: [proxmox]
        text: If {node} is a VM on an overloaded host, throttle or migrate the noisy neighbor VMs.
  talos-reset-frozen-node:
    kind: fix
    actions: [reset-vm]
    text: >-
      If {node} stays frozen, hard-reset it. For a VM, run this on {own-host}: {command}. Do not use `talosctl reset`,
      which erases the node.
    command: qm reset {vm}
    stops: node
    variants:
      - unless: [proxmox]
        text: >-
          If {node} stays frozen, press its reset button or reset the VM in your hypervisor. Do not use
          `talosctl reset`, which erases the node.
        stops: node
  check-storage-after-freeze:
    kind: inspect
    text: If {node} freezes again, check its storage.
  power-cycle-frozen-node:
    kind: fix
    actions: [reset-vm]
    text: Power-cycle {node} from its hypervisor or console.
    stops: node
  talos-list-disks:
    kind: inspect
    text: List the disks
    command: talosctl -n {address} get disks --insecure
    note: This command works only in maintenance mode.
    needs: [talos-api]
  reboot-unconfigured-node:
    kind: fix
    text: If the system disk is listed, reboot the node once. The disk may not have been ready at boot.
    stops: node
  talos-reapply-config:
    kind: fix
    text: >-
      If {node} boots into maintenance mode again, reapply its configuration: {command}.[[ If its disk was erased, first
      remove its old etcd member. Without quorum, recover etcd from a surviving member instead.]]
    command: talosctl -n {address} apply-config --insecure -f controlplane.yaml
    needs: [talos-api]
  check-stuck-boot:
    kind: inspect
    text: >-
      Check the console of {node} to see what the boot is waiting for, such as a disk, its encryption key, DNS or time
      sync.
  power-cycle-stuck-boot:
    kind: fix
    text: >-
      If the boot is stuck, fix the cause and power-cycle {node}{how-to-reset}. After a failed upgrade, select the
      previous version in the boot menu.
    stops: node
  talos-find-stuck-task:
    kind: inspect
    text: Find the task that is stuck, such as a drain, an image pull or an unmount
    command: talosctl -n {address} dmesg
    needs: [talos-api]
  reboot-for-stuck-task:
    kind: fix
    intro: >-
      If the task stays stuck, confirm that the installer is not writing to the disk[[ and that any other nodes are
      healthy]].
    text: Only then force a reboot of {node}{how-to-reset}.
    stops: node
  talos-check-kubelet-wait:
    kind: inspect
    text: "Check what the kubelet is waiting for: {command} and `$ talosctl -n {address} dmesg`."
    command: talosctl -n {address} service kubelet
    needs: [talos-api]
  check-kubelet-image:
    kind: inspect
    text: >-
      If the kubelet image is still being pulled, check that the tag is correct and that {node} can resolve and reach
      the registry.
  talos-check-services:
    kind: inspect
    text: "Check what Talos is waiting for: {command} and `$ talosctl -n {address} dmesg`."
    command: talosctl -n {address} services
    needs: [talos-api]
  talos-interpret-boot-wait:
    kind: revert
    text: If Talos is waiting for time sync, check DNS and the NTP server
    command: talosctl -n {address} time
    note: >-
      If Talos is waiting for the network or the etcd spec, check the node's addresses against the configured subnets.
      If Talos is waiting for a volume or mount, check the disks and their configuration. If the problem began after a
      change, revert that change.
    needs: [talos-api]
  talos-wait-for-boot:
    kind: fix
    intro: A boot usually takes up to 2 minutes.
    text: If it takes longer, check what Talos is waiting for
    command: talosctl -n {address} dmesg
    needs: [talos-api]
  check-boot-console:
    kind: inspect
    text: Check the console of {node} to see what the boot is waiting for.
  talos-find-unstarted-service:
    kind: inspect
    text: Find the service that has not started
    command: talosctl -n {address} services
    needs: [talos-api]
  fix-extension:
    kind: fix
    text: >-
      If the service belongs to a system extension, configure or remove the extension.[[ Do not roll this Talos image
      out to other nodes.]]
  check-power-supply:
    kind: inspect
    text: >-
      Unless someone rebooted the node, check its power supply, and look for a kernel panic or watchdog reset on its
      console or in the host's logs.
  talos-connect-through-peer:
    kind: inspect
    text: >-
      Connect through another node: {command}. If that works, the Talos API port is blocked only between defib and
      {node}.
    command: talosctl -e {other} -n {address} version
    needs: [any-talos-api, peers]
  reboot-without-talos-api:
    kind: revert
    intro: If the Talos API stays down, check the console of {node} for the reason.
    text: Revert any recent upgrade or configuration change, and reboot the node from its console or hypervisor.
    stops: node
  talos-check-renewal:
    kind: inspect
    text: Check the Talos controller logs for renewal errors
    command: talosctl -n {address} logs controller-runtime
    needs: [talos-api]
  talos-check-node-clock:
    kind: inspect
    text: Check the clock on {node}
    command: talosctl -n {address} time
    needs: [talos-api]
  fix-talos-renewal:
    kind: fix
    text: >-
      Fix the renewal before the certificate expires, or the Talos API on {node} becomes inaccessible. etcd and the API
      server keep running.
  check-ssh-login:
    kind: inspect
    text: Check that you can log in to {address} with your own SSH key, and that the node has sudo and crictl.
  reinstall-node-script:
    kind: fix
    text: >-
      If you reinstalled {node} or upgraded defib, run {command} again. If the host key or the hostname changed for no
      known reason, investigate first.
    command: defib node install
  add-memory:
    kind: fix
    intro: Give {node} more memory{memory-figures}.
    text: >-
      On {own-host}, run {command}, then `$ qm reboot {vm}`. Resize one node[[ at a time, failed nodes first,]] and wait
      until `$ defib check` shows `✓ ok`.
    command: qm set {vm} --memory {mib}
    stops: node
    variants:
      - { when: [enough-memory], omit: true }
      - unless: [proxmox]
        intro: Give {node} more memory{memory-figures}.
        text: Resize one node[[ at a time, failed nodes first,]] and wait until {command} shows `✓ ok`.
        command: defib check
        stops: node
  find-heavy-client:
    kind: fix
    text: >-
      If the API server's memory usage has grown, adding memory only delays the problem. Use the audit log to find a
      client that lists or creates many objects, and stop that client.
  talos-raise-memory-request:
    kind: fix
    text: >-
      Raise the API server's memory request on {node} (this restarts the pod): {command}. Do not exceed its limit. If
      Talos rejects that, the node has the newer document: `$ talosctl -n {address} patch mc -p '{apiVersion: v1alpha1,
      kind: KubeAPIServerConfig, resources: {requests: {memory: {request}}}}'`.
    command: "talosctl -n {address} patch mc -p '{cluster: {apiServer: {resources: {requests: {memory: {request}}}}}}'"
    needs: [talos-api]
    stops: apiserver
    variants:
      - { when: [memory-limit-too-low], omit: true }
      - when: [talos-without-documents]
        text: >-
          Raise the API server's memory request on {node} (this restarts the pod): {command}. Do not exceed its limit.
        command: >-
          talosctl -n {address} patch mc -p '{cluster: {apiServer: {resources: {requests: {memory: {request}}}}}}'
        needs: [talos-api]
        stops: apiserver
  talos-list-memory-consumers:
    kind: inspect
    text: >-
      List the processes that use the most memory: {command}. If a process's memory usage keeps growing, adding memory
      only delays the problem.
    command: talosctl -n {address} processes --sort rss
    needs: [talos-api]
    variants:
      - { when: [memory-consumers-known], omit: true }
  list-memory-consumers:
    kind: inspect
    text: >-
      List the processes that use the most memory on {node}: {command}. If a process's memory usage keeps growing,
      adding memory only delays the problem.
    command: ps -eo rss,comm --sort -rss | head
    needs: [shell]
    variants:
      - { when: [memory-consumers-known], omit: true }
  talos-check-disk-usage:
    kind: inspect
    text: Check disk usage
    command: talosctl -n {address} usage /var --depth 2
    needs: [talos-api]
  check-disk-usage:
    kind: inspect
    text: Check disk usage on {node}
    command: df -h
    needs: [shell]
  free-disk-space:
    kind: fix
    text: Free up space now, or expand the disk.
  reboot-for-filesystem:
    kind: fix
    intro: Run `$ defib snapshot`.
    text: >-
      If the filesystem is shut down or read-only[[ and the other nodes are healthy]], force a reboot of
      {node}{how-to-reset}. A clean reboot may hang.
    needs: [any-etcd]
    stops: node
  repair-filesystem:
    kind: fix
    text: >-
      If the filesystem does not mount or the error returns, repair the filesystem, update the kernel and test the RAM.
      Replace the disk only if the kernel or SMART reports I/O errors.
  talos-check-kernel-log:
    kind: inspect
    text: Check the kernel log
    command: talosctl -n {address} dmesg
    needs: [talos-api]
  check-disk-health:
    kind: fix
    intro: Check the disk's SMART data and cabling. For a VM, check the host's storage.
    text: If the storage recovers but the node does not, force a reboot{how-to-reset}.
    stops: node
  replace-disk:
    kind: fix
    text: "If the disk is failing, take an etcd snapshot: {command}. Then replace the disk."
    command: defib snapshot
    needs: [any-etcd]
  check-kernel-log:
    kind: inspect
    text: Check the kernel log on {node}
    command: journalctl -k -n 200 --no-pager
    needs: [shell]
  talos-find-stack-traces:
    kind: inspect
    text: Check the kernel log for stack traces
    command: talosctl -n {address} dmesg
    needs: [talos-api]
  check-disk-and-host:
    kind: inspect
    text: Check the node's disk and the load on its host.
  talos-find-nic:
    kind: inspect
    text: Find the affected NIC in the kernel log
    command: talosctl -n {address} dmesg
    needs: [talos-api]
  disable-offloading:
    kind: fix
    text: Disable offloading (TSO, GSO) and power saving on the NIC, or use a different NIC.
  talos-count-conntrack:
    kind: inspect
    text: Check the number of conntrack entries
    command: talosctl -n {address} read /proc/sys/net/netfilter/nf_conntrack_count
    needs: [talos-api]
  talos-raise-conntrack-limit:
    kind: fix
    text: >-
      Stop the workload that is opening the connections, or raise `net.netfilter.nf_conntrack_max` under
      `machine.sysctls`.
  raise-conntrack-limit:
    kind: fix
    text: Stop the workload that is opening the connections, or raise the sysctl `net.netfilter.nf_conntrack_max`.
  test-path-mtu:
    kind: inspect
    text: Test the path MTU from defib's host[[ and from another node]]
    command: ping -M do -s {ping-size} {address}
  align-mtu:
    kind: fix
    text: Set the same MTU on the node, its bridge, its switch and every tunnel on the path.
  talos-check-clock:
    kind: inspect
    text: Check the clock
    command: talosctl -n {address} time
    needs: [talos-api]
  check-vm-pauses:
    kind: inspect
    text: Check whether the hypervisor paused or migrated the VM.
  check-time-sync:
    kind: inspect
    text: Check time synchronization on {node}
    command: timedatectl
  talos-compare-clock:
    kind: inspect
    text: Compare the node's clock with its NTP server
    command: talosctl -n {address} time
    needs: [talos-api]
  check-ntp-server:
    kind: inspect
    text: If all nodes have the same offset, check their NTP server and the clock on defib's host
    command: date
  talos-check-runtime-logs:
    kind: inspect
    text: "Check the logs of the failing service: {command} or `$ talosctl -n {address} logs containerd`."
    command: talosctl -n {address} logs cri
    needs: [talos-api]
  talos-wipe-runtime-state:
    kind: fix
    intro: If the error names a setting, correct it. If the runtime's stored state is damaged, a reboot does not help.
    text: >-
      The other etcd members have quorum, so you can wipe the EPHEMERAL partition. That erases the etcd data and the
      local volumes on {node}.
    erases: etcd-data
  talos-save-etcd-before-wipe:
    kind: fix
    intro: >-
      If the error names a setting, correct it. If the runtime's stored state is damaged, a reboot does not help. Do not
      reset {node}, which may have the only good etcd data.
    text: Save that first
    command: talosctl -n {address} read /var/lib/etcd/member/snap/db > etcd-{node}.db
    note: Then follow the disaster recovery guide of Talos, which restores from that file.
    needs: [talos-api]
  remove-runtime-state:
    kind: fix
    intro: >-
      If the error names a setting, correct it. If the runtime cannot load its stored state, a restart does not help.
    text: >-
      In that case, remove the entry named in the error, or move the runtime's data directory aside and reboot {node}.
    stops: node
  talos-reboot-for-runtime:
    kind: fix
    actions: [reboot-node default]
    intro: Fix any errors shown in the logs.
    text: If there are none[[ and the other nodes are healthy]], reboot the node
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        intro: Fix any errors shown in the logs.
        text: If there are none[[ and the other nodes are healthy]], reboot the node (use its console or hypervisor).
        stops: node
  restart-runtime:
    kind: fix
    actions: [restart-service containerd, start-service containerd]
    intro: Fix any errors shown in the logs.
    text: Unless {node} is under maintenance, restart the runtime
    command: systemctl restart containerd
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: restart-kubelet }
  talos-start-stopped-kubelet:
    kind: fix
    text: Start the kubelet
    command: talosctl -n {address} service kubelet start
    needs: [talos-api]
  talos-check-kubelet-logs:
    kind: inspect
    text: Check the kubelet logs
    command: talosctl -n {address} logs kubelet
    needs: [talos-api]
  fix-service-error:
    kind: revert
    if-cause-unknown: true
    text: >-
      Fix the error that causes the service to exit, or revert the last change to its version or configuration. The
      service restarts automatically.
  talos-check-kubelet-exit:
    kind: inspect
    text: If the kubelet ran before, check why it exited
    command: talosctl -n {address} logs kubelet
    needs: [talos-api]
  fix-waiting-service:
    kind: fix
    intro: >-
      Fix any recurring error in the logs. If there is none, check whether the service is waiting for its datastore,
      etcd quorum, the server that it is joining or an image pull.
    text: If nothing is blocking the service[[ and the other nodes are healthy]], restart the service.
    stops: node
  talos-find-hung-process:
    kind: inspect
    text: Look for a hung process or mount
    command: talosctl -n {address} dmesg
    needs: [talos-api]
  reboot-for-stopping-kubelet:
    kind: fix
    text: >-
      If the kubelet stays in the Stopping state[[ and the other nodes are healthy]], force a reboot of
      {node}{how-to-reset}.
    stops: node
  talos-check-kubelet-service:
    kind: inspect
    text: >-
      Check the service status: {command}. If the kubelet was running earlier, check its logs: `$ talosctl -n {address}
      logs kubelet`.
    command: talosctl -n {address} service kubelet
    needs: [talos-api]
  talos-start-kubelet:
    kind: fix
    actions: [start-service kubelet]
    text: Unless the node is being upgraded or rebooted, start the kubelet
    command: talosctl -n {address} service kubelet start
    needs: [talos-api]
  talos-check-static-pod-error:
    kind: inspect
    text: >-
      Check the full error in the kernel log: {command}.[[ Do not upgrade or reconfigure other nodes until you know the
      cause.]]
    command: talosctl -n {address} dmesg
    needs: [talos-api]
  talos-roll-back:
    kind: revert
    text: >-
      If the problem started with a Talos upgrade, roll back: {command}. Otherwise, revert the last machine
      configuration change.
    command: talosctl -n {address} rollback
    needs: [talos-api]
    stops: node
  talos-restart-kubelet:
    kind: fix
    actions: [restart-service kubelet]
    text: Restart the kubelet
    command: talosctl -n {address} service kubelet restart
    needs: [talos-api]
  talos-reboot-for-stuck-kubelet:
    kind: revert
    actions: [reboot-node default]
    intro: If a restart of the kubelet does not help, revert any recent kubelet upgrade or configuration change.
    text: "If there was none, reboot the node: {command}.[[ Reboot only one node at a time.]]"
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        intro: If a restart of the kubelet does not help, revert any recent kubelet upgrade or configuration change.
        text: If there was none, reboot the node (use its console or hypervisor).[[ Reboot only one node at a time.]]
        stops: node
  talos-restart-unhealthy-kubelet:
    kind: fix
    actions: [restart-service kubelet]
    text: If the logs show no cause, restart the kubelet
    command: talosctl -n {address} service kubelet restart
    needs: [talos-api]
  talos-reboot-for-unhealthy-kubelet:
    kind: fix
    actions: [reboot-node default]
    text: If a restart of the kubelet does not help[[ and the other nodes are healthy]], reboot {node}
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        text: >-
          If a restart of the kubelet does not help[[ and the other nodes are healthy]], reboot {node} (use its console
          or hypervisor).
        stops: node
  reboot-for-unhealthy-kubelet:
    kind: fix
    actions: [reboot-node default]
    text: If the kubelet stays unhealthy[[ and the other nodes are healthy]], reboot {node}.
    stops: node
  disable-swap:
    kind: fix
    text: >-
      Disable swap on {node} and remove it from `/etc/fstab`. To keep swap, set `failSwapOn: false` in the kubelet
      configuration.
  find-pending-csr:
    kind: inspect
    text: Look for a pending certificate signing request from {node}
    command: kubectl get csr
    needs: [any-apiserver]
  reissue-kubelet-kubeconfig:
    kind: fix
    text: If the client certificate has expired, the kubelet cannot rotate it. Issue a new kubeconfig for the kubelet.
  regenerate-kubelet-certificate:
    kind: fix
    text: >-
      Move kubelet.crt and kubelet.key on {node} to another directory, and restart the kubelet. The kubelet generates a
      new certificate if it needs one.
  check-node-conditions:
    kind: inspect
    text: Check the node conditions
    command: kubectl describe node {node}
    needs: [any-apiserver]
  interpret-kubelet-logs:
    kind: fix
    if-cause-unknown: true
    text: >-
      For x509 or Unauthorized errors, reissue the kubelet's kubeconfig. For timeouts, check the route and the MTU to
      the control plane endpoint. For PLEG errors, restart the container runtime.
  check-service-logs:
    kind: inspect
    text: Check the kubelet and containerd logs
    command: journalctl -u kubelet -u containerd -n 100 --no-pager
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: check-kubelet-logs }
  interpret-node-conditions:
    kind: inspect
    text: If the kubelet and containerd are running, check the node conditions
    command: kubectl describe node {node}
    note: >-
      For x509 or Unauthorized errors in the logs, reissue the kubelet's kubeconfig. For timeouts, check the route and
      MTU to the API server.
    needs: [any-apiserver]
  describe-static-pods:
    kind: inspect
    text: Check the state and events of the pods
    command: kubectl -n kube-system describe pods -l tier=control-plane
    needs: [any-apiserver]
  fix-kubelet-probe:
    kind: fix
    text: >-
      If a probe fails, correct it before the kubelet restarts the container. Probes are anonymous, so the API server
      must allow anonymous requests to its health endpoints.
    variants:
      - when: [talos]
        text: >-
          If a probe fails, correct it before the kubelet restarts the container. Probes are anonymous, so on Talos 1.14
          and later, the `KubeAuthenticationConfig` document must allow anonymous requests to `/livez` and `/readyz`.
  check-exited-container:
    kind: inspect
    text: Check the logs of the container that exited (replace POD with the pod name)
    command: kubectl -n kube-system logs --previous POD
    needs: [any-apiserver]
  check-haproxy-logs:
    kind: inspect
    text: Check the logs on {node}
    command: journalctl -u haproxy -n 50 --no-pager
    needs: [shell]
  start-haproxy:
    kind: fix
    actions: [start-service haproxy]
    text: >-
      Unless {node} is under maintenance, start the service: {command}. If the node does not need the service, disable
      it.
    command: systemctl start haproxy
    needs: [shell]
  check-keepalived-logs:
    kind: inspect
    text: Check the logs on {node}
    command: journalctl -u keepalived -n 50 --no-pager
    needs: [shell]
  start-keepalived:
    kind: fix
    actions: [start-service keepalived]
    text: >-
      Unless {node} is under maintenance, start the service: {command}. If the node does not need the service, disable
      it.
    command: systemctl start keepalived
    needs: [shell]
  talos-add-watchdog:
    kind: fix
    intro: >-
      Check for a watchdog device: `$ talosctl -n {address} ls /sys/class/watchdog`. If there is none, add one on
      {own-host}: `$ qm set {vm} --watchdog model=i6300esb,action=reset`.
    text: Then stop and start the VM.
    stops: node
    variants:
      - unless: [proxmox]
        text: Check for a watchdog device
        command: talosctl -n {address} ls /sys/class/watchdog
        note: If there is none, add one to the VM or enable it in the machine's firmware.
        needs: [talos-api]
      - when: [node-access-down]
        intro: >-
          The Talos API on {node} is not responding, so check the node's console for errors. If there is none, add one
          on {own-host}: `$ qm set {vm} --watchdog model=i6300esb,action=reset`.
        text: Then stop and start the VM.
        stops: node
  talos-enable-watchdog:
    kind: fix
    text: Enable the watchdog
    command: >-
      talosctl -n {address} patch mc -p '{apiVersion: v1alpha1, kind: WatchdogTimerConfig, device: /dev/watchdog0,
      timeout: 1m}'
    needs: [talos-api]
  add-watchdog:
    kind: fix
    text: If the node has no `/dev/watchdog`, add a watchdog device to the VM or enable it in the machine's firmware.
  enable-watchdog:
    kind: fix
    text: Set `RuntimeWatchdogSec=60` in `/etc/systemd/system.conf`. The setting applies after the next reboot.
  cap-backoff:
    kind: fix
    text: >-
      On Kubernetes 1.35 or later, set `crashLoopBackOff: { maxContainerRestartPeriod: 60s }` in the kubelet
      configuration.
  talos-place-backoff-setting:
    kind: fix
    text: On Talos, put `crashLoopBackOff` under {machine.kubelet.extraConfig}.
  list-log-senders:
    kind: inspect
    text: >-
      Check which nodes are sending logs: {command}. A node that sends from a different address is listed under that
      address.
    command: defib logs
  configure-log-shipping:
    kind: fix
    text: >-
      Configure Talos to send logs to defib, and allow the nodes to reach the `logs.listen` port. {command} prints the
      patch.
    command: defib audit
