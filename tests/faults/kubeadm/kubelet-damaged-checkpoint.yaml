summary: The kubelet on cp1 is restarted with a damaged state file of its CPU manager.
inject:
  cp1: echo damaged | replace_file /var/lib/kubelet/cpu_manager_state; restart_broken_unit kubelet
verify:
  cp1: unit_is_down kubelet
undo:
  cp1: restore_unit kubelet
expect:
  state: degraded
  root: kubelet-down
  node: cp1
  quotes: { from: kubelet, text: "could not restore state from checkpoint|cpu_manager_state" }
actions: start-kubelet cp1
