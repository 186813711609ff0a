summary: kube-vip's manifest on the holder is removed, and its process is killed before it can remove the address.
prepare:
  - cp2 cp3: stop_kube_vip
  - cp1: retry holds_vip
  - cp2 cp3: restore_kube_vip
inject:
  cp1: pid=$(container_pid kube-vip); kill -STOP $pid; rm $manifest; kill -KILL $pid
verify:
  cp1: has_no_kube_vip && holds_vip
undo:
  cp1: restore_kube_vip
expect:
  state: risk
  root: [vip-assigned-twice, vip-split, kube-vip-down]
  findings: kube-vip-down cp1
  shows: 'On cp1, .*ip address del 192.0.2.100/32 dev eth0'
never-detects: vip-flapping
