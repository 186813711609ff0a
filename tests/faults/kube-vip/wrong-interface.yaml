summary: Every manifest names an interface that the nodes do not have.
inject:
  all: "stop_kube_vip; start_kube_vip 's/value: eth0/value: ens192/'"
verify:
  cp3: container_logged kube-vip 'is not valid interface' && vip_is_down
undo:
  all: restore_kube_vip
expect:
  state: outage
  root: kube-vip-down
  quotes: { from: kube-vip, text: ens192 is not valid interface }
  shows: ^next .*vip_interface
