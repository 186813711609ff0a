# Alert rules for Prometheus, on the metrics of `defib run`. Name this file under `rule_files` in prometheus.yml.
#
# `runbook_url` leads to defib's dashboard, which is served only on defib's own host. If a proxy serves yours, put its address there:
#
#   sed -i 's|http://127.0.0.1:9870|https://defib.example|' defib.rules.yaml
groups:
  - name: defib
    rules:
      # One series for each incident, with the severity of its alert. An incident is critical while the cluster has an outage. Otherwise it
      # is a warning after 5 minutes. A rehearsal (`defib_model`) alerts nobody.
      - record: defib:incident
        expr: >-
          defib_incident == 1 and on (cluster) defib_cluster_state{state="outage"} == 1
          unless on (instance) defib_model == 1
        labels: { severity: critical }
      - record: defib:incident
        expr: >-
          defib_incident == 1 and defib_incident offset 5m == 1
          unless on (cluster) defib_cluster_state{state="outage"} == 1
          unless on (instance) defib_model == 1
        labels: { severity: warning }

      - alert: ControlPlaneOutage
        expr: >-
          defib_cluster_state{state="outage"} == 1
          unless on (cluster) defib_incident == 1
          unless on (instance) defib_model == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.cluster }}: control plane outage, root cause unknown"
          description: "Run `defib explain` to see the open findings."
          runbook_url: http://127.0.0.1:9870/findings

      - alert: ControlPlaneUnknown
        expr: >-
          defib_cluster_state{state="unknown"} == 1
          unless on (cluster) defib_incident == 1
          unless on (instance) defib_model == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }}: defib cannot determine control plane health"
          description: "Run `defib check` to see which probes are failing."
          runbook_url: http://127.0.0.1:9870/findings

      # `failed`: the action did not help. `came-back`: it helped for less than ten minutes.
      - alert: DefibActionDidNotHelp
        expr: >-
          increase(defib_runs_total{state=~"failed|came-back"}[15m]) > 0
          unless on (instance) defib_model == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.cluster }}: a defib repair did not fix the problem"
          description: "Run `defib explain` to see what defib tried and whether further repairs are blocked."
          runbook_url: http://127.0.0.1:9870/

      - alert: HypervisorHostCpuHigh
        expr: >-
          defib_host_cpu_percent > 80
          unless on (instance) defib_model == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.cluster }}: CPU usage on host {{ $labels.host }} is {{ $value | printf "%.0f" }}%'
          description: "Run `defib explain` to find the VM that uses the most CPU. Then limit that VM: `qm set VMID --cpulimit CORES`."
          runbook_url: http://127.0.0.1:9870/findings#host-busy

      # No finding: memory ballooning fills a host up to 80 % on purpose, and the cache of ZFS counts as used. Delete this alert if that is so.
      - alert: HypervisorHostMemoryHigh
        expr: >-
          defib_host_memory_percent > 80
          unless on (instance) defib_model == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.cluster }}: memory usage on host {{ $labels.host }} is {{ $value | printf "%.0f" }}%'
          description: "Keep 15-20% of the host's memory free. Run `defib audit` for recommendations."
          runbook_url: http://127.0.0.1:9870/findings#host-headroom-low

      - alert: DefibSafetyNetBroken
        expr: >-
          defib_finding{finding=~"safety-net-broken|backup-.*|playbook-not-allowed"} == 1
          unless on (instance) defib_model == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }}: a feature configured in defib.yaml will not work during an outage ({{ $labels.finding }})"
          description: "Run `defib explain` to see the cause."
          runbook_url: http://127.0.0.1:9870/findings

      # Also of a defib that was there within the last hour, and is gone. It has no runbook: the dashboard is gone, too.
      # The Helm chart records `defib:expected_instance` for each shard, so a shard also alerts if it never started or is gone for longer.
      - alert: DefibDoesNotWatch
        expr: >-
          time() - last_over_time(defib_heartbeat_timestamp_seconds[1h]) > 60
          unless on (instance) last_over_time(defib_model[1h]) == 1
          or defib:expected_instance
          unless on (namespace, instance) last_over_time(defib_heartbeat_timestamp_seconds[1h])
          or absent_over_time(defib_heartbeat_timestamp_seconds[1h])
          unless on () defib:expected_instance
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "defib{{ with $labels.instance }} ({{ . }}){{ end }} is down or stalled, so its control planes are not monitored"
          description: >-
            {{ if $labels.namespace -}}
            Run `kubectl -n {{ $labels.namespace }} describe pod {{ or $labels.pod $labels.instance }}`.
            {{- else -}}
            On the defib host, run `systemctl status defib`, then `journalctl -u defib`.
            {{- end }}

      # The rest is generated from the findings: `UPDATE_REFERENCE=1 cargo test -p defib --test tidy` writes it.

      - alert: ControlPlaneObserverIsolated
        expr: defib:incident{root="observer-isolated"}
        annotations:
          summary: '{{ $labels.cluster }}: defib has lost network connectivity'
          description: |-
            Check the network on defib's host: `ip route`, then `ping` the gateway. Diagnosis resumes as soon as any target responds.
          runbook_url: http://127.0.0.1:9870/findings#observer-isolated

      - alert: ControlPlaneHostUnreachable
        expr: defib:incident{root="host-unreachable"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s Proxmox host is unreachable'
          description: |-
            Check power and network connectivity on the Proxmox host, using its console or BMC.
          runbook_url: http://127.0.0.1:9870/findings#host-unreachable

      - alert: ControlPlaneHostNoQuorum
        expr: defib:incident{root="host-no-quorum"}
        annotations:
          summary: '{{ $labels.cluster }}: the Proxmox cluster that hosts {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} has lost quorum'
          description: |-
            On any Proxmox host, check which hosts are missing: `pvecm status`. Start those hosts or restore their network connectivity.
          runbook_url: http://127.0.0.1:9870/findings#host-no-quorum

      - alert: ControlPlaneHostOvercommitted
        expr: defib:incident{root="host-overcommitted"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s Proxmox host is overcommitted'
          description: |-
            When the load is low, migrate a VM off the Proxmox host: `qm migrate VMID HOST --online --with-local-disks`. Alternatively, reduce the vCPUs or memory of some VMs.
          runbook_url: http://127.0.0.1:9870/findings#host-overcommitted

      - alert: ControlPlaneHostBusy
        expr: defib:incident{root="host-busy"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s Proxmox host is under high load'
          description: |-
            On the Proxmox host, throttle the VM that uses the most CPU: `qm set VMID --cpulimit CORES`.
            Once the load drops, migrate the noisy VM off the Proxmox host: `qm migrate VMID HOST --online --with-local-disks`.
          runbook_url: http://127.0.0.1:9870/findings#host-busy

      - alert: ControlPlaneVmHaError
        expr: defib:incident{root="vm-ha-error"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s VM is in the Proxmox HA error state'
          description: |-
            On any Proxmox host, check the HA status: `ha-manager status`. Also check the VM's recent tasks.
            If etcd is healthy on all other nodes, clear the error state (this stops the VM if it is running): `ha-manager set vm:VMID --state disabled`, then `ha-manager set vm:VMID --state started`.
          runbook_url: http://127.0.0.1:9870/findings#vm-ha-error

      - alert: ControlPlaneVmDestroyed
        expr: defib:incident{root="vm-destroyed"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s VM was destroyed'
          description: |-
            Check the Proxmox task log to see who destroyed the VM. If a controller did, stop it before it destroys more VMs.
            Do not try to start the VM. Remove NODE from the etcd cluster and add a new control plane node.
          runbook_url: http://127.0.0.1:9870/findings#vm-destroyed

      - alert: ControlPlaneVmStopped
        expr: defib:incident{root="vm-stopped"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s VM is stopped'
          description: |-
            Unless NODE's VM was stopped intentionally, start it on the Proxmox host: `qm start VMID`.
            If the VM does not start, check the error for a missing resource, such as host memory, an ISO image or a passthrough device. Also check the storage: `pvesm status`.
          runbook_url: http://127.0.0.1:9870/findings#vm-stopped

      - alert: ControlPlaneVmCrashed
        expr: defib:incident{root="vm-crashed"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s VM crashed'
          description: |-
            Check the last messages on the VM console. Then restart the VM on the Proxmox host: `qm stop VMID`, then `qm start VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-crashed

      - alert: ControlPlaneVmPaused
        expr: defib:incident{root="vm-paused"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s VM is paused'
          description: |-
            Check for full or failed storage on the Proxmox host: `pvesm status`.
            If the storage is healthy, resume the VM on the Proxmox host: `qm resume VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-paused

      - alert: ControlPlaneVmHung
        expr: defib:incident{root="vm-hung"}
        annotations:
          summary: '{{ $labels.cluster }}: the QEMU process for {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is unresponsive'
          description: |-
            On the Proxmox host, check the storage first: `pvesm status` and `dmesg -T | tail`.
            If the storage recovers but the VM does not, restart the VM on the Proxmox host: `qm stop VMID`, then `qm start VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-hung

      - alert: ControlPlaneVmNetworkDown
        expr: defib:incident{root="vm-network-down"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s VM is running but has no network connectivity'
          description: |-
            If a CNI or network configuration change is rolling out, stop the rollout.
            Check the IP address and link state on the VM console. On the Proxmox host, check the VM's bridge, VLAN and firewall settings: `qm config VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-network-down

      - alert: ControlPlaneVmBusy
        expr: defib:incident{root="vm-busy"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}''s VM is locked by a backup, migration or other task'
          description: |-
            Wait for the task to finish. If no task is running, remove the stale lock on the Proxmox host: `qm unlock VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-busy

      - alert: ControlPlaneVmMemoryReclaimed
        expr: defib:incident{root="vm-memory-reclaimed"}
        annotations:
          summary: '{{ $labels.cluster }}: ballooning has reclaimed memory from {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            On the Proxmox host, stop reclaiming memory from the VM: `qm set VMID --delete balloon`. The VM gets its full memory back immediately.
            If Terraform or Pulumi manages the VM, also disable ballooning there.
          runbook_url: http://127.0.0.1:9870/findings#vm-memory-reclaimed

      - alert: ControlPlaneHostStarved
        expr: defib:incident{root="host-starved"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is starved of CPU by the hypervisor'
          description: |-
            On the Proxmox host, throttle the VM that uses the most CPU: `qm set VMID --cpulimit CORES`. Repeat for other busy VMs.
            If a backup is running, throttle it (`bwlimit`) or reschedule it. Pause any ZFS scrub on the Proxmox host: `zpool scrub -p POOL`.
            On the Proxmox host, give NODE CPU priority over the workers: `qm set VMID --cpuunits 1024`.
          runbook_url: http://127.0.0.1:9870/findings#host-starved

      - alert: ControlPlaneMachineCpuShort
        expr: defib:incident{root="machine-cpu-short"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is short of CPU'
          description: |-
            On NODE, stop or limit the processes that use the most CPU, or raise the CPU limit. Do not restart etcd, because that adds load.
          runbook_url: http://127.0.0.1:9870/findings#machine-cpu-short

      - alert: ControlPlaneMachineLeaving
        expr: defib:incident{root="machine-leaving"}
        annotations:
          summary: '{{ $labels.cluster }}: Cluster API is removing {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} from the cluster'
          description: |-
            Do not repair NODE. If the removal is unintended, pause the Cluster resource in the management cluster before the next Machine is deleted.
            After NODE is removed, replace it with the new node in defib.yaml and run `defib reload`.
          runbook_url: http://127.0.0.1:9870/findings#machine-leaving

      - alert: ControlPlaneMachineFlapping
        expr: defib:incident{root="machine-flapping"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} rebooted repeatedly in the last hour'
          description: |-
            Watch the console of NODE for a kernel panic or a watchdog reset, which are usually not logged. Also check the BMC or hypervisor event log, the power supply and the RAM.
            Check the kernel log for hardware errors: `talosctl -n ADDRESS dmesg`.
          runbook_url: http://127.0.0.1:9870/findings#machine-flapping

      - alert: ControlPlaneMachinePoweredOff
        expr: defib:incident{root="machine-powered-off"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is powered off'
          description: |-
            On Talos:
            If nobody is working on NODE, power it on: `defib recover --playbook power-on --node NODE`.
            If nobody is working on NODE and it stays off, check its power supply and switch it on by hand.
            On kubeadm:
            If nobody is working on NODE and it stays off, check its power supply and switch it on by hand.
          runbook_url: http://127.0.0.1:9870/findings#machine-powered-off

      - alert: ControlPlaneMachineUnreachable
        expr: defib:incident{root="machine-unreachable"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is unreachable'
          description: |-
            Check the power state and console of NODE (for a VM, run `qm status VMID` on the Proxmox host). If the node is frozen, power-cycle it.
            If NODE is running, check its IP address, link state and kernel log on the console. Then check the network and firewall: `ping ADDRESS`.
          runbook_url: http://127.0.0.1:9870/findings#machine-unreachable

      - alert: ControlPlaneMachineFrozen
        expr: defib:incident{root="machine-frozen"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} accepts TCP connections but is unresponsive'
          description: |-
            On Talos:
            If the Proxmox host is under high load, throttle the VM that uses the most CPU: `qm set VMID --cpulimit CORES`. Then wait a minute.
            If NODE stays frozen, hard-reset it. For a VM, run this on the Proxmox host: `qm reset VMID`. Do not use `talosctl reset`, which erases the node.
            If NODE freezes again, check its storage.
            On kubeadm:
            Power-cycle NODE from its hypervisor or console.
            If NODE freezes again, check its storage.
          runbook_url: http://127.0.0.1:9870/findings#machine-frozen

      - alert: ControlPlaneMachineUnconfigured
        expr: defib:incident{root="machine-unconfigured"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is in Talos maintenance mode without a machine configuration'
          description: |-
            List the disks: `talosctl -n ADDRESS get disks --insecure`. This command works only in maintenance mode.
            If the system disk is listed, reboot the node once. The disk may not have been ready at boot.
            If NODE boots into maintenance mode again, reapply its configuration: `talosctl -n ADDRESS apply-config --insecure -f controlplane.yaml`. If its disk was erased, first remove its old etcd member. Without quorum, recover etcd from a surviving member instead.
          runbook_url: http://127.0.0.1:9870/findings#machine-unconfigured

      - alert: ControlPlaneMachineStarting
        expr: defib:incident{root="machine-starting"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is taking too long to boot or reboot'
          description: |-
            Check what Talos is waiting for: `talosctl -n ADDRESS services` and `talosctl -n ADDRESS dmesg`.
            If Talos is waiting for time sync, check DNS and the NTP server: `talosctl -n ADDRESS time`. If Talos is waiting for the network or the etcd spec, check the node's addresses against the configured subnets. If Talos is waiting for a volume or mount, check the disks and their configuration. If the problem began after a change, revert that change.
          runbook_url: http://127.0.0.1:9870/findings#machine-starting

      - alert: ControlPlaneMachineBooting
        expr: defib:incident{root="machine-booting"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is booting or shutting down'
          description: |-
            A boot usually takes up to 2 minutes. If it takes longer, check what Talos is waiting for: `talosctl -n ADDRESS dmesg`.
            If Talos is waiting for time sync, check DNS and the NTP server: `talosctl -n ADDRESS time`. If Talos is waiting for the network or the etcd spec, check the node's addresses against the configured subnets. If Talos is waiting for a volume or mount, check the disks and their configuration. If the problem began after a change, revert that change.
          runbook_url: http://127.0.0.1:9870/findings#machine-booting

      - alert: ControlPlaneMachineMemoryShort
        expr: defib:incident{root="machine-memory-short"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is low on memory'
          description: |-
            List the processes that use the most memory: `talosctl -n ADDRESS processes --sort rss`. If a process's memory usage keeps growing, adding memory only delays the problem.
            Give NODE more memory. On the Proxmox host, run `qm set VMID --memory MIB`, then `qm reboot VMID`. Resize one node at a time, failed nodes first, and wait until `defib check` shows `✓ ok`.
            Raise the API server's memory request on NODE (this restarts the pod): `talosctl -n ADDRESS patch mc -p '{cluster: {apiServer: {resources: {requests: {memory: SIZE}}}}}'`. Do not exceed its limit. If Talos rejects that, the node has the newer document: `talosctl -n ADDRESS patch mc -p '{apiVersion: v1alpha1, kind: KubeAPIServerConfig, resources: {requests: {memory: SIZE}}}'`.
          runbook_url: http://127.0.0.1:9870/findings#machine-memory-short

      - alert: ControlPlaneMachineDiskFull
        expr: defib:incident{root="machine-disk-full"}
        annotations:
          summary: '{{ $labels.cluster }}: a disk on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is full'
          description: |-
            Check disk usage: `talosctl -n ADDRESS usage /var --depth 2`.
            Free up space now, or expand the disk.
          runbook_url: http://127.0.0.1:9870/findings#machine-disk-full

      - alert: ControlPlaneDiskFailing
        expr: defib:incident{root="disk-failing"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} has disk or filesystem errors'
          description: |-
            Check the kernel log: `talosctl -n ADDRESS dmesg`.
            Check the disk's SMART data and cabling. For a VM, check the host's storage. If the storage recovers but the node does not, force a reboot (use its power switch, hypervisor or BMC).
            If the disk is failing, take an etcd snapshot: `defib snapshot`. Then replace the disk.
          runbook_url: http://127.0.0.1:9870/findings#disk-failing

      - alert: ControlPlaneMachineLimitReached
        expr: defib:incident{root="machine-limit-reached"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is running out of a kernel resource'
          description: |-
            On NODE, find what uses that resource, such as many small files or a process leak. Stop it, or raise the limit.
          runbook_url: http://127.0.0.1:9870/findings#machine-limit-reached

      - alert: ControlPlaneKernelStalled
        expr: defib:incident{root="kernel-stalled"}
        annotations:
          summary: '{{ $labels.cluster }}: the kernel on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} reports hung tasks or CPU lockups'
          description: |-
            Check the kernel log for stack traces: `talosctl -n ADDRESS dmesg`.
            Check the node's disk and the load on its host.
          runbook_url: http://127.0.0.1:9870/findings#kernel-stalled

      - alert: ControlPlaneAddressTaken
        expr: defib:incident{root="address-taken"}
        annotations:
          summary: '{{ $labels.cluster }}: another machine answers at the address of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            Find out which other machine has the address ADDRESS, and remove it from that machine's network configuration. If none has, issue NODE a certificate of its own. Do not accept a new SSH host key for NODE.
          runbook_url: http://127.0.0.1:9870/findings#address-taken

      - alert: ControlPlaneNetworkCardHangs
        expr: defib:incident{root="network-card-hangs"}
        annotations:
          summary: '{{ $labels.cluster }}: a NIC on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is hanging'
          description: |-
            Find the affected NIC in the kernel log: `talosctl -n ADDRESS dmesg`.
            Disable offloading (TSO, GSO) and power saving on the NIC, or use a different NIC.
          runbook_url: http://127.0.0.1:9870/findings#network-card-hangs

      - alert: ControlPlaneConntrackFull
        expr: defib:incident{root="conntrack-full"}
        annotations:
          summary: '{{ $labels.cluster }}: the conntrack table on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is full'
          description: |-
            Check the number of conntrack entries: `talosctl -n ADDRESS read /proc/sys/net/netfilter/nf_conntrack_count`.
            Stop the workload that is opening the connections, or raise `net.netfilter.nf_conntrack_max` under `machine.sysctls`.
          runbook_url: http://127.0.0.1:9870/findings#conntrack-full

      - alert: ControlPlaneLargePacketsLost
        expr: defib:incident{root="large-packets-lost"}
        annotations:
          summary: '{{ $labels.cluster }}: large packets from {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} appear to be dropped'
          description: |-
            Test the path MTU from defib's host and from another node: `ping -M do -s 1472 ADDRESS`.
            Set the same MTU on the node, its bridge, its switch and every tunnel on the path.
          runbook_url: http://127.0.0.1:9870/findings#large-packets-lost

      - alert: ControlPlanePacketLoss
        expr: defib:incident{root="packet-loss"}
        annotations:
          summary: '{{ $labels.cluster }}: the network of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is losing packets'
          description: |-
            Test the MTU from another host: `ping -M do -s 1472 ADDRESS`. On NODE, check the network interface for errors and drops, and the firewall for rate limits. Then check the cable, the bond and the switch port. Restarts do not help.
          runbook_url: http://127.0.0.1:9870/findings#packet-loss

      - alert: ControlPlaneClockSourceUnstable
        expr: defib:incident{root="clock-source-unstable"}
        annotations:
          summary: '{{ $labels.cluster }}: the clock source on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is unstable'
          description: |-
            Check the clock: `talosctl -n ADDRESS time`.
            Check whether the hypervisor paused or migrated the VM.
          runbook_url: http://127.0.0.1:9870/findings#clock-source-unstable

      - alert: ControlPlaneClockSkewed
        expr: defib:incident{root="clock-skewed"}
        annotations:
          summary: '{{ $labels.cluster }}: the clock on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is out of sync'
          description: |-
            Compare the node's clock with its NTP server: `talosctl -n ADDRESS time`.
            If all nodes have the same offset, check their NTP server and the clock on defib's host: `date`.
          runbook_url: http://127.0.0.1:9870/findings#clock-skewed

      - alert: ControlPlaneRuntimeUnhealthy
        expr: defib:incident{root="runtime-unhealthy"}
        annotations:
          summary: '{{ $labels.cluster }}: the container runtime on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is unhealthy'
          description: |-
            Check the logs of the failing service: `talosctl -n ADDRESS logs cri` or `talosctl -n ADDRESS logs containerd`.
            Fix any errors shown in the logs. If there are none and the other nodes are healthy, reboot the node: `talosctl -n ADDRESS reboot`.
          runbook_url: http://127.0.0.1:9870/findings#runtime-unhealthy

      - alert: ControlPlaneKubeletLeftStopped
        expr: defib:incident{root="kubelet-left-stopped"}
        annotations:
          summary: '{{ $labels.cluster }}: an interrupted restart by defib left the kubelet on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} stopped'
          description: |-
            Start the kubelet: `talosctl -n ADDRESS service kubelet start`.
          runbook_url: http://127.0.0.1:9870/findings#kubelet-left-stopped

      - alert: ControlPlaneKubeletDown
        expr: defib:incident{root="kubelet-down"}
        annotations:
          summary: '{{ $labels.cluster }}: the kubelet on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not running'
          description: |-
            Check the service status: `talosctl -n ADDRESS service kubelet`. If the kubelet was running earlier, check its logs: `talosctl -n ADDRESS logs kubelet`.
            Unless the node is being upgraded or rebooted, start the kubelet: `talosctl -n ADDRESS service kubelet start`.
          runbook_url: http://127.0.0.1:9870/findings#kubelet-down

      - alert: ControlPlaneStaticPodsNotWritten
        expr: defib:incident{root="static-pods-not-written"}
        annotations:
          summary: '{{ $labels.cluster }}: Talos on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} cannot write the static pod manifests'
          description: |-
            Check the full error in the kernel log: `talosctl -n ADDRESS dmesg`. Do not upgrade or reconfigure other nodes until you know the cause.
            If the problem started with a Talos upgrade, roll back: `talosctl -n ADDRESS rollback`. Otherwise, revert the last machine configuration change.
          runbook_url: http://127.0.0.1:9870/findings#static-pods-not-written

      - alert: ControlPlaneKubeletWedged
        expr: defib:incident{root="kubelet-wedged"}
        annotations:
          summary: '{{ $labels.cluster }}: the kubelet on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is running but not starting the API server'
          description: |-
            Check the kubelet logs: `talosctl -n ADDRESS logs kubelet`.
            Restart the kubelet: `talosctl -n ADDRESS service kubelet restart`.
            If a restart of the kubelet does not help, revert any recent kubelet upgrade or configuration change. If there was none, reboot the node: `talosctl -n ADDRESS reboot`. Reboot only one node at a time.
          runbook_url: http://127.0.0.1:9870/findings#kubelet-wedged

      - alert: ControlPlaneKubeletUnhealthy
        expr: defib:incident{root="kubelet-unhealthy"}
        annotations:
          summary: '{{ $labels.cluster }}: the kubelet on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is failing its health check'
          description: |-
            Check the kubelet logs: `talosctl -n ADDRESS logs kubelet`.
            If the logs show no cause, restart the kubelet: `talosctl -n ADDRESS service kubelet restart`.
            If a restart of the kubelet does not help and the other nodes are healthy, reboot NODE: `talosctl -n ADDRESS reboot`.
          runbook_url: http://127.0.0.1:9870/findings#kubelet-unhealthy

      - alert: ControlPlaneNodeNotReady
        expr: defib:incident{root="node-not-ready"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is NotReady'
          description: |-
            On Talos:
            Check the node conditions: `kubectl describe node NODE`.
            Check the kubelet logs: `talosctl -n ADDRESS logs kubelet`.
            For x509 or Unauthorized errors, reissue the kubelet's kubeconfig. For timeouts, check the route and the MTU to the control plane endpoint. For PLEG errors, restart the container runtime.
            On kubeadm:
            On NODE, check that the kubelet and containerd are running: `systemctl is-active kubelet containerd`.
            Check the kubelet and containerd logs: `journalctl -u kubelet -u containerd -n 100 --no-pager`.
            If the kubelet and containerd are running, check the node conditions: `kubectl describe node NODE`. For x509 or Unauthorized errors in the logs, reissue the kubelet's kubeconfig. For timeouts, check the route and MTU to the API server.
          runbook_url: http://127.0.0.1:9870/findings#node-not-ready

      - alert: ControlPlaneCertificateFileInvalid
        expr: defib:incident{root="certificate-file-invalid"}
        annotations:
          summary: '{{ $labels.cluster }}: a certificate on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is invalid'
          description: |-
            Before anything restarts on NODE, restore the matching files from a backup, or issue the certificate again from the cluster's CA.
          runbook_url: http://127.0.0.1:9870/findings#certificate-file-invalid

      - alert: ControlPlaneHaproxyDown
        expr: defib:incident{root="haproxy-down"}
        annotations:
          summary: '{{ $labels.cluster }}: HAProxy on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not running'
          description: |-
            Check the logs on NODE: `journalctl -u haproxy -n 50 --no-pager`.
            Unless NODE is under maintenance, start the service: `systemctl start haproxy`. If the node does not need the service, disable it.
          runbook_url: http://127.0.0.1:9870/findings#haproxy-down

      - alert: ControlPlaneKeepalivedDown
        expr: defib:incident{root="keepalived-down"}
        annotations:
          summary: '{{ $labels.cluster }}: keepalived on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not running'
          description: |-
            Check the logs on NODE: `journalctl -u keepalived -n 50 --no-pager`.
            Unless NODE is under maintenance, start the service: `systemctl start keepalived`. If the node does not need the service, disable it.
          runbook_url: http://127.0.0.1:9870/findings#keepalived-down

      - alert: ControlPlaneEtcdOomKilled
        expr: defib:incident{root="etcd-oom-killed"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} was OOM-killed'
          description: |-
            On Talos:
            Give NODE more memory. On the Proxmox host, run `qm set VMID --memory MIB`, then `qm reboot VMID`. Resize one node at a time, failed nodes first, and wait until `defib check` shows `✓ ok`.
            If etcd's memory usage spikes on every start, revert the last etcd configuration change (for example, to the compaction settings).
            On kubeadm:
            Give NODE more memory. Resize one node at a time, failed nodes first.
            Check whether etcd reached its own memory limit: `kubectl -n kube-system describe pod etcd-NODE`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-oom-killed

      - alert: ControlPlaneEtcdSlowDisk
        expr: defib:incident{root="etcd-slow-disk"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} has high disk latency'
          description: |-
            Find other workloads that use NODE's disk (for a VM, run `iostat -x 5` on its host), or move etcd to a faster disk.
            Verify that p99 WAL fsync latency drops. etcd recommends less than 10 ms.
          runbook_url: http://127.0.0.1:9870/findings#etcd-slow-disk

      - alert: ControlPlaneEtcdStarved
        expr: defib:incident{root="etcd-starved"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is starved of CPU or disk I/O'
          description: |-
            On Talos:
            Find and limit the workloads with high CPU or disk usage on NODE and its host.
            If NODE is the etcd leader and stays overloaded, move the leadership to another node: `talosctl -n ADDRESS etcd forfeit-leadership`.
            On kubeadm:
            Find the workloads with high CPU or disk usage on NODE and its host: `top`, `iostat -x 1 5` (package sysstat).
            On a control plane node, as root, define an etcdctl shell function: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            If NODE is the etcd leader and stays overloaded, move the leadership to another node. On NODE, run `etcdctl member list`, then `etcdctl move-leader ID`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-starved

      - alert: ControlPlaneEtcdMemberRemoved
        expr: defib:incident{root="etcd-member-removed"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is no longer an etcd member'
          description: |-
            On Talos:
            Find out who or what removed NODE from etcd, and why. Then erase the old etcd data on NODE and add the member again: `defib recover --playbook replace-removed-member --node NODE`. This requires a talosconfig with the os:admin role. Or repair it manually.
            Back up the etcd data of NODE: `talosctl -n ADDRESS read /var/lib/etcd/member/snap/db > etcd-NODE.db`. If the other members have your objects, erase the data on NODE so that it rejoins: `talosctl -n ADDRESS reset --system-labels-to-wipe EPHEMERAL --reboot --graceful=false`. If etcd has a dedicated partition (Talos 1.14 and later), use `ETCD,EPHEMERAL`.
            On kubeadm:
            Find out why NODE was removed from etcd. Back up its etcd data, which may hold writes that the other members lack.
            Replace the etcd member as described in docs/recovery.md.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-removed

      - alert: ControlPlaneEtcdMemberDown
        expr: defib:incident{root="etcd-member-down"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not running'
          description: |-
            On Talos:
            If etcd on NODE does not restart within a minute, check its logs: `talosctl -n ADDRESS logs etcd`.
            If the logs show no cause and the other members are healthy, reboot NODE: `talosctl -n ADDRESS reboot`.
            On kubeadm:
            Check the etcd logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
            If there is no container or the logs show no cause, check that the kubelet and containerd are running: `systemctl is-active kubelet containerd`. Then check their logs: `journalctl -u kubelet -u containerd -n 100 --no-pager`.
            If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-down

      - alert: ControlPlaneEtcdMemberHung
        expr: defib:incident{root="etcd-member-hung"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is unresponsive'
          description: |-
            On Talos:
            Check NODE for disk errors: `talosctl -n ADDRESS dmesg`. If there are none, reboot the node: `talosctl -n ADDRESS reboot`. A reboot preserves the etcd data.
            If etcd hangs again, check disk latency and CPU steal on NODE.
            On kubeadm:
            Restart etcd on NODE, as root: `crictl stop --timeout 10 $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)`.
            If etcd hangs again, check the disk on NODE: `df -h /var/lib/etcd` and `dmesg -T | tail`.
            Check the etcd logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-hung

      - alert: ControlPlaneEtcdMemberWaiting
        expr: defib:incident{root="etcd-member-waiting"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is still starting or waiting for its peers'
          description: |-
            On Talos:
            Wait for etcd to start; a large database can take 15 minutes to load. Do not restart NODE, or etcd will have to start over.
            Check the startup progress on NODE: `talosctl -n ADDRESS logs etcd --tail 50`.
            On kubeadm:
            Wait for etcd to start; a large database can take 15 minutes to load. Do not restart NODE, or etcd will have to start over.
            Check the etcd logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-waiting

      - alert: ControlPlaneEtcdMemberStalling
        expr: defib:incident{root="etcd-member-stalling"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} stalls repeatedly'
          description: |-
            On Talos:
            Check the etcd logs on NODE: `talosctl -n ADDRESS logs etcd`.
            If the etcd logs show "apply request took too long", stop or throttle the client that sends those requests. Otherwise, check the disk, CPU and peer network of NODE. A restart does not help.
            On kubeadm:
            Check the etcd logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
            If the etcd logs show "apply request took too long", stop or throttle the client that sends those requests. Otherwise, check the disk, CPU and peer network of NODE. A restart does not help.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-stalling

      - alert: ControlPlaneEtcdMemberCutOff
        expr: defib:incident{root="etcd-member-cut-off"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is partitioned from its peers'
          description: |-
            On Talos:
            Check connectivity on port 2380 between NODE and the other members, and look for peer certificate errors: `talosctl -n ADDRESS logs etcd`. Test the MTU from a host in the nodes' network: `ping -M do -s 1472 ADDRESS`.
            If the etcd logs show "apply request took too long", the member is overloaded rather than partitioned. The logs identify the slow requests.
            On kubeadm:
            Check connectivity on port 2380 between NODE and the other members, in both directions: `nc -zvw3 OTHER 2380`. That passes with a wrong MTU, so also run `ping -M do -s 1472 ADDRESS` on another node.
            Check the etcd logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
            If the etcd logs show "apply request took too long", the member is overloaded rather than partitioned. The logs identify the slow requests.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-cut-off

      - alert: ControlPlaneEtcdConnectionsFailing
        expr: defib:incident{root="etcd-connections-failing"}
        annotations:
          summary: '{{ $labels.cluster }}: new connections to etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} are failing'
          description: |-
            After a TLS error, check the server's certificate on NODE. Otherwise, check that it listens and can open files, and the firewall there and on the path from defib's host. Restart nothing that still works: it could not connect again.
          runbook_url: http://127.0.0.1:9870/findings#etcd-connections-failing

      - alert: ControlPlaneEtcdMembersDisagree
        expr: defib:incident{root="etcd-members-disagree"}
        annotations:
          summary: '{{ $labels.cluster }}: the etcd members disagree about the cluster state (possible split brain)'
          description: |-
            On Talos:
            Change nothing until you know which side to keep. Neither quorum nor a higher revision proves that a side has your objects, and an API server may list lost objects from its cache.
            Compare the members: `talosctl -n ADDRESS,ADDRESS,ADDRESS etcd status`.
            This discards every write that only one side has. Once you have chosen a side, back up both sides. Stop the members on the side that you are discarding, erase their data and rejoin them one at a time.
            On kubeadm:
            Change nothing until you know which side to keep. Neither quorum nor a higher revision proves that a side has your objects, and an API server may list lost objects from its cache.
            On a control plane node, as root, define an etcdctl shell function: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            This discards every write that only one side has. Compare the etcd status on each node: `etcdctl endpoint status -w table`. Once you have chosen a side, back up both sides. Stop the members on the side that you are discarding, erase their data and rejoin them one at a time.
          runbook_url: http://127.0.0.1:9870/findings#etcd-members-disagree

      - alert: ControlPlaneEtcdSplitBrain
        expr: defib:incident{root="etcd-split-brain"}
        annotations:
          summary: '{{ $labels.cluster }}: the API servers use separate etcd clusters'
          description: |-
            On Talos:
            Change nothing until you know which side to keep. Neither quorum nor a higher revision proves that a side has your objects, and an API server may list lost objects from its cache.
            Compare the members: `talosctl -n ADDRESS,ADDRESS,ADDRESS etcd status`.
            This discards every write that only one side has. Once you have chosen a side, back up both sides. Stop the members on the side that you are discarding, erase their data and rejoin them one at a time.
            On kubeadm:
            Change nothing until you know which side to keep. Neither quorum nor a higher revision proves that a side has your objects, and an API server may list lost objects from its cache.
            On a control plane node, as root, define an etcdctl shell function: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            This discards every write that only one side has. Compare the etcd status on each node: `etcdctl endpoint status -w table`. Once you have chosen a side, back up both sides. Stop the members on the side that you are discarding, erase their data and rejoin them one at a time.
          runbook_url: http://127.0.0.1:9870/findings#etcd-split-brain

      - alert: ControlPlaneEtcdPeersMoved
        expr: defib:incident{root="etcd-peers-moved"}
        annotations:
          summary: '{{ $labels.cluster }}: the etcd peer URLs do not match the node addresses'
          description: |-
            On Talos:
            Make sure that the nodes can reach each other on port 2380 at the addresses in the member list. Bring up the network or VPN for those addresses, or add the previous IP address back to each node. Do not restore from a snapshot; no data was lost.
            After etcd recovers, set `cluster.etcd.advertisedSubnets` (or `advertisedSubnets` in the `EtcdMemberConfig` document, if there is one) to the nodes' current subnet, one node at a time.
            On kubeadm:
            Make sure that the nodes can reach each other on port 2380 at the addresses in the member list. Bring up the network or VPN for those addresses, or add the previous IP address back to each node. Do not restore from a snapshot; no data was lost.
            After etcd recovers, change the peer URLs to the current node addresses, one node at a time.
          runbook_url: http://127.0.0.1:9870/findings#etcd-peers-moved

      - alert: ControlPlaneEtcdVoterNeverStarted
        expr: defib:incident{root="etcd-voter-never-started"}
        annotations:
          summary: '{{ $labels.cluster }}: an etcd voting member was added but never started'
          description: |-
            On Talos:
            If a node is joining, check that its address matches the new member's peer URL and that the other members can reach it on port 2380.
            If no node is joining and etcd has quorum, remove the unstarted member: `talosctl -n ADDRESS etcd remove-member ID`.
            A restore restarts etcd on the working member. If quorum is lost, restore etcd from the working member. No data is lost because the new member has none.
            On kubeadm:
            On a control plane node, as root, define an etcdctl shell function: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            Start etcd on the new member's node. If etcd has quorum, you can remove the member instead: `etcdctl member remove ID`.
            A restore restarts etcd on the working member. If quorum is lost, restore etcd from the working member. No data is lost because the new member has none.
          runbook_url: http://127.0.0.1:9870/findings#etcd-voter-never-started

      - alert: ControlPlaneEtcdDataLost
        expr: defib:incident{root="etcd-data-lost"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd has lost data'
          description: |-
            Do not erase, reset or replace any node yet. To see who has the data and how to restore it, run `defib explain`.
            Only if you restored or rebuilt etcd on purpose, confirm that: `defib ack --etcd-data`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-data-lost

      - alert: ControlPlaneEtcdCorrupt
        expr: defib:incident{root="etcd-corrupt"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd detected data corruption (CORRUPT)'
          description: |-
            On Talos:
            Take a snapshot of a healthy member: `defib snapshot --node HEALTHY`.
            Once you have a snapshot, replace the corrupt member: `defib recover --playbook replace-corrupt-member --node NODE`. This requires a talosconfig with the os:admin role. Or repair it manually.
            Once you have a snapshot, find the corrupt member's ID: `talosctl -n OTHER etcd alarm list`. Remove the member: `talosctl -n OTHER etcd remove-member ID`. If `talosctl -n ADDRESS get volumestatus` shows ETCD as a partition, use that label instead of EPHEMERAL to erase the node's data, so that it rejoins: `talosctl -n ADDRESS reset --system-labels-to-wipe EPHEMERAL --reboot --graceful=false`. Finally, clear the alarm: `talosctl -n OTHER etcd alarm disarm`.
            On kubeadm:
            Take a snapshot of a healthy member: `defib snapshot --node HEALTHY`.
            Replace the etcd member as described in docs/recovery.md.
          runbook_url: http://127.0.0.1:9870/findings#etcd-corrupt

      - alert: ControlPlaneEtcdNoLeader
        expr: defib:incident{root="etcd-no-leader"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd has no leader'
          description: |-
            On Talos:
            Check the etcd logs: `talosctl -n ADDRESS logs etcd`. Look for timeouts on port 2380 (network or firewall), TLS errors (certificates or clocks) and slow fdatasync (disk).
            Check which etcd members are responding: `defib check`.
            On kubeadm:
            Check that the members can reach each other on port 2380: `nc -zvw3 OTHER 2380`. That passes with a wrong MTU, so also run `ping -M do -s 1472 ADDRESS` on another node.
            Check each member's etcd logs for timeouts on port 2380 (network or firewall), TLS errors (certificates or clocks) and slow fdatasync (disk).
          runbook_url: http://127.0.0.1:9870/findings#etcd-no-leader

      - alert: ControlPlaneEtcdQuorumLost
        expr: defib:incident{root="etcd-quorum-lost"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd has lost quorum'
          description: |-
            If `defib check` lists etcd members that are down, start those nodes or restore their network connectivity.
            If all members are running, check their logs for timeouts on port 2380 (network or firewall), TLS errors (certificates or clocks) and slow fdatasync (disk). If there are none, check for CPU starvation.
          runbook_url: http://127.0.0.1:9870/findings#etcd-quorum-lost

      - alert: ControlPlaneEtcdLeaderFlapping
        expr: defib:incident{root="etcd-leader-flapping"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd has frequent leader changes'
          description: |-
            Check the etcd logs for slow fdatasync (disk), late heartbeats with no other errors (CPU starvation) and lost peer connections (packet loss, latency or MTU).
            Check for slow disks and overloaded hosts: `defib check`.
            If the members are far apart, raise etcd's `heartbeat-interval` and `election-timeout`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-leader-flapping

      - alert: ControlPlaneEtcdLearnerStuck
        expr: defib:incident{root="etcd-learner-stuck"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is stuck as a learner'
          description: |-
            On Talos:
            Check the etcd logs on NODE: `talosctl -n ADDRESS logs etcd`.
            If the learner does not catch up, find its member ID: `talosctl -n OTHER etcd members`. Then remove the member: `talosctl -n OTHER etcd remove-member ID`.
            If you removed the member and NODE does not rejoin within 5 minutes, reset the node, which erases its data: `talosctl -n ADDRESS reset --system-labels-to-wipe EPHEMERAL --reboot --graceful=false`. If etcd has a dedicated partition (Talos 1.14 and later), use `ETCD,EPHEMERAL`.
            On kubeadm:
            On a control plane node, as root, define an etcdctl shell function: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            Find the learner's member ID: `etcdctl member list`. Then promote it to a voting member: `etcdctl member promote ID`.
            Check the etcd logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
          runbook_url: http://127.0.0.1:9870/findings#etcd-learner-stuck

      - alert: ControlPlaneEtcdNoSpace
        expr: defib:incident{root="etcd-no-space"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd exceeded its space quota (NOSPACE)'
          description: |-
            On Talos:
            Reclaim space: `defib recover --playbook reclaim-space`. This takes a snapshot and compacts old revisions without deleting any objects. The command always asks for confirmation. Or repair it manually.
            Defragment etcd on each node in turn: `talosctl -n ADDRESS etcd defrag`. Then clear the alarm: `talosctl -n ADDRESS etcd alarm disarm`. If defragmenting frees too little space, raise `quota-backend-bytes` under `cluster.etcd.extraArgs` (or `extraArgs` in the `EtcdMemberConfig` document, if there is one).
            Check the object count per resource: `kubectl get --raw /metrics | grep -E 'apiserver_(storage|resource)_objects'`. Look for large numbers of Events, Helm release Secrets or custom resources.
            On kubeadm:
            On a control plane node, as root, define an etcdctl shell function: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            Compact old revisions: `etcdctl compact --physical --command-timeout 120s $(etcdctl endpoint status -w json | grep -o '"revision":[0-9]*' | cut -d: -f2)`.
            Defragment etcd on each control plane node: `etcdctl defrag --command-timeout 120s`. Then clear the alarm from any one node: `etcdctl alarm disarm`. If the alarm returns, raise `quota-backend-bytes` and delete unneeded objects.
          runbook_url: http://127.0.0.1:9870/findings#etcd-no-space

      - alert: ControlPlaneEtcdNearQuota
        expr: defib:incident{root="etcd-near-quota"}
        annotations:
          summary: '{{ $labels.cluster }}: the etcd database on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is at or near its space quota'
          description: |-
            On Talos:
            Compare DB SIZE with IN USE on NODE: `talosctl -n ADDRESS etcd status`.
            If IN USE is much smaller than DB SIZE, defragment etcd on NODE: `talosctl -n ADDRESS etcd defrag`.
            If DB SIZE and IN USE are similar, delete unneeded objects or raise `quota-backend-bytes` under `cluster.etcd.extraArgs` (or `extraArgs` in the `EtcdMemberConfig` document, if there is one).
            On kubeadm:
            On a control plane node, as root, define an etcdctl shell function: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            Defragment etcd on NODE: `etcdctl defrag --command-timeout 120s`.
            If defragmentation does not free enough space, delete unneeded objects or raise `--quota-backend-bytes` in `/etc/kubernetes/manifests/etcd.yaml`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-near-quota

      - alert: ControlPlaneDatastoreSlow
        expr: defib:incident{root="datastore-slow"}
        annotations:
          summary: '{{ $labels.cluster }}: the datastore responds slowly to {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            Check the SQL datastore. For SQLite or dqlite, check free space and disk latency on the control plane nodes. For an external database, check that it is running and that the nodes can reach it.
            Look for "Compact failed" in the log of the process that runs kine, and check that either kine or the API server has a compaction interval. Back up the database before you change it, and do not delete rows yourself.
          runbook_url: http://127.0.0.1:9870/findings#datastore-slow

      - alert: ControlPlaneEtcdCertificateExpired
        expr: defib:incident{root="etcd-certificate-expired"}
        annotations:
          summary: '{{ $labels.cluster }}: the etcd certificates have expired'
          description: |-
            On Talos:
            If the etcd CA has expired, do not reboot any node. First replace it in the machine configuration, under `cluster.etcd.ca` (or `issuingCA` in the `EtcdCAConfig` document, if there is one).
            If only the member certificates have expired, reboot one node at a time: `talosctl -n ADDRESS reboot`.
            Do not restore from a snapshot; no data was lost.
            On kubeadm:
            If the etcd CA has expired, do not restart anything. Replace the CA first (`/etc/kubernetes/pki/etcd/ca.crt`).
            If the CA is still valid, run `kubeadm certs renew all` on every control plane node. Then restart the static pods on every node: `crictl stop $(crictl ps -q --name '^(etcd|kube-(apiserver|controller-manager|scheduler|vip))$' --label io.kubernetes.pod.namespace=kube-system)`.
            Do not restore from a snapshot; no data was lost.
          runbook_url: http://127.0.0.1:9870/findings#etcd-certificate-expired

      - alert: ControlPlaneEtcdCertificateRefused
        expr: defib:incident{root="etcd-certificate-refused"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} rejects the local etcd certificate'
          description: |-
            On Talos:
            Make sure that `cluster.etcd.ca` (or `issuingCA` in the `EtcdCAConfig` document, if there is one) in NODE's machine configuration matches the other nodes.
            Reboot NODE so that Talos issues new certificates: `talosctl -n ADDRESS reboot`.
            On kubeadm:
            If the certificate is signed by an unknown CA, copy `/etc/kubernetes/pki/etcd/ca.crt` and `ca.key` from a healthy node to NODE.
            If the CA has expired, replace it first. Renew the certificates on NODE, as root: `kubeadm certs renew all`.
            After renewing certificates on a node, restart its control plane static pods and any kube-vip: `crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-(apiserver|controller-manager|scheduler|vip))$' --label io.kubernetes.pod.namespace=kube-system)`. Do this on only one node at a time.
          runbook_url: http://127.0.0.1:9870/findings#etcd-certificate-refused

      - alert: ControlPlaneApiserversFollowedNode
        expr: defib:incident{root="apiservers-followed-node"}
        annotations:
          summary: '{{ $labels.cluster }}: the remaining API servers failed after the loss of a node'
          description: |-
            On Talos:
            Bring the unreachable node back online.
            If the node cannot be recovered, find the container ID of a failing API server: `talosctl -n ADDRESS containers -k`. Then check its logs: `talosctl -n ADDRESS logs -k ID`.
            On kubeadm:
            Bring the unreachable node back online.
            If the node cannot be recovered, edit `/etc/kubernetes/manifests/kube-apiserver.yaml` on the remaining nodes and list a healthy etcd member first in `--etcd-servers`.
          runbook_url: http://127.0.0.1:9870/findings#apiservers-followed-node

      - alert: ControlPlaneNoApiserverReady
        expr: defib:incident{root="no-apiserver-ready"}
        annotations:
          summary: '{{ $labels.cluster }}: API server requests to etcd fail although etcd has quorum'
          description: |-
            Check the API servers' etcd client certificate and the firewall rules for the etcd client port.
            List the failing readiness checks: `kubectl -s https://ADDRESS:6443 get --raw '/readyz?verbose'`.
          runbook_url: http://127.0.0.1:9870/findings#no-apiserver-ready

      - alert: ControlPlaneApiserverOomKilled
        expr: defib:incident{root="apiserver-oom-killed"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} was OOM-killed'
          description: |-
            On Talos:
            Give NODE more memory. On the Proxmox host, run `qm set VMID --memory MIB`, then `qm reboot VMID`. Resize one node at a time, failed nodes first, and wait until `defib check` shows `✓ ok`.
            Raise the API server's memory request on NODE (this restarts the pod): `talosctl -n ADDRESS patch mc -p '{cluster: {apiServer: {resources: {requests: {memory: SIZE}}}}}'`. Do not exceed its limit. If Talos rejects that, the node has the newer document: `talosctl -n ADDRESS patch mc -p '{apiVersion: v1alpha1, kind: KubeAPIServerConfig, resources: {requests: {memory: SIZE}}}'`.
            If the API server on NODE hit its memory limit, raise the limit: `talosctl -n ADDRESS patch mc -p '{cluster: {apiServer: {resources: {limits: {memory: SIZE}}}}}'`. If Talos rejects that, the node has the newer document: `talosctl -n ADDRESS patch mc -p '{apiVersion: v1alpha1, kind: KubeAPIServerConfig, resources: {limits: {memory: SIZE}}}'`.
            On kubeadm:
            Give NODE more memory. Resize one node at a time, failed nodes first.
            Check whether the API server reached its own memory limit: `kubectl -n kube-system describe pod kube-apiserver-NODE`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-oom-killed

      - alert: ControlPlaneApiserverOverloaded
        expr: defib:incident{root="apiserver-overloaded"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is overloaded'
          description: |-
            If a client is overloading the API server, for example with large LIST requests, stop or throttle that client. To find the client, list the current requests: `kubectl get --raw /debug/api_priority_and_fairness/dump_requests`.
            If no client stands out, check for a slow datastore, a slow disk or an overloaded host: `defib check`. Do not restart the API servers, because that adds load.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-overloaded

      - alert: ControlPlaneApiserverSlow
        expr: defib:incident{root="apiserver-slow"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is responding slowly'
          description: |-
            If a client is overloading the API server, for example with large LIST requests, stop or throttle that client. To find the client, list the current requests: `kubectl get --raw /debug/api_priority_and_fairness/dump_requests`.
            If no client stands out, check for a slow datastore, a slow disk or an overloaded host: `defib check`. Do not restart the API servers, because that adds load.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-slow

      - alert: ControlPlaneApiserverPortTaken
        expr: defib:incident{root="apiserver-port-taken"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server port on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is in use by another process'
          description: |-
            Find the process that is using the API server port on NODE: `talosctl -n ADDRESS netstat -lp`.
            If the process is an old API server, find its container ID on NODE: `talosctl -n ADDRESS containers -k`. Then stop the container: `talosctl -n ADDRESS restart -k ID` (despite its name, this command only stops it).
          runbook_url: http://127.0.0.1:9870/findings#apiserver-port-taken

      - alert: ControlPlaneApiserverCannotUseEtcd
        expr: defib:incident{root="apiserver-cannot-use-etcd"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} cannot use etcd'
          description: |-
            On Talos:
            On NODE, check the API server's etcd client certificate, its `--etcd-servers` flag and the firewall rules for the etcd client port.
            Find the API server's container ID on NODE: `talosctl -n ADDRESS containers -k`. Then check its logs: `talosctl -n ADDRESS logs -k ID`.
            Find the API server's container ID on NODE: `talosctl -n ADDRESS containers -k`, and restart the container: `talosctl -n ADDRESS restart -k ID`.
            On kubeadm:
            On NODE, check the API server's etcd client certificate (`kubeadm certs check-expiration`), its `--etcd-servers` flag and the firewall rules for the etcd client port.
            Check the API server logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
            Restart the API server container on NODE: `crictl stop --timeout 10 $(crictl ps -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-cannot-use-etcd

      - alert: ControlPlaneApiserverCrashLooping
        expr: defib:incident{root="apiserver-crash-looping"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is in CrashLoopBackOff'
          description: |-
            On Talos:
            Find the API server's container ID on NODE: `talosctl -n ADDRESS containers -k`. Then check its logs: `talosctl -n ADDRESS logs -k ID`.
            If `poststarthook/rbac/bootstrap-roles` fails on every start, look for an admission webhook that intercepts Roles or ClusterRoles and whose Service has no endpoints.
            Fix the cause, then restart the kubelet on NODE to reset the backoff: `talosctl -n ADDRESS service kubelet restart`.
            On kubeadm:
            Check the API server logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
            Fix the cause, then restart the kubelet on NODE to reset the backoff: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-crash-looping

      - alert: ControlPlaneApiserverDown
        expr: defib:incident{root="apiserver-down"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not running'
          description: |-
            On Talos:
            Find the API server's container ID on NODE: `talosctl -n ADDRESS containers -k`. Then check its logs: `talosctl -n ADDRESS logs -k ID`.
            If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff: `talosctl -n ADDRESS service kubelet restart`.
            On kubeadm:
            Check the API server logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
            If there is no container or the logs show no cause, check the services and disk space: `systemctl is-active kubelet containerd`, `df -h`. Then check the service logs: `journalctl -u kubelet -u containerd -n 100 --no-pager`.
            If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-down

      - alert: ControlPlaneApiserverHung
        expr: defib:incident{root="apiserver-hung"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is unresponsive'
          description: |-
            On Talos:
            Check the API server logs on NODE: `talosctl -n ADDRESS logs -k kube-system/kube-apiserver-NODE:kube-apiserver`.
            Find the API server's container ID on NODE: `talosctl -n ADDRESS containers -k`, and restart the container: `talosctl -n ADDRESS restart -k ID`.
            On kubeadm:
            Check the API server logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
            Restart the API server container on NODE: `crictl stop --timeout 10 $(crictl ps -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-hung

      - alert: ControlPlaneApiserverNotReady
        expr: defib:incident{root="apiserver-not-ready"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not ready'
          description: |-
            List the failing readiness checks on NODE: `kubectl -s https://ADDRESS:6443 get --raw '/readyz?verbose'`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-not-ready

      - alert: ControlPlaneApiserverRefuses
        expr: defib:incident{root="apiserver-refuses"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is rejecting requests'
          description: |-
            Check whether the API server on NODE is overloaded (rejected or queued requests): `kubectl -s https://ADDRESS:6443 get --raw /metrics | grep flowcontrol`.
            If a proxy is in front of the API server, check the proxy and its backends.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-refuses

      - alert: ControlPlaneApiserverConnectionsFailing
        expr: defib:incident{root="apiserver-connections-failing"}
        annotations:
          summary: '{{ $labels.cluster }}: new connections to the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} are failing'
          description: |-
            On Talos:
            After a TLS error, check the server's certificate on NODE. Otherwise, check that it listens and can open files, and the firewall there and on the path from defib's host. Restart nothing that still works: it could not connect again.
            Check the API server logs on NODE: `talosctl -n ADDRESS logs -k kube-system/kube-apiserver-NODE:kube-apiserver`.
            On kubeadm:
            After a TLS error, check the server's certificate on NODE. Otherwise, check that it listens and can open files, and the firewall there and on the path from defib's host. Restart nothing that still works: it could not connect again.
            Check the API server logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-connections-failing

      - alert: ControlPlaneServiceAccountKeysDiffer
        expr: defib:incident{root="service-account-keys-differ"}
        annotations:
          summary: '{{ $labels.cluster }}: the service account keys on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} do not match'
          description: |-
            On Talos:
            In the machine configuration of NODE, set `cluster.serviceAccount.key` (or `issuer.privateKey` in the `KubeServiceAccountConfig` document, if there is one) to the key that signed the tokens in use. Keep a copy of the current key.
            On kubeadm:
            Back up the service account key pair on NODE, and replace it with the pair that signed the tokens in use. To rotate it, first add the new public key on every node.
            Then restart the API server on NODE, which reads the keys only when it starts.
          runbook_url: http://127.0.0.1:9870/findings#service-account-keys-differ

      - alert: ControlPlaneTokenFlagsDiffer
        expr: defib:incident{root="token-flags-differ"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} rejects valid tokens'
          description: |-
            Set that API server flag on NODE to the value that the tokens in use have. To change it, first add the new value on every node.
          runbook_url: http://127.0.0.1:9870/findings#token-flags-differ

      - alert: ControlPlaneApiserverCannotDecrypt
        expr: defib:incident{root="apiserver-cannot-decrypt"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} cannot decrypt stored objects'
          description: |-
            On Talos:
            In the machine configuration of NODE, put the key that encrypted the data in `cluster.secretboxEncryptionSecret` (or `config` in the `KubeEtcdEncryptionConfig` document, if there is one). Keep a copy of the current key, and do not delete the encrypted data.
            On kubeadm:
            Add the missing key to the encryption configuration on NODE, from a node that has it, or repair its KMS plugin. Remove no key, and do not delete the encrypted data.
            Then restart the API server on NODE, which reads the keys only when it starts.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-cannot-decrypt

      - alert: ControlPlaneAdmissionWebhookFailing
        expr: defib:incident{root="admission-webhook-failing"}
        annotations:
          summary: '{{ $labels.cluster }}: a failing admission webhook blocks writes on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            Restore the webhook's backend, or remove the webhook until its backend works. To find its configuration, list the webhooks: `kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations`.
          runbook_url: http://127.0.0.1:9870/findings#admission-webhook-failing

      - alert: ControlPlaneApiserverWebhookCallsFailing
        expr: defib:incident{root="apiserver-webhook-calls-failing"}
        annotations:
          summary: '{{ $labels.cluster }}: webhook calls from the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} are failing'
          description: |-
            Check that the webhook at that address is running, and that NODE can reach it and trusts its certificate.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-webhook-calls-failing

      - alert: ControlPlaneApiserverRequestsFailing
        expr: defib:incident{root="apiserver-requests-failing"}
        annotations:
          summary: '{{ $labels.cluster }}: requests to the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} are failing'
          description: |-
            On Talos:
            Check the API server logs on NODE: `talosctl -n ADDRESS logs -k kube-system/kube-apiserver-NODE:kube-apiserver`.
            On kubeadm:
            Check the API server logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-requests-failing

      - alert: ControlPlaneTokensRejected
        expr: defib:incident{root="tokens-rejected"}
        annotations:
          summary: '{{ $labels.cluster }}: service account tokens do not work on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            On Talos:
            Revert the cluster endpoint or the service account key in the machine configuration of NODE, or accept the earlier issuer as well: with `accepted.issuers` in `KubeServiceAccountConfig`, or else with the API server's `service-account-issuer` and `api-audiences` arguments. If new tokens fail, check the policy that the error names, or the node's clock. After a revert, restart the pods that got a token in between.
            On kubeadm:
            If a policy refuses new tokens, correct it. Otherwise, make the API server on NODE accept the earlier issuer, audience and key again. `--service-account-issuer` and `--service-account-key-file` can be repeated, and `--api-audiences` is a list. If new tokens are rejected, check those flags, the signing key and the node's clock. After a revert, restart the pods that got a token in between.
          runbook_url: http://127.0.0.1:9870/findings#tokens-rejected

      - alert: ControlPlaneWritesFailing
        expr: defib:incident{root="writes-failing"}
        annotations:
          summary: '{{ $labels.cluster }}: writes through the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} are failing'
          description: |-
            On Talos:
            Correct the policy, quota, role or flag that the error names, or revert the change that preceded it.
            Check the API server logs on NODE: `talosctl -n ADDRESS logs -k kube-system/kube-apiserver-NODE:kube-apiserver`.
            On kubeadm:
            Correct the policy, quota, role or flag that the error names, or revert the change that preceded it.
            Check the API server logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)`. "ID cannot be empty" means that the container does not exist.
          runbook_url: http://127.0.0.1:9870/findings#writes-failing

      - alert: ControlPlaneNodeLeasesStopped
        expr: defib:incident{root="node-leases-stopped"}
        annotations:
          summary: '{{ $labels.cluster }}: most nodes stopped sending heartbeats to the API server'
          description: |-
            On Talos:
            Check the kubelet logs on an affected node: `talosctl -n ADDRESS logs kubelet`.
            Look for expired kubelet certificates, a wrong API server address or an admission webhook that rejects writes.
            On kubeadm:
            Check the kubelet logs on an affected node: `journalctl -u kubelet -n 100 --no-pager`.
            Check whether the kubelet client certificate has expired: `openssl x509 -noout -enddate -in /var/lib/kubelet/pki/kubelet-client-current.pem`.
            Look for a wrong API server address or an admission webhook that rejects writes.
          runbook_url: http://127.0.0.1:9870/findings#node-leases-stopped

      - alert: ControlPlaneCertificateExpired
        expr: defib:incident{root="certificate-expired"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server certificates have expired'
          description: |-
            On Talos:
            If only the API server certificates have expired, reboot one node at a time so that Talos issues new certificates: `talosctl -n ADDRESS reboot`.
            If the Kubernetes CA has expired, replace it manually in the machine configuration, under `cluster.ca` (or `issuingCA` in the `KubeAPIServerCAConfig` document, if there is one). `talosctl rotate-ca` does not work with an expired CA.
            On kubeadm:
            On a control plane node, check which certificates have expired: `kubeadm certs check-expiration`.
            If the CAs are still valid, run `kubeadm certs renew all` on every control plane node.
            After renewing certificates on a node, restart its control plane static pods and any kube-vip: `crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-(apiserver|controller-manager|scheduler|vip))$' --label io.kubernetes.pod.namespace=kube-system)`. Do this on only one node at a time.
          runbook_url: http://127.0.0.1:9870/findings#certificate-expired

      - alert: ControlPlaneApiserverCertificateExpired
        expr: defib:incident{root="apiserver-certificate-expired"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server certificate on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} has expired'
          description: |-
            On Talos:
            Reboot NODE so that Talos issues a new certificate: `talosctl -n ADDRESS reboot`.
            On kubeadm:
            If the CA has expired, replace it first. Renew the certificates on NODE, as root: `kubeadm certs renew all`.
            After renewing certificates on a node, restart its control plane static pods and any kube-vip: `crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-(apiserver|controller-manager|scheduler|vip))$' --label io.kubernetes.pod.namespace=kube-system)`. Do this on only one node at a time.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-certificate-expired

      - alert: ControlPlaneApiserverCertificateNotYetValid
        expr: defib:incident{root="apiserver-certificate-not-yet-valid"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server certificate on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not yet valid'
          description: |-
            On Talos:
            Check the clock on NODE: `talosctl -n ADDRESS time`.
            If the clock is correct, reboot NODE so that Talos issues a new certificate: `talosctl -n ADDRESS reboot`.
            On kubeadm:
            Correct the system clock and the hardware clock on NODE.
            If the CA has expired, replace it first. Renew the certificates on NODE, as root: `kubeadm certs renew all`.
            After renewing certificates on a node, restart its control plane static pods and any kube-vip: `crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-(apiserver|controller-manager|scheduler|vip))$' --label io.kubernetes.pod.namespace=kube-system)`. Do this on only one node at a time.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-certificate-not-yet-valid

      - alert: ControlPlaneControllerManagerCrashLooping
        expr: defib:incident{root="controller-manager-crash-looping"}
        annotations:
          summary: '{{ $labels.cluster }}: kube-controller-manager on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is crash-looping'
          description: |-
            On Talos:
            Check the kube-controller-manager logs on NODE: `talosctl -n ADDRESS logs -k kube-system/kube-controller-manager-NODE:kube-controller-manager`.
            On kubeadm:
            Check the kube-controller-manager logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-controller-manager$' --label io.kubernetes.pod.namespace=kube-system)`.
            If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#controller-manager-crash-looping

      - alert: ControlPlaneControllerManagerDown
        expr: defib:incident{root="controller-manager-down"}
        annotations:
          summary: '{{ $labels.cluster }}: kube-controller-manager is down on all nodes'
          description: |-
            On Talos:
            Find the kube-controller-manager container ID: `talosctl -n ADDRESS containers -k`. Then check its logs: `talosctl -n ADDRESS logs -k ID`.
            If the container is running but hangs, restart it: `talosctl -n ADDRESS restart -k ID`.
            On kubeadm:
            On each control plane node, as root, look for exited containers: `crictl ps -a --name '^kube-controller-manager$' --label io.kubernetes.pod.namespace=kube-system`. Then check the logs: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-controller-manager$' --label io.kubernetes.pod.namespace=kube-system)`.
            If there is no container or the logs show no cause, check that the kubelet and containerd are running: `systemctl is-active kubelet containerd`. Then check their logs: `journalctl -u kubelet -u containerd -n 100 --no-pager`.
            If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff: `systemctl restart kubelet`. If the container is running but hangs, stop it, and the kubelet starts a new one.
          runbook_url: http://127.0.0.1:9870/findings#controller-manager-down

      - alert: ControlPlaneControllerManagerDenied
        expr: defib:incident{root="controller-manager-denied"}
        annotations:
          summary: '{{ $labels.cluster }}: the API servers deny requests of kube-controller-manager'
          description: |-
            Restore the RBAC role or ClusterRoleBinding for the user that the error names. For "Unauthorized", correct the controller manager's credential. To see which default bindings exist, list them: `kubectl get clusterrolebindings -l kubernetes.io/bootstrapping=rbac-defaults`.
          runbook_url: http://127.0.0.1:9870/findings#controller-manager-denied

      - alert: ControlPlanePodsNotCreated
        expr: defib:incident{root="pods-not-created"}
        annotations:
          summary: '{{ $labels.cluster }}: kube-controller-manager does not create pods'
          description: |-
            On Talos:
            Check the controller manager's `--controllers` flag, its kubeconfig, its rate limits and its RBAC roles. To see which instance is active, run: `kubectl -n kube-system get lease kube-controller-manager`.
            Find the kube-controller-manager container ID: `talosctl -n ADDRESS containers -k`. Then check its logs: `talosctl -n ADDRESS logs -k ID`.
            On kubeadm:
            Check the controller manager's `--controllers` flag, its kubeconfig, its rate limits and its RBAC roles. To see which instance is active, run: `kubectl -n kube-system get lease kube-controller-manager`.
            On each control plane node, as root, look for exited containers: `crictl ps -a --name '^kube-controller-manager$' --label io.kubernetes.pod.namespace=kube-system`. Then check the logs: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-controller-manager$' --label io.kubernetes.pod.namespace=kube-system)`.
          runbook_url: http://127.0.0.1:9870/findings#pods-not-created

      - alert: ControlPlaneSchedulerCrashLooping
        expr: defib:incident{root="scheduler-crash-looping"}
        annotations:
          summary: '{{ $labels.cluster }}: kube-scheduler on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is crash-looping'
          description: |-
            On Talos:
            Check the kube-scheduler logs on NODE: `talosctl -n ADDRESS logs -k kube-system/kube-scheduler-NODE:kube-scheduler`.
            On kubeadm:
            Check the kube-scheduler logs on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system)`.
            If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#scheduler-crash-looping

      - alert: ControlPlaneSchedulerDown
        expr: defib:incident{root="scheduler-down"}
        annotations:
          summary: '{{ $labels.cluster }}: kube-scheduler is down on all nodes'
          description: |-
            On Talos:
            Find the kube-scheduler container ID: `talosctl -n ADDRESS containers -k`. Then check its logs: `talosctl -n ADDRESS logs -k ID`.
            If the container is running but hangs, restart it: `talosctl -n ADDRESS restart -k ID`.
            On kubeadm:
            On each control plane node, as root, look for exited containers: `crictl ps -a --name '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system`. Then check the logs: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system)`.
            If there is no container or the logs show no cause, check that the kubelet and containerd are running: `systemctl is-active kubelet containerd`. Then check their logs: `journalctl -u kubelet -u containerd -n 100 --no-pager`.
            If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff: `systemctl restart kubelet`. If the container is running but hangs, stop it, and the kubelet starts a new one.
          runbook_url: http://127.0.0.1:9870/findings#scheduler-down

      - alert: ControlPlaneSchedulerDenied
        expr: defib:incident{root="scheduler-denied"}
        annotations:
          summary: '{{ $labels.cluster }}: the API servers deny requests of kube-scheduler'
          description: |-
            Restore the RBAC ClusterRole and ClusterRoleBinding `system:kube-scheduler`. For "Unauthorized", correct the scheduler's credential. To see what the scheduler may do, run: `kubectl auth can-i --list --as system:kube-scheduler`.
          runbook_url: http://127.0.0.1:9870/findings#scheduler-denied

      - alert: ControlPlanePodsNotScheduled
        expr: defib:incident{root="pods-not-scheduled"}
        annotations:
          summary: '{{ $labels.cluster }}: kube-scheduler does not handle new pods'
          description: |-
            On Talos:
            Check the scheduler's profiles and extenders, its kubeconfig, its rate limits and its RBAC role. To see which instance is active, run: `kubectl -n kube-system get lease kube-scheduler`.
            Find the kube-scheduler container ID: `talosctl -n ADDRESS containers -k`. Then check its logs: `talosctl -n ADDRESS logs -k ID`.
            On kubeadm:
            Check the scheduler's profiles and extenders, its kubeconfig, its rate limits and its RBAC role. To see which instance is active, run: `kubectl -n kube-system get lease kube-scheduler`.
            On each control plane node, as root, look for exited containers: `crictl ps -a --name '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system`. Then check the logs: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system)`.
          runbook_url: http://127.0.0.1:9870/findings#pods-not-scheduled

      - alert: ControlPlaneVipSplit
        expr: defib:incident{root="vip-split"}
        annotations:
          summary: '{{ $labels.cluster }}: more than one node holds the VIP'
          description: |-
            On Talos:
            Check which nodes hold the VIP: `talosctl -n ADDRESS,ADDRESS,ADDRESS get addresses | grep -F ' VIP/'`.
            Check that the nodes that hold the VIP can reach etcd and each other's API servers.
            On kubeadm:
            Look for the VIP on each control plane node: `ip address | grep -F ' VIP/'`.
            If you use keepalived, check that VRRP traffic passes between the nodes: `tcpdump -ni any proto 112`.
            If you use kube-vip, find the lease holder: `kubectl -n kube-system get lease plndr-cp-lock`. Remove the VIP from the other node.
          runbook_url: http://127.0.0.1:9870/findings#vip-split

      - alert: ControlPlaneKubeVipDown
        expr: defib:incident{root="kube-vip-down"}
        annotations:
          summary: '{{ $labels.cluster }}: kube-vip on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not running'
          description: |-
            On Talos:
            Find a kube-vip container ID: `talosctl -n ADDRESS,ADDRESS,ADDRESS containers -k`. Then check its logs: `talosctl -n ADDRESS logs -k ID`.
            Check that every control plane node has kube-vip's static pod or DaemonSet pod, with an image that exists and a `vip_interface` that the node has.
            If kube-vip no longer manages the VIP, set `vip-provider` in defib.yaml.
            On kubeadm:
            Check the logs of the VIP manager. For keepalived, run `journalctl -u keepalived -n 50`. For kube-vip, run `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.
            Check that every control plane node has kube-vip's static pod or DaemonSet pod, with an image that exists and a `vip_interface` that the node has.
            If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#kube-vip-down

      - alert: ControlPlaneKubeVipDenied
        expr: defib:incident{root="kube-vip-denied"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server denies the requests of kube-vip on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            For "forbidden", restore the ClusterRole and the ClusterRoleBinding of kube-vip's service account.
            For "Unauthorized", renew kube-vip's credential if it has expired. Then restart kube-vip, which reads it only once.
          runbook_url: http://127.0.0.1:9870/findings#kube-vip-denied

      - alert: ControlPlaneKubeVipStuck
        expr: defib:incident{root="kube-vip-stuck"}
        annotations:
          summary: '{{ $labels.cluster }}: kube-vip on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is stuck'
          description: |-
            On Talos:
            Restart the kube-vip container on each affected node, and on the holder of a working VIP last.
            On kubeadm:
            Restart kube-vip on each affected node, as root, and on the holder of a working VIP last: `crictl stop --timeout 2 $(crictl ps -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.
          runbook_url: http://127.0.0.1:9870/findings#kube-vip-stuck

      - alert: ControlPlaneLoadBalancerDown
        expr: defib:incident{root="load-balancer-down"}
        annotations:
          summary: '{{ $labels.cluster }}: the control plane load balancer is failing'
          description: |-
            As a workaround, connect directly to a control plane node: `kubectl -s https://ADDRESS:6443 get nodes`.
            Check the load balancer and its backends. For HAProxy and keepalived, run this on each load balancer host: `systemctl status haproxy keepalived`. If HAProxy hangs, restart it: `systemctl restart haproxy`.
            Check that the control plane endpoint (VIP) still points to the load balancer.
          runbook_url: http://127.0.0.1:9870/findings#load-balancer-down

      - alert: ControlPlaneVipLost
        expr: defib:incident{root="vip-lost"}
        annotations:
          summary: '{{ $labels.cluster }}: the Kubernetes API is unreachable through the VIP'
          description: |-
            On Talos:
            As a workaround, connect directly to a control plane node: `kubectl -s https://ADDRESS:6443 get nodes`.
            Check which node holds the VIP: `talosctl -n ADDRESS,ADDRESS,ADDRESS get addresses | grep -F ' VIP/'`.
            If a node holds the VIP, check that node's network. If none does, check the kube-vip logs or, for the built-in Talos VIP, run `talosctl -n ADDRESS,ADDRESS,ADDRESS logs controller-runtime`.
            On kubeadm:
            As a workaround, connect directly to a control plane node: `kubectl -s https://ADDRESS:6443 get nodes`.
            Look for the VIP on each control plane node: `ip address | grep -F ' VIP/'`. If no node holds the VIP, restart the VIP manager or check the external load balancer. Otherwise, check the router's ARP entry.
            Check the logs of the VIP manager. For keepalived, run `journalctl -u keepalived -n 50`. For kube-vip, run `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.
          runbook_url: http://127.0.0.1:9870/findings#vip-lost

      - alert: ControlPlaneVipRefuses
        expr: defib:incident{root="vip-refuses"}
        annotations:
          summary: '{{ $labels.cluster }}: requests through the VIP are being rejected'
          description: |-
            As a workaround, connect directly to a control plane node: `kubectl -s https://ADDRESS:6443 get nodes`.
            Check whether the API servers are overloaded. If a proxy listens on the VIP, check the proxy.
          runbook_url: http://127.0.0.1:9870/findings#vip-refuses

      - alert: ControlPlaneVipOnSickNode
        expr: defib:incident{root="vip-on-sick-node"}
        annotations:
          summary: '{{ $labels.cluster }}: the VIP is on a node whose API server is not ready'
          description: |-
            On Talos:
            As a workaround, connect directly to a control plane node: `kubectl -s https://ADDRESS:6443 get nodes`.
            If you use the Talos VIP, restart the kubelet on the node that holds the VIP: `talosctl -n HOLDER service kubelet restart`. If the VIP does not move, repeat the command once.
            If you use kube-vip, find its container ID on the node that holds the VIP: `talosctl -n HOLDER containers -k`. Then restart the container: `talosctl -n HOLDER restart -k ID`.
            On kubeadm:
            As a workaround, connect directly to a control plane node: `kubectl -s https://ADDRESS:6443 get nodes`.
            Look for the VIP on each control plane node: `ip address | grep -F ' VIP/'`.
            On the node that holds the VIP, force a failover. For keepalived, run `systemctl stop keepalived`, and start it again once the node's API server is ready. For kube-vip, run `crictl stop --timeout 10 $(crictl ps -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.
          runbook_url: http://127.0.0.1:9870/findings#vip-on-sick-node
