summary: kube-vip crashes on both standbys, while the holder works.
prepare:
  - cp2 cp3: stop_kube_vip
  - cp1: retry holds_vip
  - cp2 cp3: restore_kube_vip
inject:
  cp2 cp3: "stop_kube_vip; start_kube_vip 's/value: eth0/value: ens192/'"
verify:
  cp2 cp3: container_logged kube-vip 'is not valid interface'
undo:
  - ops: "! defib preflight cp1"
  - cp2 cp3: restore_kube_vip
expect:
  state: risk
  root: kube-vip-down
  findings: [kube-vip-down cp2, kube-vip-down cp3, vip-cannot-fail-over]
  shows: the VIP cannot fail over
