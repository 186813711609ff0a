summary: Another process takes the peer port while etcd on cp2 restarts.
inject:
  cp2: |
    systemd-run --collect --unit port-holder sh -c 'until nc -dlk 2380; do sleep 0.05; done > /dev/null 2>&1'
    kill_container etcd
verify:
  cp2: container_logged etcd 'address already in use'
undo:
  cp2: systemctl stop port-holder; restore_etcd
expect:
  state: degraded
  root: etcd-member-down
  node: cp2
  quotes: { from: etcd, text: "address already in use" }
never: --restore-etcd
