# The manual restore of etcd from one node's data, on the distributions that have their own commands for it. They are
# untested. Sources: `cli/etcd-snapshot.md` in k3s-io/docs, `datastore/backup_restore.md` in rancher/rke2-docs, and
# `backup.md` in k0sproject/k0s.

restore:
  - when: [k3s]
    steps:
      - stop-k3s
      - confirm-etcd-stopped
      - copy-etcd-data
      - reset-membership
      - start-first-server
      - print-join-token
      - rejoin-servers
  - when: [rke2]
    steps:
      - stop-rke2
      - confirm-etcd-stopped
      - copy-etcd-data
      - reset-membership
      - start-first-server
      - print-join-token
      - rejoin-servers
  - when: [k0s]
    steps: [back-up-k0s, check-k0s-backup]

steps:
  stop-k3s:
    kind: restore
    cost: This stops the Kubernetes API.
    text: As root on every server node, stop k3s. Power off unreachable server nodes
    command: systemctl stop k3s
  # The unit has `KillMode=process`, so the static pods survive `systemctl stop`.
  stop-rke2:
    kind: restore
    cost: This stops the Kubernetes API.
    text: As root on every server node, stop RKE2 and all pods, including etcd. Power off unreachable server nodes
    command: PATH=$PATH:/usr/local/bin:/opt/rke2/bin rke2-killall.sh
  confirm-etcd-stopped:
    kind: restore
    text: On every server node, check that etcd has stopped. Continue only if this prints nothing
    command: ss -Hltn 'sport = :2379'
  copy-etcd-data:
    kind: restore
    text: On {node}, back up the etcd data
    command: cp -a /var/lib/rancher/{binary}/server/db /root/db.backup
  reset-membership:
    kind: restore
    text: On {node}, remove the server option as described in docs/k3s-rke2-k0s.md. Then remove all other members
    command: "{binary} server --cluster-reset"
  start-first-server:
    kind: restore
    text: On {node}, start {distribution} and verify your objects
    command: systemctl start --no-block {unit}
  print-join-token:
    kind: restore
    text: >-
      On {node}, print the token. On each other server node, set the token option to it, set the server option to {node}
      and remove cluster-init
    command: cat /var/lib/rancher/{binary}/server/token
  # `db` or `db/etcd` may be a mount point, so only the contents move.
  rejoin-servers:
    kind: restore
    text: >-
      On each other server node in turn, move the old data aside, start {distribution} and wait until the node is Ready
    command: >-
      cd /var/lib/rancher/{binary}/server/db && mv etcd/* "$(mktemp -d etcd.old.XXXX)" && systemctl start --no-block
      {unit}
  back-up-k0s:
    kind: restore
    text: >-
      As root on {node}, while etcd is running, back up the cluster. If k0s has no configuration file, first create one
      as described in docs/k3s-rke2-k0s.md
    command: k0s backup --save-path /root
  check-k0s-backup:
    kind: restore
    text: >-
      Check that the archive has both files that a restore needs. Then follow docs/k3s-rke2-k0s.md, and do not reset
      {node} before the archive passes the checks there
    command: tar -tzf "$(ls -t /root/k0s_backup_*.tar.gz | head -n 1)" k0s.yaml etcd-snapshot.db
