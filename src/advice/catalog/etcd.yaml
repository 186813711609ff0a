# The steps for findings about etcd.

findings:
  etcd-oom-killed:
    - when: [talos]
      steps: [add-memory, revert-etcd-setting]
    - steps: [resize-node, check-etcd-memory-limit]
  etcd-slow-disk: [find-disk-users, verify-fsync-latency]
  etcd-starved:
    - when: [talos]
      steps: [limit-busy-workloads, talos-move-leader]
    - steps: [find-busy-workloads, set-up-etcdctl, move-leader]
  etcd-member-removed:
    - when: [talos]
      steps: [recover-removed-member, talos-replace-removed-member]
    - steps: [back-up-removed-member, replace-member]
  etcd-member-down:
    - when: [talos]
      steps: [talos-check-exited-etcd, talos-reboot-for-etcd-exit]
    - steps: [check-etcd-logs, check-services-after-logs, reset-backoff]
  etcd-member-hung:
    - when: [talos]
      steps: [talos-reboot-for-hung-etcd, check-latency-after-hang]
    - steps: [restart-etcd, check-etcd-disk, check-etcd-logs]
  etcd-member-waiting:
    - when: [talos]
      steps: [wait-for-etcd, talos-check-etcd-startup]
    - steps: [wait-for-etcd, check-etcd-logs]
  etcd-member-stalling:
    - when: [talos]
      steps: [talos-check-etcd-logs, throttle-slow-requests]
    - steps: [check-etcd-logs, throttle-slow-requests]
  etcd-member-cut-off:
    - when: [talos]
      steps: [talos-check-peer-connectivity, rule-out-overloaded-member]
    - steps: [check-peer-connectivity, check-etcd-logs, rule-out-overloaded-member]
  etcd-members-disagree:
    - when: [talos]
      steps: [choose-side-first, talos-compare-members, discard-side]
    - steps: [choose-side-first, set-up-etcdctl, compare-and-discard-side]
  etcd-split-brain:
    - when: [talos]
      steps: [choose-side-first, talos-compare-members, discard-side]
    - steps: [choose-side-first, set-up-etcdctl, compare-and-discard-side]
  etcd-peers-moved:
    - when: [talos]
      steps: [restore-peer-addresses, talos-update-advertised-subnets]
    - steps: [restore-peer-addresses, update-peer-urls]
  etcd-voter-never-started:
    - when: [talos]
      steps: [check-joining-member, talos-remove-unstarted-member, restore-from-working-member]
    - steps: [set-up-etcdctl, start-or-remove-new-member, force-new-cluster]
  etcd-force-new-cluster: [remove-force-new-cluster]
  etcd-data-lost:
    - when: [talos, only-backup-has-data]
      steps: [restore-last-backup, accept-etcd-data]
    - when: [only-backup-has-data]
      steps: [keep-all-data, name-last-backup, accept-etcd-data]
    - steps: [keep-all-data, accept-etcd-data]
  etcd-corrupt:
    - when: [talos]
      steps: [snapshot-healthy-member, recover-corrupt-member, talos-replace-corrupt-member]
    - steps: [snapshot-healthy-member, replace-member]
  etcd-no-leader:
    - when: [talos]
      steps: [talos-check-election-errors, check-responding-members]
    - steps: [check-peer-port, check-election-errors]
  etcd-quorum-lost: [start-missing-members, check-quorum-errors]
  etcd-leader-flapping: [check-leader-change-errors, check-disks-and-hosts, raise-election-timeout]
  etcd-quorum-thin: [repair-member-first]
  etcd-last-copy: [protect-last-member, add-members]
  etcd-learner-stuck:
    - when: [talos]
      steps: [talos-check-etcd-logs, talos-remove-learner, talos-reset-learner]
    - steps: [set-up-etcdctl, promote-learner, check-etcd-logs]
  etcd-no-space:
    - when: [talos]
      steps: [recover-reclaim-space, talos-defragment-and-disarm, count-objects]
    - steps: [set-up-etcdctl, compact-etcd, defragment-and-disarm]
  etcd-near-quota:
    - when: [talos]
      steps: [talos-compare-database-size, talos-defragment, talos-raise-quota]
    - steps: [set-up-etcdctl, defragment, raise-quota]
  etcd-fragmented:
    - when: [talos]
      steps: [talos-defragment-off-peak]
    - steps: [set-up-etcdctl, defragment-off-peak]
  etcd-voter-gone:
    - when: [talos]
      steps: [recover-remove-member, talos-list-members, talos-remove-stale-member]
    - when: [kubeadm, node-access]
      steps: [recover-remove-member]
    - when: [k3s-or-rke2]
      steps: [delete-node-of-gone-member]
    - steps: [set-up-etcdctl, remove-stale-member]
  etcd-even-voters:
    - when: [talos]
      steps: [talos-list-members, talos-remove-stale-member, add-control-plane-node]
    - steps: [set-up-etcdctl, remove-stale-member, add-control-plane-node]
  etcd-metrics-closed:
    - when: [talos]
      steps: [talos-allow-metrics-port]
    - steps: [expose-metrics, configure-metrics-address]
  etcd-certificate-expired:
    - when: [talos]
      steps: [talos-replace-etcd-ca, talos-reboot-for-etcd-certificates, do-not-restore]
    - steps: [replace-etcd-ca, renew-etcd-certificates, do-not-restore]
  etcd-certificate-refused:
    - when: [talos]
      steps: [talos-compare-etcd-ca, talos-reboot-for-refused-certificate]
    - steps: [copy-etcd-ca, renew-node-certificates, restart-static-pods]

steps:
  reset-backoff:
    kind: fix
    text: If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff
    command: systemctl restart kubelet
    needs: [shell]
    variants:
      - when: [etcd-service, other]
        text: >-
          Fix any cause that the logs show. Unless {node} is under maintenance or etcd is being restored, start etcd, as
          root
        command: systemctl start --no-block etcd
        needs: [shell]
      - { when: [k3s], omit: true }
      - { when: [k0s], omit: true }
      - when: [rke2]
        text: >-
          If the pod is in CrashLoopBackOff after you fix the cause, restart RKE2[[ on one node at a time]] to reset the
          backoff
        command: systemctl restart --no-block rke2-server
        needs: [shell]
        stops: node
      - unless: [talos, kubeadm]
        text: >-
          If the component is a static pod and stays in CrashLoopBackOff after you fix the cause, restart the kubelet to
          reset the backoff.
        stops: node
  renew-node-certificates:
    kind: fix
    actions: [renew-certificates]
    text: If the CA has expired, replace it first. Renew the certificates on {node}, as root
    command: kubeadm certs renew all
    needs: [shell]
    variants:
      - when: [k3s-or-rke2]
        intro: If the CA has expired, replace it first.
        text: >-
          Renew the certificates on {node}, as root[[, one node at a time]]: {command}. This restarts etcd and the API
          server.
        command: systemctl stop {unit}; {binary} certificate rotate; systemctl start --no-block {unit}
        needs: [shell]
        stops: node
      - when: [k0s]
        intro: If the CA has expired, replace it first.
        text: >-
          Restart k0s on {node} to issue new certificates: {command}. This restarts etcd and the API server[[, so
          restart only one node at a time]].
        command: systemctl restart k0scontroller
        needs: [shell]
        stops: node
      - unless: [talos, kubeadm]
        text: If the CA has expired, replace it first. Renew the certificates on {node} with your distribution's tools.
  restart-static-pods:
    kind: fix
    text: >-
      After renewing certificates on a node, restart its control plane static pods and any kube-vip: {command}.[[ Do
      this on only one node at a time.]]
    command: >-
      crictl stop --timeout 30 $(crictl ps -q --name '^(etcd|kube-(apiserver|controller-manager|scheduler|vip))$'
      --label io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    stops: node
    variants:
      - when: [etcd-service]
        text: >-
          After renewing certificates on a node, restart its control plane static pods and any kube-vip: {command}.[[ Do
          this on only one node at a time.]]
        command: >-
          crictl stop --timeout 30 $(crictl ps -q --name '^kube-(apiserver|controller-manager|scheduler|vip)$' --label
          io.kubernetes.pod.namespace=kube-system)
        needs: [shell]
        stops: apiserver
      - { when: [k3s-or-rke2], omit: true }
      - { when: [k0s], omit: true }
      - unless: [talos, kubeadm]
        text: Restart any component that has not loaded the renewed certificates[[, one node at a time]].
        stops: node
  revert-etcd-setting:
    kind: revert
    text: >-
      If etcd's memory usage spikes on every start, revert the last etcd configuration change (for example, to the
      compaction settings).
  resize-node:
    kind: fix
    intro: Give {node} more memory.
    text: Resize one node[[ at a time, failed nodes first]].
    stops: node
  check-etcd-memory-limit:
    kind: inspect
    about: etcd
    text: Check whether etcd reached its own memory limit
    command: kubectl -n kube-system describe pod etcd-{node}
    needs: [any-apiserver]
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [rke2]
        text: Check whether etcd reached its own memory limit
        command: kubectl -n kube-system describe pod etcd-{node}
        needs: [any-apiserver]
      - unless: [talos, kubeadm]
        text: Check whether the service or container that runs etcd on {node} has a memory limit.
  find-disk-users:
    kind: inspect
    text: >-
      Find other workloads that use {node}'s disk (for a VM, run `$ iostat -x 5` on its host), or move etcd to a faster
      disk.
  verify-fsync-latency:
    kind: inspect
    text: Verify that p99 WAL fsync latency drops. etcd recommends less than 10 ms.
  limit-busy-workloads:
    kind: inspect
    text: Find and limit the workloads with high CPU or disk usage on {node} and its host.
  talos-move-leader:
    kind: fix
    actions: [move-leader]
    text: If {node} is the etcd leader and stays overloaded, move the leadership to another node
    command: talosctl -n {address} etcd forfeit-leadership
    needs: [talos-api, peers]
  find-busy-workloads:
    kind: inspect
    text: >-
      Find the workloads with high CPU or disk usage on {node} and its host: {command}, `$ iostat -x 1 5` (package
      sysstat).
    command: top
  set-up-etcdctl:
    kind: setup
    about: etcd
    text: On a control plane node, as root, define an etcdctl shell function
    command: >-
      etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system) etcdctl
      --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key
      /etc/kubernetes/pki/etcd/server.key "$@"; }
    needs: [etcd, shell]
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [etcd-service, other]
        text: >-
          On a control plane node, as root, give etcdctl the etcd CA and a client certificate. With kubespray, run
          {command}.
        command: export $(grep ^ETCDCTL_ /etc/etcd.env)
      - when: [k3s]
        text: On a server node, as root, install etcdctl (not included in k3s) and export the certificate paths
        command: >-
          export ETCDCTL_CACERT=/var/lib/rancher/k3s/server/tls/etcd/server-ca.crt
          ETCDCTL_CERT=/var/lib/rancher/k3s/server/tls/etcd/client.crt
          ETCDCTL_KEY=/var/lib/rancher/k3s/server/tls/etcd/client.key
      - when: [rke2]
        text: On a server node, as root, define an etcdctl shell function
        command: >-
          export PATH=$PATH:/var/lib/rancher/rke2/bin CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml;
          etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)
          etcdctl --cacert /var/lib/rancher/rke2/server/tls/etcd/server-ca.crt --cert
          /var/lib/rancher/rke2/server/tls/etcd/server-client.crt --key
          /var/lib/rancher/rke2/server/tls/etcd/server-client.key "$@"; }
        needs: [shell]
      - when: [k0s]
        text: On a controller node, as root, install etcdctl (not included in k0s) and export the certificate paths
        command: >-
          export ETCDCTL_CACERT=/var/lib/k0s/pki/etcd/ca.crt ETCDCTL_CERT=/var/lib/k0s/pki/apiserver-etcd-client.crt
          ETCDCTL_KEY=/var/lib/k0s/pki/apiserver-etcd-client.key
      - unless: [talos, kubeadm]
        text: Set up etcdctl with the endpoint of one etcd member, the etcd CA and a client certificate.
  move-leader:
    kind: fix
    actions: [move-leader]
    text: >-
      If {node} is the etcd leader and stays overloaded, move the leadership to another node. On {node}, run {command},
      then `$ etcdctl move-leader ID`.
    command: etcdctl member list
    needs: [etcd, peers]
  recover-removed-member:
    kind: fix
    actions: [replace-member]
    playbook: replace-removed-member
    intro: Find out who or what removed {node} from etcd, and why.
    text: >-
      Then erase the old etcd data on {node} and add the member again: {command}. This requires a talosconfig with the
      os:admin role. Or repair it manually.
    command: defib recover --playbook replace-removed-member --node {node}
    erases: etcd-data
    variants:
      - unless: [talos-credential]
        text: Find out who or what removed {node} from etcd, and why.
  talos-replace-removed-member:
    kind: fix
    actions: [replace-member]
    intro: >-
      Back up the etcd data of {node}: `$ talosctl -n {address} read /var/lib/etcd/member/snap/db > etcd-{node}.db`.
    text: >-
      If the other members have your objects, erase the data on {node} so that it rejoins: {command}. If etcd has a
      dedicated partition (Talos 1.14 and later), use `ETCD,EPHEMERAL`.
    command: talosctl -n {address} reset --system-labels-to-wipe EPHEMERAL --reboot --graceful=false
    needs: [talos-api, peers]
    erases: etcd-data
    variants:
      - when: [node-access-down]
        text: >-
          The Talos API on {node} is not responding, so check the node's console for errors. If etcd has a dedicated
          partition (Talos 1.14 and later), use `ETCD,EPHEMERAL`.
  back-up-removed-member:
    kind: inspect
    text: >-
      Find out why {node} was removed from etcd. Back up its etcd data, which may hold writes that the other members
      lack.
    needs: [peers]
  replace-member:
    kind: fix
    about: etcd
    text: Replace the etcd member as described in docs/recovery.md.
    erases: etcd-data
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [etcd-service, other]
        text: >-
          [[If the other members are healthy, ]]replace the member with the tool that installed etcd. For kubespray's
          recover-control-plane.yml, see docs/recovery.md.
        erases: etcd-data
      - when: [k3s-or-rke2]
        text: Replace the etcd member as described in docs/k3s-rke2-k0s.md.
        erases: etcd-data
      - when: [k0s]
        text: Replace the etcd member as described in docs/k3s-rke2-k0s.md.
        erases: etcd-data
      - unless: [talos, kubeadm]
        text: >-
          [[If the other members are healthy, ]]remove the member, move its data directory aside and add it again.
          Follow the documentation of the tool that installed etcd.
        erases: etcd-data
  talos-check-exited-etcd:
    kind: inspect
    text: If etcd on {node} does not restart within a minute, check its logs
    command: talosctl -n {address} logs etcd
    needs: [talos-api]
  talos-reboot-for-etcd-exit:
    kind: fix
    if-cause-unknown: true
    actions: [reboot-node default]
    text: If the logs show no cause[[ and the other members are healthy]], reboot {node}
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        text: >-
          If the logs show no cause[[ and the other members are healthy]], reboot {node} (use its console or
          hypervisor).
        stops: node
  check-etcd-logs:
    kind: inspect
    about: etcd
    text: >-
      Check the etcd logs on {node}, as root: {command}. "ID cannot be empty" means that the container does not exist.
    command: crictl logs --tail 50 $(crictl ps -l -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [etcd-service, other]
        text: Check the etcd logs on {node}, as root
        command: journalctl -u etcd -n 100 --no-pager
        needs: [shell]
      - when: [k3s]
        text: Check the k3s logs on {node} for etcd errors
        command: journalctl -u k3s -n 100 --no-pager
        needs: [shell]
      - when: [rke2]
        text: Check the etcd logs on {node}, as root
        command: tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log
        needs: [shell]
      - when: [k0s]
        text: Check the etcd logs on {node}
        command: journalctl -u k0scontroller -n 5000 --no-pager | grep component=etcd | tail -n 50
        needs: [shell]
      - unless: [talos, kubeadm]
        text: Check the etcd logs on {node}. Look for the last error before an exit, and for disk or certificate errors.
  check-services-after-logs:
    kind: inspect
    if-cause-unknown: true
    text: >-
      If there is no container or the logs show no cause, check that the kubelet and containerd are running: {command}.
      Then check their logs: `$ journalctl -u kubelet -u containerd -n 100 --no-pager`.
    command: systemctl is-active kubelet containerd
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: check-services }
  talos-reboot-for-hung-etcd:
    kind: fix
    actions: [reboot-node default]
    intro: "Check {node} for disk errors: `$ talosctl -n {address} dmesg`."
    text: "If there are none, reboot the node: {command}. A reboot preserves the etcd data."
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        intro: The Talos API on {node} is not responding, so check the node's console for errors.
        text: If there are none, reboot the node (use its console or hypervisor). A reboot preserves the etcd data.
        stops: node
  check-latency-after-hang:
    kind: inspect
    text: If etcd hangs again, check disk latency and CPU steal on {node}.
  restart-etcd:
    kind: fix
    about: etcd
    actions: [restart-container etcd, restart-server]
    text: Restart etcd on {node}, as root
    command: crictl stop --timeout 10 $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    stops: etcd
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [etcd-service, other]
        text: "[[If the other members are healthy, ]]restart etcd on {node}, as root"
        command: systemctl restart --no-block etcd
        needs: [shell]
        stops: etcd
      - { when: [k3s], use: restart-k3s }
      - when: [rke2]
        text: Restart etcd on {node}, as root
        command: >-
          export PATH=$PATH:/var/lib/rancher/rke2/bin CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml;
          crictl stop --timeout 10 $(crictl ps -q --name '^etcd$' --label io.kubernetes.pod.namespace=kube-system)
        needs: [shell]
        stops: etcd
      - { when: [k0s], use: restart-k0s }
      - unless: [talos, kubeadm]
        text: "[[If the other members are healthy, ]]restart etcd on {node}."
        stops: etcd
  check-etcd-disk:
    kind: inspect
    about: etcd
    text: "If etcd hangs again, check the disk on {node}: {command} and `$ dmesg -T | tail`."
    command: df -h /var/lib/etcd
    needs: [shell]
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [k3s-or-rke2]
        text: "If etcd hangs again, check the disk on {node}: {command} and `$ dmesg -T | tail`."
        command: df -h /var/lib/rancher/{binary}/server/db/etcd
        needs: [shell]
      - when: [k0s]
        text: "If etcd hangs again, check the disk on {node}: {command} and `$ dmesg -T | tail`."
        command: df -h /var/lib/k0s/etcd
        needs: [shell]
      - unless: [talos, kubeadm]
        text: >-
          If etcd hangs again, check the free space on etcd's disk on {node}, and look for disk errors in the kernel
          log.
  wait-for-etcd:
    kind: fix
    text: >-
      Wait for etcd to start; a large database can take 15 minutes to load. Do not restart {node}, or etcd will have to
      start over.
  talos-check-etcd-startup:
    kind: inspect
    text: Check the startup progress on {node}
    command: talosctl -n {address} logs etcd --tail 50
    needs: [talos-api]
  talos-check-etcd-logs:
    kind: inspect
    text: Check the etcd logs on {node}
    command: talosctl -n {address} logs etcd
    needs: [talos-api]
  throttle-slow-requests:
    kind: fix
    text: >-
      If the etcd logs show "apply request took too long", stop or throttle the client that sends those requests.
      Otherwise, check the disk, CPU and peer network of {node}. A restart does not help.
  talos-check-peer-connectivity:
    kind: inspect
    text: Check connectivity on port 2380 between {node} and the other members, and look for peer certificate errors
    command: talosctl -n {address} logs etcd
    note: "Test the MTU from a host in the nodes' network: `$ ping -M do -s {ping-size} {address}`."
    needs: [talos-api, peers]
  rule-out-overloaded-member:
    kind: fix
    text: >-
      If the etcd logs show "apply request took too long", the member is overloaded rather than partitioned. The logs
      identify the slow requests.
  check-peer-connectivity:
    kind: inspect
    text: Check connectivity on port 2380 between {node} and the other members, in both directions
    command: nc -zvw3 {other} 2380
    note: "That passes with a wrong MTU, so also run `$ ping -M do -s {ping-size} {address}` on another node."
    needs: [peers]
  choose-side-first:
    kind: fix
    text: >-
      Change nothing until you know which side to keep. Neither quorum nor a higher revision proves that a side has your
      objects, and an API server may list lost objects from its cache.
  talos-compare-members:
    kind: inspect
    text: Compare the members
    command: talosctl -n {addresses} etcd status
    needs: [any-talos-api, any-etcd]
  discard-side:
    kind: restore
    cost: This discards every write that only one side has.
    text: >-
      Once you have chosen a side, back up both sides. Stop the members on the side that you are discarding, erase their
      data and rejoin them one at a time.
    needs: [peers]
  compare-and-discard-side:
    kind: restore
    cost: This discards every write that only one side has.
    text: >-
      Compare the etcd status on each node: {command}. Once you have chosen a side, back up both sides. Stop the members
      on the side that you are discarding, erase their data and rejoin them one at a time.
    command: etcdctl endpoint status -w table
    needs: [etcd, peers]
  restore-peer-addresses:
    kind: fix
    text: >-
      Make sure that the nodes can reach each other on port 2380 at the addresses in the member list. Bring up the
      network or VPN for those addresses, or add the previous IP address back to each node. Do not restore from a
      snapshot; no data was lost.
  talos-update-advertised-subnets:
    kind: fix
    text: >-
      After etcd recovers, set {cluster.etcd.advertisedSubnets} to the nodes' current subnet[[, one node at a time]].
  update-peer-urls:
    kind: fix
    text: After etcd recovers, change the peer URLs to the current node addresses[[, one node at a time]].
  check-joining-member:
    kind: inspect
    text: >-
      If a node is joining, check that its address matches the new member's peer URL and that the other members can
      reach it on port 2380.
    needs: [peers]
  talos-remove-unstarted-member:
    kind: fix
    text: If no node is joining and etcd has quorum, remove the unstarted member
    command: talosctl -n {any} etcd remove-member ID
    needs: [any-talos-api]
    variants:
      - { when: [no-quorum], omit: true }
  restore-from-working-member:
    kind: restore
    cost: A restore restarts etcd on the working member.
    text: If quorum is lost, restore etcd from the working member. No data is lost because the new member has none.
    variants:
      - { when: [quorum], omit: true }
  start-or-remove-new-member:
    kind: fix
    text: Start etcd on the new member's node. If etcd has quorum, you can remove the member instead
    command: etcdctl member remove ID
    needs: [etcd]
  force-new-cluster:
    kind: restore
    about: etcd
    cost: This restarts etcd on the original member.
    text: >-
      If this was a single-member cluster, restart the original member with `--force-new-cluster`, then remove the flag.
      No data is lost because the new member has none.
    variants:
      - { when: [quorum], omit: true }
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [k3s-or-rke2]
        cost: This restarts etcd on the original member.
        text: >-
          If this was a single-member cluster, reset the membership on the original node as described in
          docs/k3s-rke2-k0s.md. No data is lost because the new member has none.
      # On other versions, the flag can destroy the member.
      - { unless: [safe-force-new-cluster], use: restore-from-working-member }
      - unless: [talos, kubeadm]
        cost: This restarts etcd on the original member.
        text: >-
          If this was a single-member cluster, restart the original member with etcd's `force-new-cluster` option, then
          remove the option. No data is lost because the new member has none.
  # This restarts etcd, but is never withheld: any other restart would remove all other members.
  remove-force-new-cluster:
    kind: fix
    about: etcd
    text: >-
      Before you restart anything on {node}, delete the line with `--force-new-cluster` from etcd's static pod manifest.
      Keep no backup file in that directory. The kubelet then restarts etcd.
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - unless: [talos, kubeadm]
        text: Before you restart anything on {node}, remove the `force-new-cluster` option from etcd's configuration.
  keep-all-data:
    kind: fix
    text: Do not erase, reset or replace any node yet. To see who has the data and how to restore it, run {command}.
    command: defib explain
  restore-last-backup:
    kind: restore
    cost: The last good backup is {backup-age} old. A restore stops the API, and loses every later change.
    text: Do not erase any data. Review and confirm the restore
    command: defib recover --restore-etcd --snapshot latest
    variants:
      - when: [talos, backup-encrypted]
        cost: >-
          The last good backup is {backup-age} old. A restore erases and reboots the control plane nodes, and loses
          every later change.
        text: Review and confirm the restore, with the backup's private key and an `os:admin` talosconfig
        command: defib recover --restore-etcd --snapshot latest --age-identity FILE --admin-talosconfig FILE
      - when: [talos]
        cost: >-
          The last good backup is {backup-age} old. A restore erases and reboots the control plane nodes, and loses
          every later change.
        text: Review and confirm the restore, with an `os:admin` talosconfig
        command: defib recover --restore-etcd --snapshot latest --admin-talosconfig FILE
      - when: [backup-encrypted]
        cost: The last good backup is {backup-age} old. A restore stops the API, and loses every later change.
        text: Do not erase any data. Review and confirm the restore, with the backup's private key
        command: defib recover --restore-etcd --snapshot latest --age-identity FILE
  name-last-backup:
    kind: inspect
    text: The last good backup is {backup-age} old. List the backups
    command: defib snapshot --list
  accept-etcd-data:
    kind: fix
    text: Only if you restored or rebuilt etcd on purpose, confirm that
    command: defib ack --etcd-data
  snapshot-healthy-member:
    kind: fix
    text: Take a snapshot of a healthy member
    command: defib snapshot --node HEALTHY
    needs: [any-etcd]
  recover-corrupt-member:
    kind: fix
    actions: [replace-member]
    playbook: replace-corrupt-member
    text: >-
      Once you have a snapshot, replace the corrupt member: {command}. This requires a talosconfig with the os:admin
      role. Or repair it manually.
    command: defib recover --playbook replace-corrupt-member --node NODE
    erases: etcd-data
    variants:
      - { unless: [talos-credential], omit: true }
  talos-replace-corrupt-member:
    kind: fix
    actions: [replace-member]
    intro: "Once you have a snapshot, find the corrupt member's ID: `$ talosctl -n {other} etcd alarm list`."
    text: >-
      Remove the member: {command}. If `$ talosctl -n {address} get volumestatus` shows ETCD as a partition, use that
      label instead of EPHEMERAL to erase the node's data, so that it rejoins: `$ talosctl -n {address} reset
      --system-labels-to-wipe EPHEMERAL --reboot --graceful=false`. Finally, clear the alarm: `$ talosctl -n {other}
      etcd alarm disarm`.
    command: talosctl -n {other} etcd remove-member ID
    needs: [any-talos-api, talos-api, peers]
    erases: etcd-data
  talos-check-election-errors:
    kind: inspect
    text: Check the etcd logs
    command: talosctl -n {any} logs etcd
    note: >-
      Look for timeouts on port 2380 (network or firewall), TLS errors (certificates or clocks) and slow fdatasync
      (disk).
    needs: [any-talos-api]
  check-responding-members:
    kind: inspect
    text: Check which etcd members are responding
    command: defib check
  check-peer-port:
    kind: inspect
    text: Check that the members can reach each other on port 2380
    command: nc -zvw3 {other} 2380
    note: "That passes with a wrong MTU, so also run `$ ping -M do -s {ping-size} {any}` on another node."
    needs: [peers]
  check-election-errors:
    kind: inspect
    text: >-
      Check each member's etcd logs for timeouts on port 2380 (network or firewall), TLS errors (certificates or clocks)
      and slow fdatasync (disk).
  start-missing-members:
    kind: fix
    text: If {command} lists etcd members that are down, start those nodes or restore their network connectivity.
    command: defib check
  check-quorum-errors:
    kind: inspect
    text: >-
      If all members are running, check their logs for timeouts on port 2380 (network or firewall), TLS errors
      (certificates or clocks) and slow fdatasync (disk). If there are none, check for CPU starvation.
  check-leader-change-errors:
    kind: inspect
    text: >-
      Check the etcd logs for slow fdatasync (disk), late heartbeats with no other errors (CPU starvation) and lost peer
      connections (packet loss, latency or MTU).
  check-disks-and-hosts:
    kind: inspect
    text: Check for slow disks and overloaded hosts
    command: defib check
  raise-election-timeout:
    kind: fix
    text: If the members are far apart, raise etcd's `heartbeat-interval` and `election-timeout`.
  repair-member-first:
    kind: fix
    text: Repair the unavailable etcd member before you restart any node. {command} shows why it failed.
    command: defib explain
  protect-last-member:
    kind: fix
    text: "Take a snapshot now: {command}. Do not reboot, reset or delete the last member's node."
    command: defib snapshot
    needs: [any-etcd]
  add-members:
    kind: fix
    text: If a controller is removing members, pause it. Then add control plane nodes until there are three.
  talos-remove-learner:
    kind: inspect
    actions: [remove-learner]
    text: >-
      If the learner does not catch up, find its member ID: {command}. Then remove the member: `$ talosctl -n {other}
      etcd remove-member ID`.
    command: talosctl -n {other} etcd members
    needs: [any-talos-api, any-etcd, peers]
  talos-reset-learner:
    kind: fix
    text: >-
      If you removed the member and {node} does not rejoin within 5 minutes, reset the node, which erases its data:
      {command}. If etcd has a dedicated partition (Talos 1.14 and later), use `ETCD,EPHEMERAL`.
    command: talosctl -n {address} reset --system-labels-to-wipe EPHEMERAL --reboot --graceful=false
    needs: [talos-api]
    erases: etcd-data
  promote-learner:
    kind: inspect
    actions: [promote-learner]
    intro: "Find the learner's member ID: `$ etcdctl member list`."
    text: Then promote it to a voting member
    command: etcdctl member promote ID
    needs: [etcd]
  recover-reclaim-space:
    kind: fix
    actions: [reclaim-space etcd]
    playbook: reclaim-space
    text: >-
      Reclaim space: {command}. This takes a snapshot and compacts old revisions without deleting any objects. The
      command always asks for confirmation. Or repair it manually.
    command: defib recover --playbook reclaim-space
    variants:
      - { unless: [talos-credential], omit: true }
  talos-defragment-and-disarm:
    kind: fix
    actions: [reclaim-space etcd]
    text: >-
      Defragment etcd on each node[[ in turn]]: {command}. Then clear the alarm: `$ talosctl -n {any} etcd alarm
      disarm`.
    command: talosctl -n {address} etcd defrag
    note: If defragmenting frees too little space, raise `quota-backend-bytes` under {cluster.etcd.extraArgs}.
    needs: [talos-api, any-talos-api, any-etcd]
  count-objects:
    kind: inspect
    text: >-
      Check the object count per resource: {command}. Look for large numbers of Events, Helm release Secrets or custom
      resources.
    command: kubectl get --raw /metrics | grep -E 'apiserver_(storage|resource)_objects'
    needs: [any-apiserver]
  compact-etcd:
    kind: fix
    text: Compact old revisions
    command: >-
      etcdctl compact --physical --command-timeout 120s $(etcdctl endpoint status -w json | grep -o '"revision":[0-9]*'
      | cut -d: -f2)
    needs: [etcd]
  defragment-and-disarm:
    kind: fix
    text: >-
      Defragment etcd on each control plane node: {command}. Then clear the alarm from any one node: `$ etcdctl alarm
      disarm`. If the alarm returns, raise `quota-backend-bytes` and delete unneeded objects.
    command: etcdctl defrag --command-timeout 120s
    needs: [etcd]
  talos-compare-database-size:
    kind: inspect
    text: Compare DB SIZE with IN USE on {node}
    command: talosctl -n {address} etcd status
    needs: [talos-api, etcd]
  talos-defragment:
    kind: fix
    text: If IN USE is much smaller than DB SIZE, defragment etcd on {node}
    command: talosctl -n {address} etcd defrag
    needs: [talos-api, etcd]
    stops: etcd
  talos-raise-quota:
    kind: fix
    text: >-
      If DB SIZE and IN USE are similar, delete unneeded objects or raise `quota-backend-bytes` under
      {cluster.etcd.extraArgs}.
  defragment:
    kind: fix
    text: Defragment etcd on {node}
    command: etcdctl defrag --command-timeout 120s
    needs: [etcd]
    stops: etcd
  raise-quota:
    kind: fix
    about: etcd
    text: >-
      If defragmentation does not free enough space, delete unneeded objects or raise `--quota-backend-bytes` in
      `/etc/kubernetes/manifests/etcd.yaml`.
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [k3s-or-rke2]
        text: >-
          If defragmenting does not free enough space, delete unneeded objects or raise `quota-backend-bytes` under
          `etcd-arg` in `/etc/rancher/{binary}/config.yaml`.
      - when: [k0s]
        text: >-
          If defragmenting does not free enough space, delete unneeded objects or raise `quota-backend-bytes` under
          `spec.storage.etcd.extraArgs` in the k0s configuration.
      - unless: [talos, kubeadm]
        text: >-
          If defragmenting does not free enough space, delete unneeded objects or raise etcd's `quota-backend-bytes`
          option.
  talos-defragment-off-peak:
    kind: fix
    actions: [defragment]
    text: Defragment etcd on {node} during off-peak hours[[, one node at a time]]
    command: talosctl -n {address} etcd defrag
    needs: [talos-api, etcd]
    stops: etcd
  defragment-off-peak:
    kind: fix
    actions: [defragment]
    text: Defragment etcd during off-peak hours[[, one node at a time and the leader last]]
    command: etcdctl defrag --command-timeout 120s
    needs: [etcd]
    stops: etcd
  talos-list-members:
    kind: inspect
    text: List the etcd members
    command: talosctl -n {any} etcd members
    needs: [any-talos-api, any-etcd]
  recover-remove-member:
    kind: fix
    actions: [remove-member]
    playbook: remove-gone-member
    text: If the member will never return, remove it. For NODE, use the name that the finding gives
    command: defib recover --playbook remove-gone-member --node NODE --declare-failed NODE
    variants:
      - { unless: [node-access], omit: true }
  delete-node-of-gone-member:
    kind: fix
    text: If the member's machine will never return, delete its Node, which removes the member
    command: kubectl delete node NODE
    needs: [any-apiserver]
  talos-remove-stale-member:
    kind: fix
    actions: [remove-member]
    text: If a member's node no longer exists, remove that member
    command: talosctl -n {any} etcd remove-member ID
    needs: [any-talos-api]
  add-control-plane-node:
    kind: fix
    text: If every member's node exists, add a control plane node.
  remove-stale-member:
    kind: inspect
    text: >-
      List the etcd members: {command}. If a member's node no longer exists and all other members respond, remove that
      member: `$ etcdctl member remove ID`.
    command: etcdctl member list
    needs: [etcd, peers]
  talos-allow-metrics-port:
    kind: fix
    text: >-
      Let defib's host reach the metrics on {node}, also in Talos's ingress firewall. They are on TCP port 2383, or on
      etcd's client port before Talos 1.14. defib finds the port itself if `etcd-metrics` is not set in defib.yaml.
  expose-metrics:
    kind: fix
    about: etcd
    text: >-
      Set this flag in `/etc/kubernetes/manifests/etcd.yaml` on {node}:
      `--listen-metrics-urls=http://127.0.0.1:2381,http://{address}:2381`. Allow access to that port only from defib's
      host.
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [k3s-or-rke2]
        text: >-
          Add `etcd-expose-metrics: true` to `/etc/rancher/{binary}/config.yaml` on {node}, and restart {distribution}[[
          on one node at a time]]. Allow access to port 2381 only from defib's host.
        stops: node
      - unless: [talos, kubeadm]
        text: >-
          Add `http://{address}:2381` to etcd's `listen-metrics-urls` option on {node}. Allow access to that port only
          from defib's host.
  configure-metrics-address:
    kind: fix
    text: "Add this line to defib.yaml: `etcd-metrics: http://:2381`. defib fills in each node's address."
  talos-replace-etcd-ca:
    kind: fix
    text: >-
      If the etcd CA has expired, do not reboot any node. First replace it in the machine configuration, under
      {cluster.etcd.ca}.
  talos-reboot-for-etcd-certificates:
    kind: fix
    text: If only the member certificates have expired, reboot one node[[ at a time]]
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        text: >-
          If only the member certificates have expired, reboot one node[[ at a time]] (use its console or hypervisor).
        stops: node
  do-not-restore:
    kind: fix
    text: Do not restore from a snapshot; no data was lost.
  replace-etcd-ca:
    kind: fix
    about: etcd
    text: If the etcd CA has expired, do not restart anything. Replace the CA first (`/etc/kubernetes/pki/etcd/ca.crt`).
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - unless: [talos, kubeadm]
        text: If the etcd CA has expired, do not restart anything. Replace the CA first.
  renew-etcd-certificates:
    kind: fix
    intro: If the CA is still valid, run `$ kubeadm certs renew all` on every control plane node.
    text: Then restart the static pods on every node
    command: >-
      crictl stop $(crictl ps -q --name '^(etcd|kube-(apiserver|controller-manager|scheduler|vip))$' --label
      io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    stops: node
    variants:
      - when: [k3s-or-rke2]
        text: >-
          If the CAs are still valid, restart {distribution} on each server node[[ in turn]] to renew the expired
          certificates
        command: systemctl restart --no-block {unit}
        needs: [shell]
        stops: node
      - when: [k0s]
        text: If the CAs are still valid, restart k0s on each controller node[[ in turn]] to issue new certificates
        command: systemctl restart k0scontroller
        needs: [shell]
        stops: node
      - unless: [talos, kubeadm]
        text: >-
          If the CAs are still valid, renew the certificates on every node with your distribution's tools, and restart
          the components that use them.
        stops: node
  talos-compare-etcd-ca:
    kind: fix
    text: Make sure that {cluster.etcd.ca} in {node}'s machine configuration matches the other nodes.
    needs: [peers]
  talos-reboot-for-refused-certificate:
    kind: fix
    text: Reboot {node} so that Talos issues new certificates
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        text: Reboot {node} so that Talos issues new certificates (use its console or hypervisor).
        stops: node
  copy-etcd-ca:
    kind: fix
    about: etcd
    text: >-
      If the certificate is signed by an unknown CA, copy `/etc/kubernetes/pki/etcd/ca.crt` and `ca.key` from a healthy
      node to {node}.
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - when: [only-node]
        text: If the certificate is signed by an unknown CA, restore the etcd CA on {node} from a backup.
      - when: [k3s-or-rke2]
        text: >-
          If the certificate is signed by an unknown CA, compare the CA files in
          `/var/lib/rancher/{binary}/server/tls/etcd` on {node} with those on a healthy node.
      - unless: [talos, kubeadm]
        text: >-
          If the certificate is signed by an unknown CA, compare the etcd CA on {node} with the CA on a healthy node.
