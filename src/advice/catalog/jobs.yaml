# The steps for a control plane that does not do one of its jobs.

findings:
  apiserver-connections-failing:
    - when: [talos]
      steps: [check-firewall-for-new-connections, talos-check-apiserver-logs]
    - steps: [check-firewall-for-new-connections, check-apiserver-logs]
  etcd-connections-failing: [check-firewall-for-new-connections]
  address-taken: [free-node-address]
  tokens-rejected: [accept-earlier-tokens]
  writes-failing:
    - when: [talos]
      steps: [fix-refused-write, talos-check-apiserver-logs]
    - steps: [fix-refused-write, check-apiserver-logs]
  api-unavailable: [restore-aggregated-api]
  controller-manager-denied: [restore-controller-manager-role]
  pods-not-created:
    - when: [talos]
      steps: [check-controller-manager-setup, talos-find-controller-manager-logs]
    - steps: [check-controller-manager-setup, find-controller-manager-logs]
  scheduler-denied: [restore-scheduler-role]
  pods-not-scheduled:
    - when: [talos]
      steps: [check-scheduler-setup, talos-find-scheduler-logs]
    - steps: [check-scheduler-setup, find-scheduler-logs]

steps:
  check-firewall-for-new-connections:
    kind: inspect
    if-cause-unknown: true
    text: >-
      After a TLS error, check the server's certificate on {node}. Otherwise, check that it listens and can open files,
      and the firewall there and on the path from defib's host. Restart nothing that still works: it could not connect
      again.
  free-node-address:
    text: >-
      Find out which other machine has the address {address}, and remove it from that machine's network configuration.
      If none has, issue {node} a certificate of its own. Do not accept a new SSH host key for {node}.
  accept-earlier-tokens:
    text: >-
      If a policy refuses new tokens, correct it. Otherwise, make the API server on {node} accept the earlier issuer,
      audience and key again. `--service-account-issuer` and `--service-account-key-file` can be repeated, and
      `--api-audiences` is a list. If new tokens are rejected, check those flags, the signing key and the node's clock.
      After a revert, restart the pods that got a token in between.
    variants:
      - when: [talos]
        text: >-
          Revert the cluster endpoint or the service account key in the machine configuration of {node}, or accept the
          earlier issuer as well: with `accepted.issuers` in `KubeServiceAccountConfig`, or else with the API server's
          `service-account-issuer` and `api-audiences` arguments. If new tokens fail, check the policy that the error
          names, or the node's clock. After a revert, restart the pods that got a token in between.
  fix-refused-write:
    text: Correct the policy, quota, role or flag that the error names, or revert the change that preceded it.
  restore-aggregated-api:
    intro: Restore the service behind that APIService. If it was uninstalled, delete the APIService.
    text: To see its service and the error, list them
    command: kubectl get apiservices
    needs: [any-apiserver]
  restore-controller-manager-role:
    intro: >-
      Restore the RBAC role or ClusterRoleBinding for the user that the error names. For "Unauthorized", correct the
      controller manager's credential.
    text: To see which default bindings exist, list them
    command: kubectl get clusterrolebindings -l kubernetes.io/bootstrapping=rbac-defaults
    needs: [any-apiserver]
  restore-scheduler-role:
    intro: >-
      Restore the RBAC ClusterRole and ClusterRoleBinding `system:kube-scheduler`. For "Unauthorized", correct the
      scheduler's credential.
    text: To see what the scheduler may do, run
    command: kubectl auth can-i --list --as system:kube-scheduler
    needs: [any-apiserver]
  check-controller-manager-setup:
    kind: inspect
    intro: Check the controller manager's `--controllers` flag, its kubeconfig, its rate limits and its RBAC roles.
    text: To see which instance is active, run
    command: kubectl -n kube-system get lease kube-controller-manager
    needs: [any-apiserver]
  check-scheduler-setup:
    kind: inspect
    intro: Check the scheduler's profiles and extenders, its kubeconfig, its rate limits and its RBAC role.
    text: To see which instance is active, run
    command: kubectl -n kube-system get lease kube-scheduler
    needs: [any-apiserver]
