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
          description: "Run `defib explain` to see what defib tried and what is blocking it now."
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
          defib_finding{finding=~"safety-net-broken|backup-failed|backup-stale|playbook-not-allowed"} == 1
          unless on (instance) defib_model == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }}: a feature configured in defib.yaml will not work during an outage ({{ $labels.finding }})"
          description: "Run `defib explain` to see the cause."
          runbook_url: http://127.0.0.1:9870/findings

      # Also of a defib that was there within the last hour, and is gone. It has no runbook: the dashboard is gone, too.
      - alert: DefibDoesNotWatch
        expr: >-
          time() - last_over_time(defib_heartbeat_timestamp_seconds[1h]) > 60
          unless on (instance) last_over_time(defib_model[1h]) == 1
          or absent_over_time(defib_heartbeat_timestamp_seconds[1h])
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "defib is down or stalled, so the control planes are not monitored"
          description: "On the defib host, run `systemctl status defib`, then `journalctl -u defib`."

      # The rest is generated from the findings: `UPDATE_REFERENCE=1 cargo test -p defib --test tidy` writes it.

      - alert: ControlPlaneObserverIsolated
        expr: defib:incident{root="observer-isolated"}
        annotations:
          summary: '{{ $labels.cluster }}: defib is cut off from the network'
          description: |-
            Check the network of defib's host: `ip route`, then `ping` its gateway. defib judges the cluster again as soon as anything answers.
          runbook_url: http://127.0.0.1:9870/findings#observer-isolated

      - alert: ControlPlaneHostUnreachable
        expr: defib:incident{root="host-unreachable"}
        annotations:
          summary: '{{ $labels.cluster }}: the hypervisor host of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} does not answer'
          description: |-
            Check the power and network of the Proxmox host, at its console or its remote management (BMC).
          runbook_url: http://127.0.0.1:9870/findings#host-unreachable

      - alert: ControlPlaneHostNoQuorum
        expr: defib:incident{root="host-no-quorum"}
        annotations:
          summary: '{{ $labels.cluster }}: the Proxmox cluster beneath {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} has no quorum'
          description: |-
            See which hosts are missing, on any host: `pvecm status`. Start them, or repair their network.
          runbook_url: http://127.0.0.1:9870/findings#host-no-quorum

      - alert: ControlPlaneHostOvercommitted
        expr: defib:incident{root="host-overcommitted"}
        annotations:
          summary: '{{ $labels.cluster }}: the hypervisor host of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is overcommitted'
          description: |-
            When the Proxmox host is calm, move a VM away. Run this there: `qm migrate VMID HOST --online --with-local-disks`. Or give VMs fewer CPUs or less memory.
          runbook_url: http://127.0.0.1:9870/findings#host-overcommitted

      - alert: ControlPlaneHostBusy
        expr: defib:incident{root="host-busy"}
        annotations:
          summary: '{{ $labels.cluster }}: the hypervisor host of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is busy'
          description: |-
            Limit the busiest other VM on the Proxmox host: `qm set VMID --cpulimit CORES`.
            When the Proxmox host is calm, move that VM away. Run this there: `qm migrate VMID HOST --online --with-local-disks`.
          runbook_url: http://127.0.0.1:9870/findings#host-busy

      - alert: ControlPlaneVmHaError
        expr: defib:incident{root="vm-ha-error"}
        annotations:
          summary: '{{ $labels.cluster }}: Proxmox HA has given up on the virtual machine of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            See why, on any host: `ha-manager status`, and the last tasks of the VM.
            While etcd works on all other nodes, let HA begin again. This stops the VM if it runs: `ha-manager set vm:VMID --state disabled`, then `ha-manager set vm:VMID --state started`.
          runbook_url: http://127.0.0.1:9870/findings#vm-ha-error

      - alert: ControlPlaneVmDestroyed
        expr: defib:incident{root="vm-destroyed"}
        annotations:
          summary: '{{ $labels.cluster }}: the virtual machine of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} was destroyed'
          description: |-
            See who did it, in the hypervisor's task log. If it was a controller, stop that first: it may destroy more.
            Do not try to start the VM. Remove the member of NODE from etcd, and add a new control-plane node.
          runbook_url: http://127.0.0.1:9870/findings#vm-destroyed

      - alert: ControlPlaneVmStopped
        expr: defib:incident{root="vm-stopped"}
        annotations:
          summary: '{{ $labels.cluster }}: the virtual machine of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is stopped'
          description: |-
            If nobody stopped it on purpose, start it on the Proxmox host: `qm start VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-stopped

      - alert: ControlPlaneVmCrashed
        expr: defib:incident{root="vm-crashed"}
        annotations:
          summary: '{{ $labels.cluster }}: the virtual machine of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} has crashed'
          description: |-
            Read the last lines on its console. Then restart it on the Proxmox host: `qm stop VMID`, then `qm start VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-crashed

      - alert: ControlPlaneVmPaused
        expr: defib:incident{root="vm-paused"}
        annotations:
          summary: '{{ $labels.cluster }}: the virtual machine of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is paused'
          description: |-
            A full or broken disk pauses VMs. Check the storage first, on the Proxmox host: `pvesm status`.
            Then resume the VM on the Proxmox host: `qm resume VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-paused

      - alert: ControlPlaneVmHung
        expr: defib:incident{root="vm-hung"}
        annotations:
          summary: '{{ $labels.cluster }}: the QEMU process of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} does not answer its host'
          description: |-
            Check the storage first, on the Proxmox host: `pvesm status` and `dmesg -T | tail`.
            When the storage works again and the VM does not, restart it on the Proxmox host: `qm stop VMID`, then `qm start VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-hung

      - alert: ControlPlaneVmNetworkDown
        expr: defib:incident{root="vm-network-down"}
        annotations:
          summary: '{{ $labels.cluster }}: the virtual machine of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} works, but its network does not'
          description: |-
            If a network plugin or a network setting is being rolled out, stop that roll-out.
            Look at the VM's console for its address and its link. Check its bridge, VLAN and firewall on the Proxmox host: `qm config VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-network-down

      - alert: ControlPlaneVmBusy
        expr: defib:incident{root="vm-busy"}
        annotations:
          summary: '{{ $labels.cluster }}: the virtual machine of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is locked by a backup, a migration or another task'
          description: |-
            Wait until the task ends. If none runs any more, remove the lock on the Proxmox host: `qm unlock VMID`.
          runbook_url: http://127.0.0.1:9870/findings#vm-busy

      - alert: ControlPlaneVmMemoryReclaimed
        expr: defib:incident{root="vm-memory-reclaimed"}
        annotations:
          summary: '{{ $labels.cluster }}: the hypervisor has taken memory back from {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            Give it back, and keep it, on the Proxmox host: `qm set VMID --delete balloon`. The VM gets all its memory at once.
            If Terraform or Pulumi manages the VM, turn off ballooning there, too.
          runbook_url: http://127.0.0.1:9870/findings#vm-memory-reclaimed

      - alert: ControlPlaneHostStarved
        expr: defib:incident{root="host-starved"}
        annotations:
          summary: '{{ $labels.cluster }}: the hypervisor gives {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} too little CPU time'
          description: |-
            Limit the busiest other VM on the Proxmox host: `qm set VMID --cpulimit CORES`. If needed, limit the next one.
            If a backup runs, limit it (`bwlimit`), or run it at another hour. Pause a scrub on the host: `zpool scrub -p POOL`.
            Give NODE more CPU time than the workers get, on the Proxmox host: `qm set VMID --cpuunits 1024`.
          runbook_url: http://127.0.0.1:9870/findings#host-starved

      - alert: ControlPlaneMachineLeaving
        expr: defib:incident{root="machine-leaving"}
        annotations:
          summary: '{{ $labels.cluster }}: Cluster API takes {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} out of the cluster (maintenance)'
          description: |-
            Do not repair NODE. If nobody wanted this, pause the Cluster in the management cluster before the next Machine goes.
            When NODE is gone, replace it by its successor in defib.yaml, and run `defib reload`.
          runbook_url: http://127.0.0.1:9870/findings#machine-leaving

      - alert: ControlPlaneMachineFlapping
        expr: defib:incident{root="machine-flapping"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} rebooted several times within an hour'
          description: |-
            See why: `talosctl -n ADDRESS dmesg`. Check its power supply and its hypervisor, too.
          runbook_url: http://127.0.0.1:9870/findings#machine-flapping

      - alert: ControlPlaneMachineUnreachable
        expr: defib:incident{root="machine-unreachable"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} does not answer on any port'
          description: |-
            Check the power and console of NODE, on the Proxmox host with `qm status VMID`. If it is frozen, power-cycle it.
            If it runs, check the network and the firewall between defib and ADDRESS: `ping ADDRESS`.
          runbook_url: http://127.0.0.1:9870/findings#machine-unreachable

      - alert: ControlPlaneMachineFrozen
        expr: defib:incident{root="machine-frozen"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} accepts connections, but no program on it answers'
          description: |-
            On Talos:
            If the Proxmox host is busy, limit the busiest other VM there, and wait a minute: `qm set VMID --cpulimit CORES`.
            If it stays frozen, press the reset button of NODE, or on the Proxmox host: `qm reset VMID`. Do not use `talosctl reset`: it erases the node.
            If it freezes again, check its storage.
            Without Talos:
            Power-cycle NODE in its hypervisor or at its console.
            If it freezes again, check its storage.
          runbook_url: http://127.0.0.1:9870/findings#machine-frozen

      - alert: ControlPlaneMachineUnconfigured
        expr: defib:incident{root="machine-unconfigured"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} runs Talos without its configuration (maintenance mode)'
          description: |-
            Confirm it: `talosctl -n ADDRESS get disks --insecure` answers only in maintenance mode.
            If the system disk is in that list, reboot the machine once: Talos may have found the disk too late.
            If it comes up like this again, apply its configuration: `talosctl -n ADDRESS apply-config --insecure -f controlplane.yaml`.
          runbook_url: http://127.0.0.1:9870/findings#machine-unconfigured

      - alert: ControlPlaneMachineStarting
        expr: defib:incident{root="machine-starting"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} has been starting or rebooting for a long time'
          description: |-
            See what it waits for: `talosctl -n ADDRESS service kubelet`, and `talosctl -n ADDRESS dmesg`.
            If it waits for the time, check its time server: `talosctl -n ADDRESS time`.
          runbook_url: http://127.0.0.1:9870/findings#machine-starting

      - alert: ControlPlaneMachineMemoryShort
        expr: defib:incident{root="machine-memory-short"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is short of memory'
          description: |-
            See who uses the memory: `talosctl -n ADDRESS processes --sort rss`. If one process grows without end, more memory only buys time.
            Give NODE more memory. On the Proxmox host: `qm set VMID --memory MIB`, then `qm reboot VMID`. Change one node at a time. If an API server is down, begin with its node. Go on when `defib check` shows `✓ ok`.
            Then raise the API server's memory request. This restarts it: `talosctl -n ADDRESS patch mc -p '{cluster: {apiServer: {resources: {requests: {memory: SIZE}}}}}'`. Stay below its limit. From Talos 1.14 on, see `KubeAPIServerConfig`.
          runbook_url: http://127.0.0.1:9870/findings#machine-memory-short

      - alert: ControlPlaneMachineDiskFull
        expr: defib:incident{root="machine-disk-full"}
        annotations:
          summary: '{{ $labels.cluster }}: a disk of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is full'
          description: |-
            See what fills it: `talosctl -n ADDRESS usage /var --depth 2`.
            Free space now, or enlarge the disk.
          runbook_url: http://127.0.0.1:9870/findings#machine-disk-full

      - alert: ControlPlaneDiskFailing
        expr: defib:incident{root="disk-failing"}
        annotations:
          summary: '{{ $labels.cluster }}: a disk of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} has errors'
          description: |-
            See its errors: `talosctl -n ADDRESS dmesg`.
            Take a snapshot of etcd now: `defib snapshot`. Then replace the disk.
          runbook_url: http://127.0.0.1:9870/findings#disk-failing

      - alert: ControlPlaneKernelStalled
        expr: defib:incident{root="kernel-stalled"}
        annotations:
          summary: '{{ $labels.cluster }}: tasks hang on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            See what they wait for: `talosctl -n ADDRESS dmesg`.
            Check the disk, and the load of the host.
          runbook_url: http://127.0.0.1:9870/findings#kernel-stalled

      - alert: ControlPlaneNetworkCardHangs
        expr: defib:incident{root="network-card-hangs"}
        annotations:
          summary: '{{ $labels.cluster }}: a network card of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} hangs'
          description: |-
            See which card: `talosctl -n ADDRESS dmesg`.
            Turn off its offloads (TSO, GSO) and its power saving, or use another card.
          runbook_url: http://127.0.0.1:9870/findings#network-card-hangs

      - alert: ControlPlaneConntrackFull
        expr: defib:incident{root="conntrack-full"}
        annotations:
          summary: '{{ $labels.cluster }}: the connection table of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is full'
          description: |-
            See how full it is: `talosctl -n ADDRESS read /proc/sys/net/netfilter/nf_conntrack_count`.
            Stop what opens so many connections, or raise `net.netfilter.nf_conntrack_max` under `machine.sysctls`.
          runbook_url: http://127.0.0.1:9870/findings#conntrack-full

      - alert: ControlPlaneLargePacketsLost
        expr: defib:incident{root="large-packets-lost"}
        annotations:
          summary: '{{ $labels.cluster }}: large packets from {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} seem to get lost'
          description: |-
            Try it, from defib's host and from another node: `ping -M do -s 1472 ADDRESS`.
            Give the node, its bridge, its switch and every tunnel on the way the same MTU.
          runbook_url: http://127.0.0.1:9870/findings#large-packets-lost

      - alert: ControlPlaneClockSourceUnstable
        expr: defib:incident{root="clock-source-unstable"}
        annotations:
          summary: '{{ $labels.cluster }}: the clock source of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is unstable'
          description: |-
            Check the clock: `talosctl -n ADDRESS time`.
            See whether the hypervisor paused or moved the VM.
          runbook_url: http://127.0.0.1:9870/findings#clock-source-unstable

      - alert: ControlPlaneClockSkewed
        expr: defib:incident{root="clock-skewed"}
        annotations:
          summary: '{{ $labels.cluster }}: the clock of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is wrong'
          description: |-
            Compare it with its time server: `talosctl -n ADDRESS time`.
            If all nodes are off by the same time, check their time server, and defib's host: `date`.
          runbook_url: http://127.0.0.1:9870/findings#clock-skewed

      - alert: ControlPlaneRuntimeUnhealthy
        expr: defib:incident{root="runtime-unhealthy"}
        annotations:
          summary: '{{ $labels.cluster }}: the container runtime of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} does not work'
          description: |-
            See the log of the service that is named: `talosctl -n ADDRESS logs cri`, or `logs containerd`.
            If it does not recover, reboot the node: `talosctl -n ADDRESS reboot`.
          runbook_url: http://127.0.0.1:9870/findings#runtime-unhealthy

      - alert: ControlPlaneKubeletLeftStopped
        expr: defib:incident{root="kubelet-left-stopped"}
        annotations:
          summary: '{{ $labels.cluster }}: a restart by defib was cut off and left the kubelet of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} stopped'
          description: |-
            Start it: `talosctl -n ADDRESS service kubelet start`.
          runbook_url: http://127.0.0.1:9870/findings#kubelet-left-stopped

      - alert: ControlPlaneKubeletDown
        expr: defib:incident{root="kubelet-down"}
        annotations:
          summary: '{{ $labels.cluster }}: the kubelet of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} does not run'
          description: |-
            See why: `talosctl -n ADDRESS service kubelet`. If it ran before: `talosctl -n ADDRESS logs kubelet`.
            If nobody upgrades or restarts the node, start it: `talosctl -n ADDRESS service kubelet start`.
          runbook_url: http://127.0.0.1:9870/findings#kubelet-down

      - alert: ControlPlaneStaticPodsNotWritten
        expr: defib:incident{root="static-pods-not-written"}
        annotations:
          summary: '{{ $labels.cluster }}: Talos on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} cannot write the static pods'
          description: |-
            See the whole error: `talosctl -n ADDRESS dmesg`. Upgrade and configure no other node until you know the cause.
            If it began with an upgrade of Talos, go back: `talosctl -n ADDRESS rollback`. Else undo the last change of the machine configuration.
          runbook_url: http://127.0.0.1:9870/findings#static-pods-not-written

      - alert: ControlPlaneKubeletWedged
        expr: defib:incident{root="kubelet-wedged"}
        annotations:
          summary: '{{ $labels.cluster }}: the kubelet of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} runs, but does not start the API server'
          description: |-
            See its log: `talosctl -n ADDRESS logs kubelet`.
            Restart it: `talosctl -n ADDRESS service kubelet restart`.
          runbook_url: http://127.0.0.1:9870/findings#kubelet-wedged

      - alert: ControlPlaneKubeletUnhealthy
        expr: defib:incident{root="kubelet-unhealthy"}
        annotations:
          summary: '{{ $labels.cluster }}: the kubelet of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} fails its health check'
          description: |-
            See why: `talosctl -n ADDRESS logs kubelet`.
            If the log names no cause, restart it: `talosctl -n ADDRESS service kubelet restart`.
          runbook_url: http://127.0.0.1:9870/findings#kubelet-unhealthy

      - alert: ControlPlaneNodeNotReady
        expr: defib:incident{root="node-not-ready"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is NotReady'
          description: |-
            On Talos:
            See the reason under Conditions: `kubectl describe node NODE`.
            See the kubelet's log: `talosctl -n ADDRESS logs kubelet`.
            Without Talos:
            On NODE, see whether both services run: `systemctl is-active kubelet containerd`.
            See why: `journalctl -u kubelet -u containerd -n 100 --no-pager`.
            If both run, see the reason under Conditions: `kubectl describe node NODE`.
          runbook_url: http://127.0.0.1:9870/findings#node-not-ready

      - alert: ControlPlaneEtcdOomKilled
        expr: defib:incident{root="etcd-oom-killed"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} was OOM-killed'
          description: |-
            Give NODE more memory. On the Proxmox host: `qm set VMID --memory MIB`, then `qm reboot VMID`. Change one node at a time. If an API server is down, begin with its node. Go on when `defib check` shows `✓ ok`.
            If etcd grows at every start, take back the last change of its settings, such as its compaction.
          runbook_url: http://127.0.0.1:9870/findings#etcd-oom-killed

      - alert: ControlPlaneEtcdSlowDisk
        expr: defib:incident{root="etcd-slow-disk"}
        annotations:
          summary: '{{ $labels.cluster }}: the disk of etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is slow'
          description: |-
            Find what else uses that disk, on a hypervisor with `iostat -x 5`. Or move etcd to a faster disk.
            etcd needs a p99 WAL fsync below 10 ms.
          runbook_url: http://127.0.0.1:9870/findings#etcd-slow-disk

      - alert: ControlPlaneEtcdStarved
        expr: defib:incident{root="etcd-starved"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} gets too little CPU or disk time'
          description: |-
            On Talos:
            Find what uses the CPU or the disk of NODE and of its host, and limit it.
            Without Talos:
            Find what uses the CPU or the disk of NODE and of its host: `top`, `iostat -x 1 5`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-starved

      - alert: ControlPlaneEtcdMemberRemoved
        expr: defib:incident{root="etcd-member-removed"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is no longer a member of etcd'
          description: |-
            On Talos:
            If a tool manages this cluster, see why it removed the member. Then erase the old data and join again: `defib recover --playbook replace-removed-member --node NODE`. It needs a talosconfig with the role os:admin.
            Without Talos:
            Its data is out of date, and the other members do not need it. See who removed it.
            Then replace the member: docs/kubeadm.md says how.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-removed

      - alert: ControlPlaneEtcdMemberDown
        expr: defib:incident{root="etcd-member-down"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} does not run'
          description: |-
            On Talos:
            If it does not start again within a minute, see why: `talosctl -n ADDRESS logs etcd`.
            If the log names no cause, and the other members work, reboot the node: `talosctl -n ADDRESS reboot`.
            Without Talos:
            See its log on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$')`.
            If the log names no cause, see whether both services run: `systemctl is-active kubelet containerd`. If one does not, see why: `journalctl -u kubelet -u containerd -n 100 --no-pager`.
            When the cause is gone, the kubelet may still wait for minutes in CrashLoopBackOff. End the wait: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-down

      - alert: ControlPlaneEtcdMemberHung
        expr: defib:incident{root="etcd-member-hung"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} runs, but does not answer'
          description: |-
            On Talos:
            Look for disk errors: `talosctl -n ADDRESS dmesg`. If there are none, reboot the node: `talosctl -n ADDRESS reboot`. Its data stays.
            If etcd hangs again, check its disk.
            Without Talos:
            Restart it on NODE, as root: `crictl stop --timeout 10 $(crictl ps -q --name '^etcd$')`.
            If it hangs again, check its disk: `df -h /var/lib/etcd` and `dmesg -T | tail`.
            See its log on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$')`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-hung

      - alert: ControlPlaneEtcdMemberWaiting
        expr: defib:incident{root="etcd-member-waiting"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} still starts, or waits for the other members'
          description: |-
            On Talos:
            Wait, and do not restart NODE: etcd would begin anew. A large database can take 15 minutes.
            See how far it is: `talosctl -n ADDRESS logs etcd --tail 50`.
            Without Talos:
            Wait, and do not restart NODE: etcd would begin anew. A large database can take 15 minutes.
            See its log on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$')`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-waiting

      - alert: ControlPlaneEtcdMemberCutOff
        expr: defib:incident{root="etcd-member-cut-off"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is cut off from the other members'
          description: |-
            On Talos:
            Check port 2380 between NODE and the other members, and the peer certificates: `talosctl -n ADDRESS logs etcd`.
            If its log says "apply request took too long", it is too busy instead. The log names the requests.
            Without Talos:
            Check port 2380 between NODE and the other members, in both directions: `nc -zvw3 OTHER 2380`.
            See its log on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$')`.
            If its log says "apply request took too long", it is too busy instead. The log names the requests.
          runbook_url: http://127.0.0.1:9870/findings#etcd-member-cut-off

      - alert: ControlPlaneEtcdMembersDisagree
        expr: defib:incident{root="etcd-members-disagree"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd''s members disagree about their cluster'
          description: |-
            On Talos:
            Run `talosctl -n ADDRESS,ADDRESS,ADDRESS etcd status`. The side with quorum and the highest raft term and index is current.
            Change nothing before you know which side that is.
            Without Talos:
            On a control-plane node, as root: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            On each node: `etcdctl endpoint status -w table`. The side with a leader and more than half of the members is current.
            Change nothing before you know which side that is.
          runbook_url: http://127.0.0.1:9870/findings#etcd-members-disagree

      - alert: ControlPlaneEtcdPeersMoved
        expr: defib:incident{root="etcd-peers-moved"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd''s members look for each other at addresses that the nodes do not have'
          description: |-
            Give each machine its old address again, also as a second address. etcd then recovers by itself. Do not restore a snapshot: nothing is lost.
            Then move one node at a time.
          runbook_url: http://127.0.0.1:9870/findings#etcd-peers-moved

      - alert: ControlPlaneEtcdVoterNeverStarted
        expr: defib:incident{root="etcd-voter-never-started"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd waits for a voter that was added and never started'
          description: |-
            On Talos:
            If a node is joining, check that it has this address, and that the members reach its port 2380.
            If not, remove the voter while etcd has quorum: `talosctl -n ADDRESS etcd remove-member ID`.
            Without quorum, restore etcd from the member that works. Nothing is lost: the new voter has no data.
            Without Talos:
            On a control-plane node, as root: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            Start etcd at that address. Or remove the voter while etcd has quorum: `etcdctl member remove ID`.
            If etcd had only one member before, start that one once with `--force-new-cluster`. Nothing is lost: the new voter has no data.
          runbook_url: http://127.0.0.1:9870/findings#etcd-voter-never-started

      - alert: ControlPlaneEtcdCorrupt
        expr: defib:incident{root="etcd-corrupt"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd found corrupt data'
          description: |-
            On Talos:
            Take a snapshot of a healthy member: `defib snapshot --node HEALTHY`.
            Then replace the corrupt member: `defib recover --playbook replace-corrupt-member --node NODE`. It needs a talosconfig with the role os:admin.
            Without Talos:
            Save the data of a healthy member: `defib snapshot --node HEALTHY`.
            Then replace the member: docs/kubeadm.md says how.
          runbook_url: http://127.0.0.1:9870/findings#etcd-corrupt

      - alert: ControlPlaneEtcdNoLeader
        expr: defib:incident{root="etcd-no-leader"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd has no leader'
          description: |-
            On Talos:
            See which members answer: `defib check`.
            Check that the members reach each other on port 2380: `talosctl -n ADDRESS logs etcd`.
            Without Talos:
            See which members answer: `defib check`.
            Check that the members reach each other on port 2380: `nc -zvw3 OTHER 2380`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-no-leader

      - alert: ControlPlaneEtcdQuorumLost
        expr: defib:incident{root="etcd-quorum-lost"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd has no quorum'
          description: |-
            See which members are missing: `defib check`. Start their machines, or repair their network.
            If all members run, look for what slows them down: a busy CPU, or a slow disk.
          runbook_url: http://127.0.0.1:9870/findings#etcd-quorum-lost

      - alert: ControlPlaneEtcdLeaderFlapping
        expr: defib:incident{root="etcd-leader-flapping"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd changes its leader again and again'
          description: |-
            Look for slow disks and busy hosts: `defib check`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-leader-flapping

      - alert: ControlPlaneEtcdLearnerStuck
        expr: defib:incident{root="etcd-learner-stuck"}
        annotations:
          summary: '{{ $labels.cluster }}: {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} joined etcd, but never became a voter'
          description: |-
            On Talos:
            See why: `talosctl -n ADDRESS logs etcd`.
            If it does not catch up, remove it. Find the ID: `talosctl -n OTHER etcd members`. Then: `talosctl -n OTHER etcd remove-member ID`.
            Then let the node join again: `talosctl -n ADDRESS reset --system-labels-to-wipe EPHEMERAL --reboot --graceful=false` erases its data. If etcd has a partition of its own (Talos 1.14 and newer), write `ETCD,EPHEMERAL`.
            Without Talos:
            On a control-plane node, as root: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            Let it vote. Find the ID: `etcdctl member list`. Then: `etcdctl member promote ID`.
            See its log on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$')`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-learner-stuck

      - alert: ControlPlaneEtcdNoSpace
        expr: defib:incident{root="etcd-no-space"}
        annotations:
          summary: '{{ $labels.cluster }}: etcd is full and refuses every write'
          description: |-
            On Talos:
            Make room. This saves a snapshot, drops old revisions and keeps every object. In any mode, it asks first: `defib recover --playbook reclaim-space`.
            Then count the objects of each type: `kubectl get --raw /metrics | grep -E 'apiserver_(storage|resource)_objects'`. Look for Events, Helm secrets and custom resources.
            Without Talos:
            On a control-plane node, as root: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            Drop old revisions: `etcdctl compact --physical --command-timeout 120s $(etcdctl endpoint status -w json | grep -o '"revision":[0-9]*' | cut -d: -f2)`.
            On each control-plane node: `etcdctl defrag --command-timeout 120s`. Then once: `etcdctl alarm disarm`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-no-space

      - alert: ControlPlaneEtcdNearQuota
        expr: defib:incident{root="etcd-near-quota"}
        annotations:
          summary: '{{ $labels.cluster }}: the database of etcd on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is nearly full'
          description: |-
            On Talos:
            Compare DB SIZE with IN USE: `talosctl -n ADDRESS etcd status`.
            If IN USE is much smaller, defragment: `talosctl -n ADDRESS etcd defrag`.
            If both are close, delete objects, or raise `quota-backend-bytes` (`cluster.etcd.extraArgs` in Talos).
            Without Talos:
            On a control-plane node, as root: `etcdctl() { crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key "$@"; }`.
            Defragment it: `etcdctl defrag --command-timeout 120s`.
            If that does not help, delete objects, or raise `--quota-backend-bytes` in `/etc/kubernetes/manifests/etcd.yaml`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-near-quota

      - alert: ControlPlaneEtcdCertificateExpired
        expr: defib:incident{root="etcd-certificate-expired"}
        annotations:
          summary: '{{ $labels.cluster }}: the certificates of etcd have expired'
          description: |-
            On Talos:
            If etcd's CA has expired, reboot nothing: replace the CA first (`cluster.etcd.ca` in Talos).
            If only the members' certificates have expired, reboot one node at a time: `talosctl -n ADDRESS reboot`.
            Do not restore a snapshot: the data is not lost.
            Without Talos:
            If etcd's CA has expired, restart nothing: replace the CA first (`/etc/kubernetes/pki/etcd/ca.crt`).
            If not, run `kubeadm certs renew all` on every control-plane node, then restart etcd on all of them: `crictl stop $(crictl ps -q --name '^etcd$')`.
            Do not restore a snapshot: the data is not lost.
          runbook_url: http://127.0.0.1:9870/findings#etcd-certificate-expired

      - alert: ControlPlaneEtcdCertificateRefused
        expr: defib:incident{root="etcd-certificate-refused"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} does not accept the certificate of its etcd'
          description: |-
            On Talos:
            Compare `cluster.etcd.ca` in the configuration of NODE with that of the other nodes, and correct it.
            Talos issues new certificates when the node restarts: `talosctl -n ADDRESS reboot`.
            Without Talos:
            If its CA is unknown, copy `/etc/kubernetes/pki/etcd/ca.crt` and `ca.key` from a node that works.
            Renew it on NODE, as root: `kubeadm certs renew all`. If the CA has expired, too, replace the CA first.
            Then restart the control plane there, one node after the other: `crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-apiserver|kube-controller-manager|kube-scheduler)$')`.
          runbook_url: http://127.0.0.1:9870/findings#etcd-certificate-refused

      - alert: ControlPlaneApiserversFollowedNode
        expr: defib:incident{root="apiservers-followed-node"}
        annotations:
          summary: '{{ $labels.cluster }}: the other API servers failed right after one node was lost'
          description: |-
            On Talos:
            Bring that node back.
            If you cannot, see why the others fail. Find the ID: `talosctl -n ADDRESS containers -k`. Then: `talosctl -n ADDRESS logs -k ID`.
            Without Talos:
            Bring that node back.
            If you cannot, put a working address first in `--etcd-servers`, in `/etc/kubernetes/manifests/kube-apiserver.yaml` on the other nodes.
          runbook_url: http://127.0.0.1:9870/findings#apiservers-followed-node

      - alert: ControlPlaneNoApiserverReady
        expr: defib:incident{root="no-apiserver-ready"}
        annotations:
          summary: '{{ $labels.cluster }}: the API servers cannot use etcd, although etcd works'
          description: |-
            Check the API servers' client certificate for etcd, and the firewall on etcd's client port.
            See which of their checks fail: `kubectl -s https://ADDRESS:6443 get --raw '/readyz?verbose'`.
          runbook_url: http://127.0.0.1:9870/findings#no-apiserver-ready

      - alert: ControlPlaneApiserverOomKilled
        expr: defib:incident{root="apiserver-oom-killed"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} was OOM-killed'
          description: |-
            Give NODE more memory. On the Proxmox host: `qm set VMID --memory MIB`, then `qm reboot VMID`. Change one node at a time. If an API server is down, begin with its node. Go on when `defib check` shows `✓ ok`.
            Then raise the API server's memory request. This restarts it: `talosctl -n ADDRESS patch mc -p '{cluster: {apiServer: {resources: {requests: {memory: SIZE}}}}}'`. Stay below its limit. From Talos 1.14 on, see `KubeAPIServerConfig`.
            If the API server reached its own memory limit, raise that: `talosctl -n ADDRESS patch mc -p '{cluster: {apiServer: {resources: {limits: {memory: SIZE}}}}}'`. With a document `KubeAPIServerConfig` (Talos 1.14), set `resources` there.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-oom-killed

      - alert: ControlPlaneApiserverSlow
        expr: defib:incident{root="apiserver-slow"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is slow'
          description: |-
            If most API servers are slow and etcd is not, they are overloaded. Restart none: slow down or stop their busiest clients first.
            Look for a slow disk or a busy host: `defib check`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-slow

      - alert: ControlPlaneApiserverPortTaken
        expr: defib:incident{root="apiserver-port-taken"}
        annotations:
          summary: '{{ $labels.cluster }}: another process holds the port of the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }}'
          description: |-
            See which: `talosctl -n ADDRESS netstat -lp`.
            If it is an old API server, end its container. Find the ID: `talosctl -n ADDRESS containers -k`. Then: `talosctl -n ADDRESS restart -k ID`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-port-taken

      - alert: ControlPlaneApiserverCannotUseEtcd
        expr: defib:incident{root="apiserver-cannot-use-etcd"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} cannot use etcd, although etcd works'
          description: |-
            On Talos:
            Check its client certificate for etcd, its `--etcd-servers`, and the firewall on etcd's client port.
            See its log. Find the ID: `talosctl -n ADDRESS containers -k`. Then: `talosctl -n ADDRESS logs -k ID`.
            Without Talos:
            Check its client certificate for etcd (`kubeadm certs check-expiration`), its `--etcd-servers`, and the firewall on etcd's client port.
            See its log on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$')`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-cannot-use-etcd

      - alert: ControlPlaneApiserverCrashLooping
        expr: defib:incident{root="apiserver-crash-looping"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} crashed, and the kubelet waits before it starts it again'
          description: |-
            On Talos:
            See why it crashed. Find the ID: `talosctl -n ADDRESS containers -k`. Then: `talosctl -n ADDRESS logs -k ID`.
            If `poststarthook/rbac/bootstrap-roles` fails at every start, look for an admission webhook on roles that has no pod.
            Fix the cause. Then skip the back-off: `talosctl -n ADDRESS service kubelet restart`.
            Without Talos:
            See its log on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$')`.
            Fix the cause. Then skip the back-off: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-crash-looping

      - alert: ControlPlaneApiserverDown
        expr: defib:incident{root="apiserver-down"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} does not run'
          description: |-
            On Talos:
            See why it stopped. Find the ID: `talosctl -n ADDRESS containers -k`. Then: `talosctl -n ADDRESS logs -k ID`.
            Without Talos:
            See its log on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$')`.
            If the log names no cause, check the services and the disk: `systemctl is-active kubelet containerd`, `df -h`. Then read `journalctl -u kubelet -u containerd -u k3s -n 100 --no-pager`.
            When the cause is gone, the kubelet may still wait for minutes in CrashLoopBackOff. End the wait: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-down

      - alert: ControlPlaneApiserverHung
        expr: defib:incident{root="apiserver-hung"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} does not answer'
          description: |-
            On Talos:
            See its log: `talosctl -n ADDRESS logs -k kube-system/kube-apiserver-NODE:kube-apiserver`.
            Restart its container. Find the ID: `talosctl -n ADDRESS containers -k`. Then: `talosctl -n ADDRESS restart -k ID`.
            Without Talos:
            See its log on NODE, as root: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$')`.
            Restart its container: `crictl stop --timeout 10 $(crictl ps -q --name '^kube-apiserver$')`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-hung

      - alert: ControlPlaneApiserverNotReady
        expr: defib:incident{root="apiserver-not-ready"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not ready'
          description: |-
            See which of its checks fail: `kubectl -s https://ADDRESS:6443 get --raw '/readyz?verbose'`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-not-ready

      - alert: ControlPlaneApiserverRefuses
        expr: defib:incident{root="apiserver-refuses"}
        annotations:
          summary: '{{ $labels.cluster }}: the API server of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} refuses requests'
          description: |-
            See whether it is overloaded: `kubectl -s https://ADDRESS:6443 get --raw /metrics | grep flowcontrol`.
            It is, if `apiserver_flowcontrol_rejected_requests_total` or `apiserver_flowcontrol_current_inqueue_requests` rises.
            If a proxy answers instead, check the proxy.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-refuses

      - alert: ControlPlaneNodeLeasesStopped
        expr: defib:incident{root="node-leases-stopped"}
        annotations:
          summary: '{{ $labels.cluster }}: most nodes can no longer report to the API servers'
          description: |-
            On Talos:
            See why on one of these nodes: `talosctl -n ADDRESS logs kubelet`.
            Look for expired kubelet certificates, a wrong API address, or a webhook that refuses writes.
            Without Talos:
            See why on one of these nodes: `journalctl -u kubelet -n 100 --no-pager`.
            See whether its certificate has expired: `openssl x509 -noout -enddate -in /var/lib/kubelet/pki/kubelet-client-current.pem`.
            Look for a wrong API address, or a webhook that refuses writes, too.
          runbook_url: http://127.0.0.1:9870/findings#node-leases-stopped

      - alert: ControlPlaneCertificateExpired
        expr: defib:incident{root="certificate-expired"}
        annotations:
          summary: '{{ $labels.cluster }}: the certificates of the API servers have expired'
          description: |-
            On Talos:
            If only the servers' certificates have expired, reboot one node at a time: `talosctl -n ADDRESS reboot`. Talos issues new ones.
            If the Kubernetes CA has expired, replace it by hand in the machine configuration (`cluster.ca`, or from Talos 1.14 on the document `KubeAPIServerCAConfig`). `talosctl rotate-ca` works only before it expires.
            Without Talos:
            See which have expired, on a control-plane node: `kubeadm certs check-expiration`.
            If the CAs at the end of that list are valid, run `kubeadm certs renew all` on every control-plane node.
            Then restart the control plane there, one node after the other: `crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-apiserver|kube-controller-manager|kube-scheduler)$')`.
          runbook_url: http://127.0.0.1:9870/findings#certificate-expired

      - alert: ControlPlaneApiserverCertificateExpired
        expr: defib:incident{root="apiserver-certificate-expired"}
        annotations:
          summary: '{{ $labels.cluster }}: the certificate of the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} has expired'
          description: |-
            On Talos:
            Talos issues a new one when the node restarts: `talosctl -n ADDRESS reboot`.
            Without Talos:
            Renew it on NODE, as root: `kubeadm certs renew all`. If the CA has expired, too, replace the CA first.
            Then restart the control plane there, one node after the other: `crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-apiserver|kube-controller-manager|kube-scheduler)$')`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-certificate-expired

      - alert: ControlPlaneApiserverCertificateNotYetValid
        expr: defib:incident{root="apiserver-certificate-not-yet-valid"}
        annotations:
          summary: '{{ $labels.cluster }}: the certificate of the API server on {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} is not valid yet'
          description: |-
            On Talos:
            Check the node's clock: `talosctl -n ADDRESS time`.
            If it is right, let Talos issue a new certificate: `talosctl -n ADDRESS reboot`.
            Without Talos:
            Correct the clock of NODE, and its hardware clock.
            Renew it on NODE, as root: `kubeadm certs renew all`. If the CA has expired, too, replace the CA first.
            Then restart the control plane there, one node after the other: `crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-apiserver|kube-controller-manager|kube-scheduler)$')`.
          runbook_url: http://127.0.0.1:9870/findings#apiserver-certificate-not-yet-valid

      - alert: ControlPlaneControllerManagerCrashLooping
        expr: defib:incident{root="controller-manager-crash-looping"}
        annotations:
          summary: '{{ $labels.cluster }}: the controller manager of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} crashes again and again'
          description: |-
            See why: `talosctl -n ADDRESS logs -k kube-system/kube-controller-manager-NODE:kube-controller-manager`.
          runbook_url: http://127.0.0.1:9870/findings#controller-manager-crash-looping

      - alert: ControlPlaneControllerManagerDown
        expr: defib:incident{root="controller-manager-down"}
        annotations:
          summary: '{{ $labels.cluster }}: no controller manager runs'
          description: |-
            On Talos:
            See why. Find the ID: `talosctl -n ADDRESS containers -k`. Then: `talosctl -n ADDRESS logs -k ID`.
            Without Talos:
            See where it ended, on each control-plane node, as root: `crictl ps -a --name '^kube-controller-manager$'`. See why: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-controller-manager$')`.
            If the log names no cause, see whether both services run: `systemctl is-active kubelet containerd`. If one does not, see why: `journalctl -u kubelet -u containerd -n 100 --no-pager`.
            When the cause is gone, the kubelet may still wait for minutes in CrashLoopBackOff. End the wait: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#controller-manager-down

      - alert: ControlPlaneSchedulerCrashLooping
        expr: defib:incident{root="scheduler-crash-looping"}
        annotations:
          summary: '{{ $labels.cluster }}: the scheduler of {{ range $i, $one := query (printf "defib_finding{cluster=%q,finding=%q} == 1" $labels.cluster $labels.root) }}{{ if $i }}, {{ end }}{{ $one.Labels.scope }}{{ else }}a node{{ end }} crashes again and again'
          description: |-
            See why: `talosctl -n ADDRESS logs -k kube-system/kube-scheduler-NODE:kube-scheduler`.
          runbook_url: http://127.0.0.1:9870/findings#scheduler-crash-looping

      - alert: ControlPlaneSchedulerDown
        expr: defib:incident{root="scheduler-down"}
        annotations:
          summary: '{{ $labels.cluster }}: no scheduler runs'
          description: |-
            On Talos:
            See why. Find the ID: `talosctl -n ADDRESS containers -k`. Then: `talosctl -n ADDRESS logs -k ID`.
            Without Talos:
            See where it ended, on each control-plane node, as root: `crictl ps -a --name '^kube-scheduler$'`. See why: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-scheduler$')`.
            If the log names no cause, see whether both services run: `systemctl is-active kubelet containerd`. If one does not, see why: `journalctl -u kubelet -u containerd -n 100 --no-pager`.
            When the cause is gone, the kubelet may still wait for minutes in CrashLoopBackOff. End the wait: `systemctl restart kubelet`.
          runbook_url: http://127.0.0.1:9870/findings#scheduler-down

      - alert: ControlPlaneVipSplit
        expr: defib:incident{root="vip-split"}
        annotations:
          summary: '{{ $labels.cluster }}: several nodes answer at the virtual address (VIP)'
          description: |-
            On Talos:
            Find the nodes that hold it: `talosctl -n ADDRESS,ADDRESS,ADDRESS get addresses | grep -F ' VIP/'`.
            Check that they reach etcd and each other's API servers.
            Without Talos:
            See which node holds the address. On each: `ip address | grep -F ' VIP/'`.
            keepalived: check that VRRP passes between them: `tcpdump -ni any proto 112`.
            kube-vip: `kubectl -n kube-system get lease plndr-cp-lock` names the right node. Remove the address from the other.
          runbook_url: http://127.0.0.1:9870/findings#vip-split

      - alert: ControlPlaneLoadBalancerDown
        expr: defib:incident{root="load-balancer-down"}
        annotations:
          summary: '{{ $labels.cluster }}: the load balancer in front of the API servers does not work'
          description: |-
            Use a node's own address for now: `kubectl -s https://ADDRESS:6443 get nodes`.
            Check the load balancer and its backends. With HAProxy and keepalived, on each of their hosts: `systemctl status haproxy keepalived`.
            Check that the endpoint, VIP, still points to it.
          runbook_url: http://127.0.0.1:9870/findings#load-balancer-down

      - alert: ControlPlaneVipLost
        expr: defib:incident{root="vip-lost"}
        annotations:
          summary: '{{ $labels.cluster }}: the API cannot be reached at the virtual address (VIP)'
          description: |-
            On Talos:
            Use a node's own address for now: `kubectl -s https://ADDRESS:6443 get nodes`.
            See which node holds the address: `talosctl -n ADDRESS,ADDRESS,ADDRESS get addresses | grep -F ' VIP/'`.
            If one does, check its network. If none does, see why: `talosctl -n ADDRESS,ADDRESS,ADDRESS logs controller-runtime`, or the log of kube-vip.
            Without Talos:
            Use a node's own address for now: `kubectl -s https://ADDRESS:6443 get nodes`.
            See which node holds the address. On each: `ip address | grep -F ' VIP/'`.
            If none does, see the log of what moves it: `crictl logs --tail 50 $(crictl ps -l -q --name '^kube-vip$')` or `journalctl -u keepalived -n 50`.
          runbook_url: http://127.0.0.1:9870/findings#vip-lost

      - alert: ControlPlaneVipRefuses
        expr: defib:incident{root="vip-refuses"}
        annotations:
          summary: '{{ $labels.cluster }}: the virtual address (VIP) answers, but refuses requests'
          description: |-
            Use a node's own address for now: `kubectl -s https://ADDRESS:6443 get nodes`.
            See whether the API servers are overloaded, or check the proxy at that address.
          runbook_url: http://127.0.0.1:9870/findings#vip-refuses

      - alert: ControlPlaneVipOnSickNode
        expr: defib:incident{root="vip-on-sick-node"}
        annotations:
          summary: '{{ $labels.cluster }}: the virtual address (VIP) leads to a node whose API server is not ready'
          description: |-
            On Talos:
            Use a node's own address for now: `kubectl -s https://ADDRESS:6443 get nodes`.
            Talos VIP: restart the kubelet on the node that holds it: `talosctl -n HOLDER service kubelet restart`.
            kube-vip: restart its container there. Find the ID: `talosctl -n HOLDER containers -k`. Then: `talosctl -n HOLDER restart -k ID`.
            Without Talos:
            Use a node's own address for now: `kubectl -s https://ADDRESS:6443 get nodes`.
            See which node holds the address. On each: `ip address | grep -F ' VIP/'`.
            Let another node take it. There: `crictl stop --timeout 10 $(crictl ps -q --name '^kube-vip$')` or `systemctl stop keepalived`. Start keepalived again when the API server there is ready.
          runbook_url: http://127.0.0.1:9870/findings#vip-on-sick-node
