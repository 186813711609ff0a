# The steps for findings about defib itself.

findings:
  observer-isolated: [check-defib-network]
  observer-overloaded: [check-defib-load]
  credential-expiring:
    - when: [talos]
      steps: [talos-issue-certificate, issue-certificates, replace-expiring-credentials]
    - steps: [renew-kubernetes-credential, issue-credentials-on-node, restart-defib-after-renewal]
  credentials-refused:
    - when: [talos]
      steps: [talos-issue-accepted-certificate, issue-certificates, replace-rejected-credentials]
    - steps: [renew-kubernetes-credential, issue-credentials-on-node, restart-defib-and-check-clock]
  trust-mismatch:
    - when: [talos, talos-credential]
      steps: [update-trusted-ca, talos-follow-ca-rotation, check-defib-clock]
    - steps: [update-trusted-ca, check-defib-clock]
  hypervisor-unusable: [check-proxmox-token, check-proxmox-connection, set-vm-id]
  fence-agent-unusable: [check-fence-agent]
  cluster-api-unusable: [check-cluster-api-access, match-machine-name]
  role-too-weak: [talos-issue-stronger-certificate]
  role-too-strong:
    - when: [talos]
      steps: [reduce-privileges, talos-issue-weaker-certificate, issue-weaker-certificate]
    - steps: [create-weaker-credential]
  talosconfig-uses-vip: [talos-set-endpoints]
  backup-stale: [take-snapshot, check-snapshot-history]
  backup-failed: [take-snapshot-to-see-error]
  backup-suspect: [list-backups, accept-backup]
  backup-upload-failed: [check-bucket]
  backup-unencrypted: [encrypt-backups, reload-config]
  backup-unusable: [replace-unusable-backup]
  safety-net-broken: [check-referenced-files, test-notifications]
  playbook-not-allowed: [check-config, reload-config]

steps:
  check-defib-network:
    kind: inspect
    text: >-
      Check the network on defib's host: {command}, then `ping` the gateway. Diagnosis resumes as soon as any target
      responds.
    command: ip route
  check-defib-load:
    kind: inspect
    text: >-
      Check the load on defib's host: {command}. Add CPU capacity, raise defib's CPU limit, or move other workloads off
      the host.
    command: top
  talos-issue-certificate:
    kind: fix
    text: Issue a new Talos certificate
    command: talosctl -n {any} config new new-config --roles=os:reader --crt-ttl 8760h
    note: If repairs are allowed, use `--roles=os:operator`.
    needs: [any-talos-api]
    variants:
      - { unless: [talos-credential], use: renew-kubernetes-credential }
  renew-kubernetes-credential:
    kind: fix
    text: Renew the Kubernetes certificate on defib's host, with an admin kubeconfig
    command: defib credentials renew
    variants:
      - when: [kubectl-credential]
        text: >-
          defib uses the credential in your kubeconfig. Renew that credential, or get a new kubeconfig for the cluster.
  issue-certificates:
    kind: fix
    text: Issue new Kubernetes and etcd certificates
    command: defib credentials issue --from controlplane.yaml --out pki --force
    variants:
      - { when: [kubectl-credential], omit: true }
  replace-expiring-credentials:
    kind: fix
    text: >-
      Replace the old credential files with the new ones. If defib runs as a service, restart it: {command}. If a CA is
      expiring, rotate the CA and then reissue defib's certificates.
    command: sudo systemctl restart defib
    variants:
      - { when: [kubectl-credential], omit: true }
  issue-credentials-on-node:
    kind: fix
    about: etcd
    text: >-
      For the etcd certificate, or if the API is down, issue new files on a control plane node, as root: {command}. Then
      replace the files on defib's host.
    command: >-
      cd /etc/kubernetes/pki && defib credentials issue --kubernetes ca.crt ca.key --etcd etcd/ca.crt etcd/ca.key --out
      ~/pki --force
    variants:
      - { when: [kubectl-credential], omit: true }
      - when: [k3s-or-rke2]
        text: >-
          For the etcd certificate, or if the API is down, issue new files on a server node, as root: {command}. Then
          replace the files on defib's host.
        command: >-
          cd /var/lib/rancher/{binary}/server/tls && defib credentials issue --kubernetes client-ca.crt client-ca.key
          --server-ca server-ca.crt --etcd etcd/server-ca.crt etcd/server-ca.key --out ~/pki --force
      - when: [k0s]
        text: >-
          If the API is down, issue new files on a controller node, as root: {command}. Then replace the files on
          defib's host.
        command: cd /var/lib/k0s/pki && defib credentials issue --kubernetes ca.crt ca.key --out ~/pki --force
      - unless: [talos, kubeadm]
        text: >-
          If the API is down, or if defib also has an etcd certificate, issue new files from the CAs (see {command}).
          Then replace the files on defib's host.
        command: defib credentials issue --help
  restart-defib-after-renewal:
    kind: fix
    text: >-
      If defib runs as a service, restart it: {command}. If a CA is expiring, rotate the CA and then reissue defib's
      certificates.
    command: sudo systemctl restart defib
    variants:
      - { when: [kubectl-credential], omit: true }
  talos-issue-accepted-certificate:
    kind: fix
    text: Issue a new Talos certificate
    command: talosctl -n {any} config new new-config --roles=os:reader --crt-ttl 8760h
    note: Use `--roles=os:operator` if defib runs repairs, or if the nodes run Talos 1.9.0-1.9.5 or 1.10.0.
    needs: [any-talos-api]
    variants:
      - { unless: [talos-credential], use: renew-kubernetes-credential }
  replace-rejected-credentials:
    kind: fix
    text: Replace the old credential files with the new ones. If defib runs as a service, restart it
    command: sudo systemctl restart defib
    variants:
      - { when: [kubectl-credential], omit: true }
  restart-defib-and-check-clock:
    kind: fix
    text: >-
      If defib runs as a service, restart it: {command}. If the new certificate is also rejected, check the clock on
      defib's host: `date`.
    command: sudo systemctl restart defib
    variants:
      - { when: [kubectl-credential], omit: true }
  update-trusted-ca:
    kind: fix
    text: >-
      If the cluster was rebuilt or its CA was rotated, give defib the new credentials and CA file. If only one node is
      affected, check whether another machine has taken its address.
  talos-follow-ca-rotation:
    kind: fix
    text: >-
      After `talosctl rotate-ca` for etcd or Kubernetes, issue new files with an admin talosconfig: {command}. defib
      cannot connect to a Talos API with an ML-DSA CA, which `--with-pqc` makes.
    command: talosctl -n {any} get machineconfig -o yaml | defib credentials issue --from /dev/stdin --out pki --force
  check-defib-clock:
    kind: inspect
    text: Check the clock on defib's host
    command: date
  check-proxmox-token:
    kind: inspect
    text: >-
      If Proxmox rejects a token, check the secret in the token file. If the secret is lost or a privilege is missing,
      run the commands printed by {command}.
    command: defib credentials proxmox
  check-proxmox-connection:
    kind: fix
    text: >-
      If the certificate is not trusted, add its CA or fingerprint under `hypervisors:` in defib.yaml. If no endpoint
      responds, allow TCP port 8006 from defib's host.
  set-vm-id:
    kind: fix
    text: >-
      If a VM is not found, set the node's VM ID in defib.yaml, for example `vm: 101`. To find the ID, run {command} on
      the host.
    command: qm list
  check-fence-agent:
    kind: fix
    text: >-
      Check the node's `fence` options in defib.yaml, and that they select the device of that machine. Do not switch the
      power through this device until it reports the right state.
  check-cluster-api-access:
    kind: inspect
    text: >-
      If the management cluster is healthy, check `cluster-api` in defib.yaml and the RBAC role of its user
      (docs/cluster-api.md).
  match-machine-name:
    kind: fix
    text: If a node has no matching Machine, set the node's name or address in defib.yaml to that of its Machine.
  talos-issue-stronger-certificate:
    kind: fix
    text: Issue a new certificate and replace the old one
    command: talosctl -n {any} config new new-config --roles=os:operator --crt-ttl 8760h
    needs: [any-talos-api]
    variants:
      - { unless: [talos-credential], omit: true }
  reduce-privileges:
    kind: fix
    text: Switch to a certificate with fewer privileges.
  talos-issue-weaker-certificate:
    kind: fix
    text: Issue a new Talos certificate
    command: talosctl -n {any} config new new-config --roles=os:operator --crt-ttl 8760h
    needs: [any-talos-api]
    variants:
      - { unless: [talos-credential], omit: true }
  issue-weaker-certificate:
    kind: fix
    text: Issue a new Kubernetes certificate
    command: defib credentials issue --from controlplane.yaml --out pki --force
    variants:
      - when: [kubectl-credential]
        text: Create a credential for defib
        command: defib init
  create-weaker-credential:
    kind: fix
    text: >-
      Create a credential with fewer privileges: {command}. If you already have a defib.yaml, run that command in an
      empty directory, and copy the credential and its `kubernetes` entry.
    command: defib init --no-talos
  talos-set-endpoints:
    kind: fix
    text: Use the node addresses as endpoints
    command: talosctl config endpoint ADDRESS ADDRESS ADDRESS
  take-snapshot:
    kind: fix
    text: Take a snapshot now
    command: defib snapshot
    needs: [any-etcd]
  check-snapshot-history:
    kind: inspect
    text: Check why the scheduled snapshots failed
    command: defib history
  take-snapshot-to-see-error:
    kind: fix
    text: Take a snapshot manually to see the error
    command: defib snapshot
    needs: [any-etcd]
  list-backups:
    kind: inspect
    text: Compare the backups, and find out what deleted the objects. defib keeps the last good backup
    command: defib snapshot --list
  accept-backup:
    kind: fix
    text: >-
      Only if you deleted the objects or rebuilt the cluster on purpose, accept the newest backup: {command}. The last
      good backup then expires like any other.
    command: defib snapshot --accept
  check-bucket:
    kind: inspect
    text: Check the bucket's address, key and permissions. The backups on this host are not affected
    command: defib snapshot --list
  encrypt-backups:
    kind: fix
    text: >-
      Create a key on your own computer: {command}. Add the public key that it prints to `snapshots`, as
      `encrypt-to: [age1...]`.
    command: age-keygen -o key.txt
  replace-unusable-backup:
    kind: inspect
    text: >-
      Check the disk and the clock of defib's host. Once {command} shows a recent good backup, delete the named files.
    command: defib snapshot --list
  check-referenced-files:
    kind: inspect
    text: Check the files referenced in defib.yaml
    command: defib config check
  test-notifications:
    kind: inspect
    text: Send a test notification to each receiver
    command: defib notify test
  check-config:
    kind: inspect
    text: See what to change in defib.yaml
    command: defib config check
  reload-config:
    kind: fix
    text: After editing defib.yaml, reload it
    command: defib reload
