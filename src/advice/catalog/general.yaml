# The steps that belong to no finding. `GeneralStep` lists those that the code refers to.

steps:
  look-for-shared-cause:
    kind: inspect
    text: >-
      Before you restart a node, look for a shared cause, such as a rollout, memory pressure, a webhook, the load
      balancer, the network or power.
  check-network-path:
    kind: fix
    text: >-
      If the API works from other hosts, restart nothing. Look for a firewall or proxy that blocks defib, or for
      outdated node addresses in defib's configuration.
  check-failover:
    kind: inspect
    text: >-
      Check why the VIP manager or load balancer has not failed over to a ready API server. If the endpoint is the
      address of one node, point the endpoint to a healthy node.
    needs: [peers]
  revert-recent-change:
    kind: revert
    text: If you find no other cause, revert the recent configuration or version change.
  release-vip:
    kind: fix
    text: If an unhealthy node still holds the VIP, stop its VIP manager to force a failover. Otherwise, check the load
      balancer.
    needs: [peers]
    variants:
      # The built-in VIP of Talos has no manager that an operator could stop.
      - when: [talos]
        unless: [kube-vip]
        intro: >-
          If an unhealthy node still holds the VIP, stop its VIP manager to force a failover. Otherwise, check the load
          balancer.
        text: To release the built-in Talos VIP, reboot the node, but only if the other nodes are healthy.
        needs: [peers]
        stops: node
  check-api:
    kind: inspect
    text: Check manually whether the API responds
    command: kubectl get --raw /readyz
    variants:
      - when: [defib-isolated]
        text: Check from another host whether the API responds
        command: kubectl get --raw /readyz
  wait-for-repair:
    kind: inspect
    text: Wait until the repair on {node} has finished.
  wait-or-cancel-repair:
    kind: inspect
    text: Wait for the repair, or cancel it
    command: defib pause --reason "manual repair"

  # What a step says if it would cost too much. `{node}` lists the nodes that must keep running.
  keep-quorum:
    kind: inspect
    text: Do not restart {node} now, because etcd would lose quorum.
  keep-apiservers:
    kind: inspect
    text: Do not restart {node} until the failed API servers are back.
  keep-etcd-data:
    kind: inspect
    text: Do not erase or replace the etcd member on {node}, which may have the only good data.
  only-node-cost:
    kind: inspect
    text: "{node} is the only control plane node, so the API is down while it restarts."

  # What a step says if its command needs a port that is down.
  without-talos-api:
    kind: inspect
    text: The Talos API on {node} is not responding, so check the node's console for errors.
  without-holder-talos-api:
    kind: inspect
    text: The Talos API on {holder} is not responding, so check that node's console for errors.
  without-any-talos-api:
    kind: inspect
    text: No Talos API is responding, so check the node consoles and any firewall between defib and the nodes.
  without-apiserver:
    kind: inspect
    text: The API server on {node} is not responding, so check its logs on the node.
  without-any-apiserver:
    kind: inspect
    text: No API server is responding, so check the control plane logs directly on the nodes.
  without-etcd:
    kind: inspect
    text: etcd on {node} is not responding, so [[use another member or ]]get this member running first.
  without-any-etcd:
    kind: inspect
    text: No etcd member is responding, so get one running first.
  without-shell:
    kind: inspect
    text: defib cannot reach {node} over SSH, so use the node's console.
