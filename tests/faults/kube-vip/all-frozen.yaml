summary: Every kube-vip hangs. The VIP still works, but nothing renews its lease.
inject:
  all: signal_kube_vip STOP
verify:
  all: is_frozen
undo:
  - ops: "! defib preflight cp1"
  - all: restore_kube_vip
expect:
  state: risk
  root: kube-vip-stuck
  shows: [the VIP cannot fail over, 'runs, but has not renewed its lease']
