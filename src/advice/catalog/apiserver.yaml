# The steps for findings about the API servers, the controllers and the workers.

findings:
  apiservers-followed-node:
    - when: [talos]
      steps: [bring-node-back, talos-check-remaining-apiservers]
    - steps: [bring-node-back, reorder-etcd-servers]
  no-apiserver-ready: [check-etcd-access, list-readiness-checks]
  apiserver-oom-killed:
    - when: [talos, oom-kill-despite-free-memory]
      steps: [talos-find-oom-killer, add-memory]
    - when: [talos]
      steps: [add-memory, talos-raise-memory-request, talos-raise-memory-limit]
    - when: [memory-limit-reached]
      steps: [raise-memory-limit]
    - steps: [resize-node, check-apiserver-memory-limit]
  apiserver-slow: [find-busiest-client, check-slow-dependencies]
  datastore-slow: [check-sql-datastore, check-sql-compaction]
  datastore-not-compacted: [check-sql-compaction, check-sql-datastore]
  apiserver-port-taken:
    - when: [talos]
      steps: [talos-find-port-owner, talos-stop-old-apiserver]
    - steps: [find-port-owner, stop-old-apiserver]
  apiserver-cannot-use-etcd:
    - when: [talos]
      steps: [talos-check-etcd-access, talos-find-apiserver-logs, talos-restart-apiserver]
    - steps: [check-node-etcd-access, check-apiserver-logs, restart-apiserver]
  apiserver-crash-looping:
    - when: [talos]
      steps: [talos-find-apiserver-logs, find-rbac-webhook, talos-fix-crash-loop]
    - steps: [check-apiserver-logs, fix-crash-loop]
  apiserver-down:
    - when: [talos, image-unavailable]
      steps: [fix-image-pull, talos-check-kubelet-logs]
    - when: [image-unavailable]
      steps: [fix-image-pull, check-kubelet-logs]
    - when: [pulling-image]
      steps: [wait-for-image-pull]
    - when: [talos, pod-not-started]
      steps: [fix-pod-error, talos-check-kubelet-logs]
    - when: [pod-not-started]
      steps: [fix-pod-error, check-kubelet-logs]
    - when: [talos, repair-failed]
      steps: [talos-find-apiserver-logs, talos-reboot-for-apiserver-exit]
    - when: [talos]
      steps: [talos-find-apiserver-logs, talos-reset-backoff]
    - steps: [check-apiserver-logs, check-services-and-disk, reset-backoff]
  apiserver-hung:
    - when: [talos]
      steps: [talos-check-apiserver-logs, talos-restart-apiserver]
    - steps: [check-apiserver-logs, restart-apiserver]
  apiserver-not-ready:
    - when: [external-etcd]
      steps: [list-node-readiness-checks, check-external-datastore]
    - when: [sql-datastore]
      steps: [list-node-readiness-checks, check-sql-datastore]
    - steps: [list-node-readiness-checks]
  apiserver-refuses: [check-flow-control, check-proxy]
  apiserver-older-than-etcd:
    - when: [talos]
      steps: [talos-restart-stale-apiserver, restart-controllers]
    - steps: [restart-stale-apiserver, restart-controllers]
  node-leases-stopped:
    - when: [talos]
      steps: [talos-check-affected-kubelet, talos-interpret-stale-leases]
    - steps: [check-affected-kubelet, check-kubelet-certificate, interpret-stale-leases]
  workers-vm-ended: [check-host-oom-kills, start-worker-vm]
  workers-starved: [relieve-worker-host]
  workers-memory-short: [add-worker-memory, talos-list-worker-processes]
  nodes-lost:
    - when: [talos]
      steps: [list-nodes, talos-check-lost-worker]
    - steps: [list-nodes, check-lost-worker]
  nodes-flapping:
    - when: [talos]
      steps: [talos-check-worker-oom-kills, talos-check-flapping-worker]
    - steps: [check-worker-oom-kills, check-flapping-worker]
  certificate-expiring:
    - when: [talos]
      steps: [talos-reboot-for-renewal]
    - steps: [renew-node-certificates, restart-static-pods]
  certificate-file-expiring: [renew-node-certificates, restart-static-pods]
  unmanaged-certificate-expiring: [renew-unmanaged-certificate, rotate-ca]
  certificate-expired:
    - when: [talos]
      steps: [talos-reboot-all-for-renewal, talos-replace-kubernetes-ca]
    - steps: [check-certificates, renew-all-certificates, restart-static-pods]
  apiserver-certificate-expired:
    - when: [talos]
      steps: [talos-reboot-for-expired-certificate]
    - steps: [renew-node-certificates, restart-static-pods]
  apiserver-certificate-not-yet-valid:
    - when: [talos]
      steps: [talos-check-node-clock, talos-reboot-for-future-certificate]
    - steps: [correct-clock, renew-node-certificates, restart-static-pods]
  controller-manager-crash-looping:
    - when: [talos]
      steps: [talos-check-controller-manager-logs]
    - steps: [check-controller-manager-logs, reset-backoff]
  controller-manager-down:
    - when: [talos]
      steps: [talos-find-controller-manager-logs, talos-restart-hung-controller]
    - steps: [find-controller-manager-logs, check-services-after-logs, restart-hung-controller]
  scheduler-crash-looping:
    - when: [talos]
      steps: [talos-check-scheduler-logs]
    - steps: [check-scheduler-logs, reset-backoff]
  scheduler-down:
    - when: [talos]
      steps: [talos-find-scheduler-logs, talos-restart-hung-controller]
    - steps: [find-scheduler-logs, check-services-after-logs, restart-hung-controller]

steps:
  restart-apiserver:
    kind: fix
    actions: [restart-container kube-apiserver]
    text: Restart the API server container on {node}
    command: >-
      crictl stop --timeout 10 $(crictl ps -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    stops: apiserver
    variants:
      - { when: [k3s], use: restart-k3s }
      - when: [rke2]
        text: Restart the API server container on {node}, as root[[, one node at a time]]
        command: >-
          export PATH=$PATH:/var/lib/rancher/rke2/bin CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml;
          crictl stop --timeout 30 $(crictl ps -q --name '^kube-apiserver$' --label
          io.kubernetes.pod.namespace=kube-system)
        needs: [shell]
        stops: apiserver
      - { when: [k0s], use: restart-k0s }
      - unless: [talos, kubeadm]
        text: >-
          Restart the API server on {node}[[, one node at a time]].[[ If the same service runs the datastore, first
          check that the other nodes are healthy.]]
        stops: node
  restart-k0s:
    kind: fix
    text: >-
      [[If the other controller nodes are healthy, ]]restart k0s on {node}, as root: {command}. This restarts both etcd
      and the API server[[, so restart only one node at a time]].
    command: systemctl restart k0scontroller
    needs: [shell]
    stops: node
  check-node-etcd-access:
    kind: inspect
    about: etcd
    text: >-
      On {node}, check the API server's etcd client certificate ({command}), its `--etcd-servers` flag and the firewall
      rules for the etcd client port.
    command: kubeadm certs check-expiration
    needs: [shell]
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - unless: [talos, kubeadm]
        text: >-
          Check the API server's connection to its datastore, including the address, the client certificate and the
          firewall rules.
  check-sql-datastore:
    kind: inspect
    text: >-
      Check the SQL datastore. For SQLite or dqlite, check free space and disk latency on the control plane nodes. For
      an external database, check that it is running and that the nodes can reach it.
  check-sql-compaction:
    kind: inspect
    text: >-
      Look for "Compact failed" in the log of the process that runs kine, and check that either kine or the API server
      has a compaction interval. Back up the database before you change it, and do not delete rows yourself.
  check-controller-manager-logs:
    kind: inspect
    text: Check the kube-controller-manager logs on {node}, as root
    command: >-
      crictl logs --tail 50 $(crictl ps -l -q --name '^kube-controller-manager$' --label
      io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    variants:
      - { when: [k3s], use: check-k3s-controller-logs }
      - when: [rke2]
        text: On each server node, as root, check the logs
        command: tail -n 50 /var/log/pods/kube-system_kube-controller-manager-*/kube-controller-manager/*.log
        needs: [shell]
      - when: [k0s]
        text: On each controller node, check the logs
        command: journalctl -u k0scontroller -n 5000 --no-pager | grep component=kube-controller-manager | tail -n 50
        needs: [shell]
      - unless: [talos, kubeadm]
        text: >-
          On each control plane node, check that kube-controller-manager is running, and look for errors in its logs.
  check-k3s-controller-logs:
    kind: inspect
    text: On each server node, as root, check the k3s logs for controller manager and scheduler errors
    command: journalctl -u k3s -n 100 --no-pager
    needs: [shell]
  check-scheduler-logs:
    kind: inspect
    text: Check the kube-scheduler logs on {node}, as root
    command: >-
      crictl logs --tail 50 $(crictl ps -l -q --name '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    variants:
      - { when: [k3s], use: check-k3s-controller-logs }
      - when: [rke2]
        text: On each server node, as root, check the logs
        command: tail -n 50 /var/log/pods/kube-system_kube-scheduler-*/kube-scheduler/*.log
        needs: [shell]
      - when: [k0s]
        text: On each controller node, check the logs
        command: journalctl -u k0scontroller -n 5000 --no-pager | grep component=kube-scheduler | tail -n 50
        needs: [shell]
      - unless: [talos, kubeadm]
        text: On each control plane node, check that kube-scheduler is running, and look for errors in its logs.
  bring-node-back:
    kind: fix
    text: Bring the unreachable node back online.
  talos-check-remaining-apiservers:
    kind: inspect
    text: >-
      If the node cannot be recovered, find the container ID of a failing API server: {command}. Then check its logs:
      `$ talosctl -n {any} logs {cri} ID`.
    command: talosctl -n {any} containers {cri}
    needs: [any-talos-api]
  reorder-etcd-servers:
    kind: fix
    about: etcd
    text: >-
      If the node cannot be recovered, edit `/etc/kubernetes/manifests/kube-apiserver.yaml` on the remaining nodes and
      list a healthy etcd member first in `--etcd-servers`.
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - unless: [talos, kubeadm]
        text: If the node cannot be recovered, configure the remaining API servers to use a healthy etcd member first.
  check-etcd-access:
    kind: inspect
    about: etcd
    text: Check the API servers' etcd client certificate and the firewall rules for the etcd client port.
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - { unless: [talos, kubeadm], use: check-node-etcd-access }
  list-readiness-checks:
    kind: inspect
    text: List the failing readiness checks
    command: kubectl -s https://{any}:{port} get --raw '/readyz?verbose'
    needs: [any-apiserver]
  talos-find-oom-killer:
    kind: fix
    text: "{node} has free memory, so check what killed the process"
    command: talosctl -n {address} dmesg
    note: >-
      If the Talos OOM controller killed it, relax the trigger in `OOMConfig` or upgrade Talos. If the pod reached its
      memory limit, raise the limit.
    needs: [talos-api]
  talos-raise-memory-limit:
    kind: fix
    text: >-
      If the API server on {node} hit its memory limit, raise the limit: {command}. If Talos rejects that, the node has
      the newer document: `$ talosctl -n {address} patch mc -p '{apiVersion: v1alpha1, kind: KubeAPIServerConfig,
      resources: {limits: {memory: {limit}}}}'`.
    command: "talosctl -n {address} patch mc -p '{cluster: {apiServer: {resources: {limits: {memory: {limit}}}}}}'"
    needs: [talos-api]
    stops: apiserver
    variants:
      - { when: [memory-limit-not-reached], omit: true }
      - when: [talos-without-documents]
        text: If the API server on {node} hit its memory limit, raise the limit
        command: "talosctl -n {address} patch mc -p '{cluster: {apiServer: {resources: {limits: {memory: {limit}}}}}}'"
        needs: [talos-api]
        stops: apiserver
  raise-memory-limit:
    kind: fix
    text: >-
      Raise the API server's memory limit to {limit} in its static pod manifest on {node}. More memory for the node does
      not help against that limit.
    stops: apiserver
    variants:
      - unless: [kubeadm]
        text: >-
          Raise the API server's memory limit on {node} to {limit}. More memory for the node does not help against that
          limit.
        stops: apiserver
      - { when: [memory-limit-not-reached], omit: true }
  check-apiserver-memory-limit:
    kind: inspect
    text: Check whether the API server reached its own memory limit
    command: kubectl -n kube-system describe pod kube-apiserver-{node}
    needs: [any-apiserver]
  find-busiest-client:
    kind: fix
    intro: >-
      If a client is overloading the API server, for example with large LIST requests, stop or throttle that client.
    text: To find the client, list the current requests
    command: kubectl get --raw /debug/api_priority_and_fairness/dump_requests
    needs: [any-apiserver]
  check-slow-dependencies:
    kind: inspect
    text: >-
      If no client stands out, check for a slow datastore, a slow disk or an overloaded host: {command}. Do not restart
      the API servers, because that adds load.
    command: defib check
  talos-find-port-owner:
    kind: inspect
    text: Find the process that is using the API server port on {node}
    command: talosctl -n {address} netstat -lp
    needs: [talos-api]
  talos-stop-old-apiserver:
    kind: inspect
    actions: [restart-container kube-apiserver]
    text: >-
      If the process is an old API server, find its container ID on {node}: {command}. Then stop the container:
      `$ talosctl -n {address} restart {cri} ID` (despite its name, this command only stops it).
    command: talosctl -n {address} containers {cri}
    needs: [talos-api]
  find-port-owner:
    kind: inspect
    text: Find the process that is using the API server port on {node}, as root
    command: ss -ltnp
    needs: [shell]
  stop-old-apiserver:
    kind: fix
    actions: [restart-container kube-apiserver]
    text: If the process is an old API server, terminate it.
  talos-check-etcd-access:
    kind: inspect
    about: etcd
    text: >-
      On {node}, check the API server's etcd client certificate, its `--etcd-servers` flag and the firewall rules for
      the etcd client port.
    variants:
      - { when: [sql-datastore], use: check-sql-datastore }
      - { unless: [talos, kubeadm], use: check-node-etcd-access }
  talos-find-apiserver-logs:
    kind: inspect
    text: >-
      Find the API server's container ID on {node}: {command}. Then check its logs: `$ talosctl -n {address} logs {cri}
      ID`.
    command: talosctl -n {address} containers {cri}
    needs: [talos-api]
  talos-restart-apiserver:
    kind: fix
    actions: [restart-container kube-apiserver]
    text: >-
      Find the API server's container ID on {node}: {command}, and restart the container: `$ talosctl -n {address}
      restart {cri} ID`.
    command: talosctl -n {address} containers {cri}
    needs: [talos-api]
    stops: apiserver
  check-apiserver-logs:
    kind: inspect
    text: >-
      Check the API server logs on {node}, as root: {command}. "ID cannot be empty" means that the container does not
      exist.
    command: >-
      crictl logs --tail 50 $(crictl ps -l -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    variants:
      - when: [k3s]
        text: Check the k3s logs on {node} for API server errors
        command: journalctl -u k3s -n 100 --no-pager
        needs: [shell]
      - when: [rke2]
        text: Check the API server logs on {node}, as root
        command: tail -n 50 /var/log/pods/kube-system_kube-apiserver-*/kube-apiserver/*.log
        needs: [shell]
      - when: [k0s]
        text: Check the API server logs on {node}
        command: journalctl -u k0scontroller -n 5000 --no-pager | grep component=kube-apiserver | tail -n 50
        needs: [shell]
      - unless: [talos, kubeadm]
        text: Check the API server logs on {node}. Look for the last error before an exit.
  find-rbac-webhook:
    kind: inspect
    if-cause-unknown: true
    text: >-
      If `poststarthook/rbac/bootstrap-roles` fails on every start, look for an admission webhook that intercepts Roles
      or ClusterRoles and whose Service has no endpoints.
  talos-fix-crash-loop:
    kind: fix
    text: Fix the cause, then restart the kubelet on {node} to reset the backoff
    command: talosctl -n {address} service kubelet restart
    needs: [talos-api]
  fix-crash-loop:
    kind: fix
    text: Fix the cause, then restart the kubelet on {node} to reset the backoff
    command: systemctl restart kubelet
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: reset-backoff }
  fix-image-pull:
    kind: fix
    text: >-
      Fix the failing image pull on {node}. Check the image name and tag, then DNS, connectivity and credentials for the
      registry or mirror. The kubelet retries automatically.
  wait-for-image-pull:
    kind: inspect
    text: If the image pull takes more than 5 minutes, check the connection from {node} to the registry.
  fix-pod-error:
    kind: fix
    text: Fix the error that the kubelet reports. The API server has not started, so it has no logs.
  talos-reboot-for-apiserver-exit:
    kind: fix
    actions: [reboot-node default]
    text: If the logs show no cause[[ and the other nodes are healthy]], reboot {node}
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        text: >-
          If the logs show no cause[[ and the other nodes are healthy]], reboot {node} (use its console or hypervisor).
        stops: node
  talos-reset-backoff:
    kind: fix
    actions: [restart-service kubelet]
    text: If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff
    command: talosctl -n {address} service kubelet restart
    needs: [talos-api]
  check-services-and-disk:
    kind: inspect
    if-cause-unknown: true
    text: >-
      If there is no container or the logs show no cause, check the services and disk space: {command}, `$ df -h`. Then
      check the service logs: `$ journalctl -u kubelet -u containerd -n 100 --no-pager`.
    command: systemctl is-active kubelet containerd
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: check-services }
  talos-check-apiserver-logs:
    kind: inspect
    text: Check the API server logs on {node}
    command: talosctl -n {address} logs {cri} kube-system/kube-apiserver-{node}:kube-apiserver
    needs: [talos-api]
  list-node-readiness-checks:
    kind: inspect
    text: List the failing readiness checks on {node}
    command: kubectl -s https://{address}:{port} get --raw '/readyz?verbose'
    needs: [apiserver]
  check-external-datastore:
    kind: inspect
    text: If the `etcd` check fails, check that the datastore is running and that {node} can reach it.
  check-flow-control:
    kind: inspect
    text: Check whether the API server on {node} is overloaded (rejected or queued requests)
    command: kubectl -s https://{address}:{port} get --raw /metrics | grep flowcontrol
    needs: [apiserver]
  check-proxy:
    kind: inspect
    text: If a proxy is in front of the API server, check the proxy and its backends.
  talos-restart-stale-apiserver:
    kind: fix
    actions: [restart-container kube-apiserver]
    text: >-
      Restart the API servers[[ one at a time]]. Find the container ID on {node}: {command}. Then restart the container:
      `$ talosctl -n {address} restart {cri} ID`.
    command: talosctl -n {address} containers {cri}
    needs: [talos-api]
    stops: apiserver
  restart-controllers:
    kind: fix
    text: After you restart the API servers, restart kube-controller-manager, kube-scheduler and any custom controllers.
  restart-stale-apiserver:
    kind: fix
    actions: [restart-container kube-apiserver]
    text: Restart the API servers[[ one at a time]]. On {node}, run {command}.
    command: >-
      crictl stop --timeout 30 $(crictl ps -q --name '^kube-apiserver$' --label io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    stops: apiserver
    variants:
      - { unless: [talos, kubeadm], use: restart-apiserver }
  talos-check-affected-kubelet:
    kind: inspect
    text: Check the kubelet logs on an affected node
    command: talosctl -n {address} logs kubelet
    needs: [talos-api]
  talos-interpret-stale-leases:
    kind: inspect
    text: Look for expired kubelet certificates, a wrong API server address or an admission webhook that rejects writes.
  check-affected-kubelet:
    kind: inspect
    text: Check the kubelet logs on an affected node
    command: journalctl -u kubelet -n 100 --no-pager
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: check-kubelet-logs }
  check-kubelet-certificate:
    kind: inspect
    text: Check whether the kubelet client certificate has expired
    command: openssl x509 -noout -enddate -in /var/lib/kubelet/pki/kubelet-client-current.pem
    variants:
      - when: [k3s-or-rke2]
        text: >-
          Check whether the kubelet client certificate has expired: {command}. Restarting {distribution} on that node
          renews the certificate.
        command: openssl x509 -noout -enddate -in /var/lib/rancher/{binary}/agent/client-kubelet.crt
      - when: [k0s]
        text: Check whether the kubelet client certificate has expired
        command: openssl x509 -noout -enddate -in /var/lib/k0s/kubelet/pki/kubelet-client-current.pem
      - unless: [talos, kubeadm]
        text: Check whether the kubelet's client certificate has expired.
  interpret-stale-leases:
    kind: inspect
    text: Look for a wrong API server address or an admission webhook that rejects writes.
  check-host-oom-kills:
    kind: inspect
    text: On {own-host}, check for OOM kills
    command: journalctl -k --grep 'Killed process' --no-pager
  start-worker-vm:
    kind: fix
    text: If the host ran out of memory, free some memory first. Then start the VM on {own-host}
    command: qm start {worker-vm}
  relieve-worker-host:
    kind: inspect
    text: "On {own-host}, list the VMs: {command}. Migrate some VMs to another host, or throttle the busiest VM."
    command: qm list
  add-worker-memory:
    kind: fix
    text: Give {worker} more memory{memory-figures}. On {own-host}, run {command}, then `$ qm reboot {worker-vm}`.
    command: qm set {worker-vm} --memory {mib}
    variants:
      - { when: [enough-memory], omit: true }
      - unless: [proxmox]
        text: Give {worker} more memory{memory-figures}.
  talos-list-worker-processes:
    kind: inspect
    text: Check which processes use the most memory
    command: talosctl -n {worker-address} processes --sort rss
    needs: [any-talos-api]
  list-nodes:
    kind: inspect
    text: List the nodes
    command: kubectl get nodes -o wide
    note: Check whether the affected workers share a host, a switch or a network path to the API server.
    needs: [any-apiserver]
  talos-check-lost-worker:
    kind: inspect
    text: If {worker} is reachable, check its kubelet logs
    command: talosctl -n {worker-address} logs kubelet
    needs: [any-talos-api]
  check-lost-worker:
    kind: inspect
    text: On {worker}, check the kubelet logs
    command: journalctl -u kubelet -n 100 --no-pager
    variants:
      - { unless: [talos, kubeadm], use: check-kubelet-logs }
  talos-check-worker-oom-kills:
    kind: inspect
    text: Check {worker} for OOM kills
    command: talosctl -n {worker-address} dmesg
    needs: [any-talos-api]
  talos-check-flapping-worker:
    kind: inspect
    text: Check the kubelet logs
    command: talosctl -n {worker-address} logs kubelet
    needs: [any-talos-api]
  check-worker-oom-kills:
    kind: inspect
    text: On {worker}, check for OOM kills
    command: journalctl -k -n 100 --no-pager
  check-flapping-worker:
    kind: inspect
    text: Check the kubelet logs
    command: journalctl -u kubelet -n 100 --no-pager
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: check-kubelet-logs }
  talos-reboot-for-renewal:
    kind: fix
    intro: If the CA has expired, replace it first.
    text: "Reboot {node} so that Talos issues a new certificate: {command}.[[ Reboot only one node at a time.]]"
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        intro: If the CA has expired, replace it first.
        text: >-
          Reboot {node} so that Talos issues a new certificate (use its console or hypervisor).[[ Reboot only one node
          at a time.]]
        stops: node
  renew-unmanaged-certificate:
    kind: fix
    text: >-
      If no component uses the certificate file, remove it. If a separate tool issued the certificate, renew it with
      that tool.
  rotate-ca:
    kind: fix
    text: If the certificate is one of the cluster's CAs, follow your distribution's procedure for CA rotation.
  talos-reboot-all-for-renewal:
    kind: fix
    text: >-
      If only the API server certificates have expired, reboot one node[[ at a time]] so that Talos issues new
      certificates
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        text: >-
          If only the API server certificates have expired, reboot one node[[ at a time]] so that Talos issues new
          certificates (use its console or hypervisor).
        stops: node
  talos-replace-kubernetes-ca:
    kind: fix
    text: >-
      If the Kubernetes CA has expired, replace it manually in the machine configuration, under {cluster.ca}.
      {command} does not work with an expired CA.
    command: talosctl rotate-ca
  check-certificates:
    kind: inspect
    text: On a control plane node, check which certificates have expired
    command: kubeadm certs check-expiration
    needs: [shell]
    variants:
      - when: [k3s-or-rke2]
        text: "On a server node, as root, check which certificates have expired: `$ {binary} certificate check`."
      - when: [k0s]
        text: On a controller node, as root, check whether the CA has expired
        command: openssl x509 -noout -enddate -in /var/lib/k0s/pki/ca.crt
      - unless: [talos, kubeadm]
        text: On a control plane node, check the expiry dates of the control plane certificates and their CAs.
  renew-all-certificates:
    kind: fix
    text: If the CAs are still valid, run {command} on every control plane node.
    command: kubeadm certs renew all
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: renew-etcd-certificates }
  talos-reboot-for-expired-certificate:
    kind: fix
    text: Reboot {node} so that Talos issues a new certificate
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        text: Reboot {node} so that Talos issues a new certificate (use its console or hypervisor).
        stops: node
  talos-reboot-for-future-certificate:
    kind: fix
    text: If the clock is correct, reboot {node} so that Talos issues a new certificate
    command: talosctl -n {address} reboot
    needs: [talos-api]
    stops: node
    variants:
      - when: [node-access-down]
        text: >-
          If the clock is correct, reboot {node} so that Talos issues a new certificate (use its console or hypervisor).
        stops: node
  correct-clock:
    kind: fix
    text: Correct the system clock and the hardware clock on {node}.
  talos-check-controller-manager-logs:
    kind: inspect
    text: Check the kube-controller-manager logs on {node}
    command: talosctl -n {address} logs {cri} kube-system/kube-controller-manager-{node}:kube-controller-manager
    needs: [talos-api]
  talos-find-controller-manager-logs:
    kind: inspect
    text: >-
      Find the kube-controller-manager container ID: {command}. Then check its logs: `$ talosctl -n {any} logs {cri} ID`.
    command: talosctl -n {any} containers {cri}
    needs: [any-talos-api]
  talos-restart-hung-controller:
    kind: fix
    actions: [restart-container kube-controller-manager, restart-container kube-scheduler]
    text: If the container is running but hangs, restart it
    command: talosctl -n {any} restart {cri} ID
    needs: [any-talos-api]
  find-controller-manager-logs:
    kind: inspect
    text: >-
      On each control plane node, as root, look for exited containers: {command}. Then check the logs: `$ crictl logs
      --tail 50 $(crictl ps -l -q --name '^kube-controller-manager$' --label io.kubernetes.pod.namespace=kube-system)`.
    command: crictl ps -a --name '^kube-controller-manager$' --label io.kubernetes.pod.namespace=kube-system
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: check-controller-manager-logs }
  restart-hung-controller:
    kind: fix
    actions: [restart-container kube-controller-manager, restart-container kube-scheduler]
    intro: >-
      If the pod is in CrashLoopBackOff after you fix the cause, restart the kubelet to reset the backoff: `$ systemctl
      restart kubelet`.
    text: If the container is running but hangs, stop it, and the kubelet starts a new one.
    needs: [shell]
    variants:
      - { unless: [kubeadm], use: reset-backoff }
      - { unless: [talos, kubeadm], use: reset-backoff }
  talos-check-scheduler-logs:
    kind: inspect
    text: Check the kube-scheduler logs on {node}
    command: talosctl -n {address} logs {cri} kube-system/kube-scheduler-{node}:kube-scheduler
    needs: [talos-api]
  talos-find-scheduler-logs:
    kind: inspect
    text: "Find the kube-scheduler container ID: {command}. Then check its logs: `$ talosctl -n {any} logs {cri} ID`."
    command: talosctl -n {any} containers {cri}
    needs: [any-talos-api]
  find-scheduler-logs:
    kind: inspect
    text: >-
      On each control plane node, as root, look for exited containers: {command}. Then check the logs: `$ crictl logs
      --tail 50 $(crictl ps -l -q --name '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system)`.
    command: crictl ps -a --name '^kube-scheduler$' --label io.kubernetes.pod.namespace=kube-system
    needs: [shell]
    variants:
      - { unless: [talos, kubeadm], use: check-scheduler-logs }
