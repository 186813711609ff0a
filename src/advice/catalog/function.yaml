# The steps for components that respond but do not do their job, and for nodes that disagree.

findings:
  apiserver-cannot-decrypt: [restore-encryption-keys, restart-apiserver-after-fix]
  admission-webhook-failing: [restore-webhook]
  apiserver-webhook-calls-failing: [check-webhook-backend]
  apiserver-requests-failing:
    - when: [talos]
      steps: [talos-check-apiserver-logs]
    - steps: [check-apiserver-logs]
  apiserver-kubelet-calls-failing: [check-kubelet-access]
  apiserver-overloaded: [find-busiest-client, check-slow-dependencies]
  service-account-keys-differ: [restore-service-account-key, restart-apiserver-after-fix]
  token-flags-differ: [align-token-flags]
  config-not-applied: [apply-intended-config]
  config-differs: [align-config]
  certificate-file-invalid: [replace-invalid-certificate]
  hostname-changed: [restore-hostname]
  machine-cpu-short: [relieve-cpu]
  machine-limit-reached: [free-kernel-resource]
  packet-loss: [check-lossy-link]
  observer-packet-loss: [check-path-from-defib]
  vip-assigned-twice:
    - when: [talos]
      steps: [talos-list-vip-holders, check-vip-holder-connectivity]
    - when: [stale-holder-known]
      steps: [remove-stale-vip]
    - steps: [list-vip-holders, check-vrrp, remove-stale-vip]

steps:
  restore-encryption-keys:
    text: >-
      Add the missing key to the encryption configuration on {node}[[, from a node that has it]], or repair its KMS
      plugin. Remove no key, and do not delete the encrypted data.
    variants:
      - when: [talos]
        text: >-
          In the machine configuration of {node}, put the key that encrypted the data in
          {cluster.secretboxEncryptionSecret}. Keep a copy of the current key, and do not delete the encrypted data.
  restart-apiserver-after-fix:
    text: Then restart the API server on {node}, which reads the keys only when it starts.
    stops: apiserver
    variants:
      - { when: [talos], omit: true }
      - { when: [k3s-or-rke2], omit: true }
      - { when: [k0s], omit: true }
  restore-webhook:
    intro: Restore the webhook's backend, or remove the webhook until its backend works.
    text: To find its configuration, list the webhooks
    command: kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations
    needs: [any-apiserver]
  check-webhook-backend:
    kind: inspect
    text: Check that the webhook at that address is running, and that {node} can reach it and trusts its certificate.
  check-kubelet-access:
    kind: inspect
    text: >-
      Read any pod's logs with kubectl to see the error. Check that {node} reaches the kubelets on port 10250, and that
      they accept the API server's kubelet client certificate.
  restore-service-account-key:
    text: >-
      Back up the service account key pair on {node}, and replace it with the pair that signed the tokens in use.
      To rotate it, first add the new public key on every node.
    variants:
      - when: [talos]
        text: >-
          In the machine configuration of {node}, set {cluster.serviceAccount.key} to the key that signed the tokens
          in use. Keep a copy of the current key.
  align-token-flags:
    text: >-
      Set that API server flag on {node} to the value that the tokens in use have. To change it, first add the new value
      on every node.
  apply-intended-config:
    text: >-
      On {node}, move any copy out of the manifest directory, and check that the remaining files are what you intend.
      The kubelet may then restart that pod.
    stops: etcd
    variants:
      - when: [talos]
        text: Correct or remove that setting in the machine configuration of {node}. Until then, do not reboot it.
  align-config:
    text: Find out which side is right, and correct the other before it restarts. Never replace a CA without a backup.
  replace-invalid-certificate:
    text: >-
      Before anything restarts on {node}, restore the matching files from a backup, or issue the certificate again from
      the cluster's CA.
  restore-hostname:
    text: >-
      Restore the hostname of {node} before its kubelet restarts. If another machine has taken its address, correct
      that instead.
  relieve-cpu:
    text: >-
      On {node}, stop or limit the processes that use the most CPU, or raise the CPU limit. Do not restart etcd, because
      that adds load.
  free-kernel-resource:
    text: >-
      On {node}, find what uses that resource, such as many small files or a process leak. Stop it, or raise the limit.
  check-lossy-link:
    kind: inspect
    text: >-
      Test the MTU from another host: {command}. On {node}, check the network interface for errors and drops, and the
      firewall for rate limits. Then check the cable, the bond and the switch port. Restarts do not help.
    command: ping -M do -s {ping-size} {address}
  check-path-from-defib:
    kind: inspect
    text: >-
      Check the network path between defib's host and the nodes, and its MTU: {command}. Other clients on that path are
      affected too.
    command: ping -M do -s {ping-size} {any}
