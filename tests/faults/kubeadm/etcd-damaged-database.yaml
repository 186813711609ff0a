summary: The database file of etcd on cp3 is overwritten.
inject:
  cp3: |
    # The backup is consistent only if etcd writes nothing during or after it.
    pid=$(container_pid etcd); kill -STOP $pid
    head -c 1M /dev/urandom | replace_file /var/lib/etcd/member/snap/db; kill -KILL $pid
verify:
  cp3: container_logged etcd 'invalid database|failed to open database'
undo:
  cp3: restore_etcd
expect:
  state: degraded
  root: [etcd-member-down, etcd-corrupt]
  node: cp3
  quotes: { from: etcd, text: "invalid database|failed to open database" }
never: --restore-etcd
