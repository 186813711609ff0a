# The steps for findings about the control plane endpoint.

findings:
  vip-split:
    - when: [talos]
      steps: [talos-list-vip-holders, check-vip-holder-connectivity]
    - steps: [list-vip-holders, check-vrrp, remove-stale-vip]
  load-balancer-down:
    - when: [vip-missing-from-certificate]
      steps: [bypass-vip, add-vip-to-certificate]
    - steps: [bypass-vip, check-load-balancer, check-endpoint-target]
  vip-lost:
    - when: [vip-missing-from-certificate]
      steps: [bypass-vip, add-vip-to-certificate]
    - when: [foreign-server-at-vip]
      steps: [bypass-vip, find-foreign-vip-host]
    - when: [vip-accepts-but-hangs]
      steps: [bypass-vip, check-stalled-vip-path]
    - when: [vip-holder-ready]
      steps: [bypass-vip, check-vip-route, announce-vip]
    - when: [talos, kube-vip-failing]
      steps: [talos-check-kube-vip-logs, interpret-vip-logs, bypass-vip]
    - when: [kube-vip-failing]
      steps: [check-vip-manager-logs, interpret-vip-logs, bypass-vip]
    - when: [talos, no-vip-holder]
      steps: [bypass-vip, talos-check-vip-logs, restart-vip-manager]
    - when: [no-vip-holder]
      steps: [bypass-vip, check-vip-manager-logs, restart-vip-manager]
    - when: [talos]
      steps: [bypass-vip, talos-find-vip-holder, talos-check-vip-holder]
    - steps: [bypass-vip, find-vip-holder, check-vip-manager-logs]
  kube-vip-down:
    - when: [talos]
      steps: [talos-check-kube-vip-logs, correct-kube-vip, forget-kube-vip]
    - when: [stale-holder-known]
      steps: [remove-stale-vip, check-vip-manager-logs, correct-kube-vip]
    - when: [kubeadm]
      steps: [check-vip-manager-logs, correct-kube-vip, reset-backoff]
    - steps: [check-vip-manager-logs, correct-kube-vip, forget-kube-vip]
  kube-vip-denied: [restore-kube-vip-role, renew-kube-vip-credential]
  kube-vip-stuck: [restart-stuck-kube-vip]
  kube-vip-lease-short: [lengthen-kube-vip-lease]
  vip-cannot-fail-over:
    - when: [kube-vip]
      steps: [keep-vip-holder, correct-kube-vip, forget-kube-vip]
    - steps: [keep-vip-holder, add-vip-to-every-node]
  vip-hidden: [check-vip-from-other-host, check-path-to-vip]
  vip-refuses: [bypass-vip, check-vip-backend]
  vip-on-sick-node:
    - when: [talos]
      steps: [bypass-vip, talos-release-vip, talos-restart-kube-vip]
    - steps: [bypass-vip, list-vip-holders, fail-over-vip]
  vip-flapping:
    - when: [talos, kube-vip-failing]
      steps: [talos-check-kube-vip-logs, interpret-vip-logs, bypass-vip]
    - when: [kube-vip-failing]
      steps: [check-vip-manager-logs, interpret-vip-logs, bypass-vip]
    - when: [talos]
      steps: [talos-check-vip-logs, interpret-vip-logs]
    - steps: [check-vip-manager-logs, interpret-vip-logs]

steps:
  talos-list-vip-holders:
    kind: inspect
    text: Check which nodes hold the VIP
    command: talosctl -n {addresses} get addresses | grep -F ' {vip-address}/'
    needs: [any-talos-api]
  check-vip-holder-connectivity:
    kind: inspect
    text: Check that the nodes that hold the VIP can reach etcd and each other's API servers.
  list-vip-holders:
    kind: inspect
    text: Look for the VIP on each control plane node
    command: ip address | grep -F ' {vip-address}/'
  check-vrrp:
    kind: inspect
    text: If you use keepalived, check that VRRP traffic passes between the nodes
    command: tcpdump -ni any proto 112
    needs: [peers]
    variants:
      - { when: [kube-vip], omit: true }
  remove-stale-vip:
    kind: inspect
    actions: [remove-vip]
    intro: "If you use kube-vip, find the lease holder: `$ kubectl -n kube-system get lease plndr-cp-lock`."
    text: Remove the VIP from the other node.
    needs: [peers]
    variants:
      - { when: [keepalived], omit: true }
      - when: [stale-holder-known]
        text: On {stale-holder}, remove the address, as root
        command: ip address del {vip-address}/{vip-bits} dev {vip-interface}
        note: If kube-vip runs there, restart it.
        needs: [peers]
  correct-kube-vip:
    kind: fix
    text: >-
      Check that every control plane node has kube-vip's static pod or DaemonSet pod, with an image that exists and a
      `vip_interface` that the node has.
  forget-kube-vip:
    kind: inspect
    if-cause-unknown: true
    text: If kube-vip no longer manages the VIP, set `vip-provider` in defib.yaml.
  restore-kube-vip-role:
    kind: fix
    text: >-
      For "forbidden", restore the ClusterRoleBinding of the user in the log. A DaemonSet has its own. For
      `kubernetes-admin`, this gives every copy of `admin.conf` full access again. Unless the binding was deleted to
      revoke one, run it on the node that has `super-admin.conf`, as root
    command: >-
      kubectl --kubeconfig /etc/kubernetes/super-admin.conf -s https://{ready}:{port} create clusterrolebinding
      kubeadm:cluster-admins --clusterrole cluster-admin --group kubeadm:cluster-admins
    needs: [any-apiserver]
    variants:
      - unless: [kubeadm]
        text: For "forbidden", restore the ClusterRole and the ClusterRoleBinding of kube-vip's service account.
  renew-kube-vip-credential:
    kind: fix
    text: >-
      For "Unauthorized", renew kube-vip's credential if it has expired. Then restart kube-vip, which reads it only once.
  restart-stuck-kube-vip:
    kind: fix
    actions: [restart-container kube-vip]
    text: Restart kube-vip on each affected node, as root, and on the holder of a working VIP last
    command: >-
      crictl stop --timeout 2 $(crictl ps -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)
    needs: [shell]
    variants:
      - unless: [kubeadm]
        text: Restart the kube-vip container on each affected node, and on the holder of a working VIP last.
  lengthen-kube-vip-lease:
    kind: fix
    text: >-
      In kube-vip's manifest, set `vip_leaseduration` to 15, `vip_renewdeadline` to 10 and `vip_retryperiod` to 2, one
      node at a time. The VIP then takes 15 s to leave a node that has failed.
  keep-vip-holder:
    kind: inspect
    text: Do not restart the node that holds the VIP until another node can take it.
  add-vip-to-every-node:
    kind: fix
    text: Configure the VIP on every control plane node, and check that its manager runs there.
  bypass-vip:
    kind: inspect
    text: As a workaround, connect directly to a control plane node
    command: kubectl -s https://{ready}:{port} get nodes
    needs: [any-apiserver]
  add-vip-to-certificate:
    kind: fix
    text: Add {vip} to the SANs of the API server certificates, and reissue them.
  check-load-balancer:
    kind: inspect
    actions: [restart-service haproxy]
    intro: >-
      Check the load balancer and its backends. For HAProxy and keepalived, run this on each load balancer host:
      `$ systemctl status haproxy keepalived`.
    text: If HAProxy hangs, restart it
    command: systemctl restart haproxy
    needs: [shell]
  check-endpoint-target:
    kind: inspect
    text: Check that the control plane endpoint ({vip}) still points to the load balancer.
  find-foreign-vip-host:
    kind: inspect
    text: >-
      Look up the MAC address of {vip} to find the host that uses it. If that host is your load balancer, check its
      proxy. If a worker, a LoadBalancer Service or another device has the address, remove the address from that host.
  check-stalled-vip-path:
    kind: inspect
    text: >-
      Connections to {vip} open but carry no data. If the endpoint is a proxy, check its backends and connection limit.
      Otherwise, look for asymmetric routing, a stateful firewall or a wrong MTU on the path.
  check-vip-route:
    kind: inspect
    text: >-
      Check that the VIP is on the right interface, and that the router's ARP entry or BGP route for {vip} points to the
      node that holds the VIP. If both are correct, look for a firewall or anti-spoofing rule.
  announce-vip:
    kind: fix
    actions: [announce-vip]
    text: >-
      If the ARP entry is stale, clear it on the router, or restart the VIP manager on the node that holds the VIP so
      that it announces the address again.
  talos-check-kube-vip-logs:
    kind: inspect
    text: "Find a kube-vip container ID: {command}. Then check its logs: `$ talosctl -n {address} logs {cri} ID`."
    command: talosctl -n {addresses} containers {cri}
    needs: [any-talos-api, talos-api]
  interpret-vip-logs:
    kind: revert
    text: >-
      If the logs show a panic or a startup error, fix the configuration or roll back the version. If they show election
      timeouts, look for a slow etcd disk, a slow API server or packet loss, and increase the lease duration.
  check-vip-manager-logs:
    kind: inspect
    text: >-
      Check the logs of the VIP manager. For keepalived, run {command}. For kube-vip, run `$ crictl logs --tail 50
      $(crictl ps -l -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.
    command: journalctl -u keepalived -n 50
    needs: [shell]
    variants:
      - when: [k3s, keepalived]
        text: Check the logs of keepalived
        command: journalctl -u keepalived -n 50
        needs: [shell]
      - when: [k3s, kube-vip]
        text: >-
          Check the logs of kube-vip: `$ k3s crictl logs --tail 50 $(k3s crictl ps -l -q --name '^kube-vip$' --label
          io.kubernetes.pod.namespace=kube-system)`.
        needs: [shell]
      - when: [k3s]
        text: >-
          Check the logs of the VIP manager. For keepalived, run {command}. For kube-vip, run `$ k3s crictl logs --tail
          50 $(k3s crictl ps -l -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.
        command: journalctl -u keepalived -n 50
        needs: [shell]
      - when: [rke2, keepalived]
        text: Check the logs of keepalived
        command: journalctl -u keepalived -n 50
        needs: [shell]
      - when: [rke2, kube-vip]
        text: Check the logs of kube-vip
        command: tail -n 50 /var/log/pods/kube-system_kube-vip-*/kube-vip/*.log
        needs: [shell]
      - when: [rke2]
        text: >-
          Check the logs of the VIP manager. For keepalived, run {command}. For kube-vip, run `$ tail -n 50
          /var/log/pods/kube-system_kube-vip-*/kube-vip/*.log`.
        command: journalctl -u keepalived -n 50
        needs: [shell]
      - when: [k0s]
        text: Check the logs of the VIP manager. For the load balancing built into k0s, run {command}.
        command: journalctl -u k0scontroller -n 5000 --no-pager | grep component=keepalived | tail -n 50
        needs: [shell]
      - unless: [talos, kubeadm]
        text: Check the logs of the VIP manager, such as kube-vip or keepalived.
      - when: [keepalived]
        text: Check the logs of keepalived
        command: journalctl -u keepalived -n 50
        needs: [shell]
      - when: [kube-vip]
        text: Check the logs of kube-vip
        command: >-
          crictl logs --tail 50 $(crictl ps -l -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)
        needs: [shell]
  talos-check-vip-logs:
    kind: inspect
    text: Check the kube-vip logs or, for the built-in Talos VIP, run {command}.
    command: talosctl -n {addresses} logs controller-runtime
    needs: [any-talos-api]
  restart-vip-manager:
    kind: inspect
    actions: [restart-service keepalived, restart-container kube-vip]
    intro: Check that the VIP is configured for an interface that exists and that no Service uses the same address.
    text: Then restart the VIP manager. If the endpoint is a load balancer, check the load balancer instead.
  talos-find-vip-holder:
    kind: inspect
    text: Check which node holds the VIP
    command: talosctl -n {addresses} get addresses | grep -F ' {vip-address}/'
    needs: [any-talos-api]
  talos-check-vip-holder:
    kind: inspect
    intro: If a node holds the VIP, check that node's network.
    text: If none does, check the kube-vip logs or, for the built-in Talos VIP, run {command}.
    command: talosctl -n {addresses} logs controller-runtime
    needs: [any-talos-api]
  find-vip-holder:
    kind: inspect
    text: >-
      Look for the VIP on each control plane node: {command}. If no node holds the VIP, restart the VIP manager or check
      the external load balancer. Otherwise, check the router's ARP entry.
    command: ip address | grep -F ' {vip-address}/'
  check-vip-from-other-host:
    kind: inspect
    text: From another host, check whether the VIP is reachable
    command: kubectl -s https://{vip}:{vip-port} get nodes
    needs: [any-apiserver]
  check-path-to-vip:
    kind: inspect
    text: Check the network and firewall rules between defib's host and the node that holds the VIP.
  check-vip-backend:
    kind: inspect
    text: Check whether the API servers are overloaded. If a proxy listens on the VIP, check the proxy.
  talos-release-vip:
    kind: fix
    actions: [restart-service kubelet]
    text: If you use the Talos VIP, restart the kubelet on the node that holds the VIP
    command: talosctl -n {holder} service kubelet restart
    note: If the VIP does not move, repeat the command once.
    needs: [holder-talos-api]
    variants:
      - { when: [kube-vip], omit: true }
  talos-restart-kube-vip:
    kind: inspect
    actions: [restart-container kube-vip]
    text: >-
      If you use kube-vip, find its container ID on the node that holds the VIP: {command}. Then restart the container:
      `$ talosctl -n {holder} restart {cri} ID`.
    command: talosctl -n {holder} containers {cri}
    needs: [holder-talos-api]
    variants:
      - { when: [talos-vip], omit: true }
  fail-over-vip:
    kind: fix
    text: >-
      On the node that holds the VIP, force a failover. For keepalived, run {command}, and start it again once the
      node's API server is ready. For kube-vip, run `$ crictl stop --timeout 10 $(crictl ps -q --name '^kube-vip$'
      --label io.kubernetes.pod.namespace=kube-system)`.
    command: systemctl stop keepalived
    needs: [shell]
    variants:
      - when: [k3s, keepalived]
        text: >-
          On the node that holds the VIP, force a failover: {command}, and start it again once the node's API server is
          ready.
        command: systemctl stop keepalived
        needs: [shell]
      - when: [k3s, kube-vip]
        text: >-
          On the node that holds the VIP, force a failover: `$ k3s crictl stop --timeout 10 $(k3s crictl ps -q --name
          '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.
        needs: [shell]
      - when: [k3s]
        text: >-
          On the node that holds the VIP, force a failover. For keepalived, run {command}, and start it again once the
          node's API server is ready. For kube-vip, run `$ k3s crictl stop --timeout 10 $(k3s crictl ps -q --name
          '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.
        command: systemctl stop keepalived
        needs: [shell]
      - when: [rke2, keepalived]
        text: >-
          On the node that holds the VIP, force a failover: {command}, and start it again once the node's API server is
          ready.
        command: systemctl stop keepalived
        needs: [shell]
      - when: [rke2, kube-vip]
        text: On the node that holds the VIP, force a failover
        command: >-
          export PATH=$PATH:/var/lib/rancher/rke2/bin CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml;
          crictl stop --timeout 10 $(crictl ps -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)
        needs: [shell]
      - when: [rke2]
        text: >-
          On the node that holds the VIP, force a failover. For keepalived, run {command}, and start it again once the
          node's API server is ready. For kube-vip, run `$ export PATH=$PATH:/var/lib/rancher/rke2/bin
          CRI_CONFIG_FILE=/var/lib/rancher/rke2/agent/etc/crictl.yaml; crictl stop --timeout 10 $(crictl ps -q --name
          '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)`.
        command: systemctl stop keepalived
        needs: [shell]
      - unless: [talos, kubeadm]
        text: On the node that holds the VIP, force a failover in the VIP manager, such as kube-vip or keepalived.
      - when: [keepalived]
        text: >-
          On the node that holds the VIP, force a failover: {command}, and start it again once the node's API server is
          ready.
        command: systemctl stop keepalived
        needs: [shell]
      - when: [kube-vip]
        text: On the node that holds the VIP, force a failover
        command: >-
          crictl stop --timeout 10 $(crictl ps -q --name '^kube-vip$' --label io.kubernetes.pod.namespace=kube-system)
        needs: [shell]
