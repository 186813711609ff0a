summary: The API server on the holder gets a removed flag. kube-vip gives up the VIP, and another node takes it.
prepare:
  - cp2 cp3: stop_kube_vip
  - cp1: retry holds_vip
  - cp2 cp3: restore_kube_vip
inject:
  cp1: edit_manifest kube-apiserver 's/^    - kube-apiserver$/&\n    - --insecure-port=0/'
verify:
  cp1: container_logged kube-apiserver 'unknown flag' && ! holds_vip && is_api_ready $VIP
undo:
  cp1: restore_pods kube-apiserver
expect:
  state: degraded
  root: [apiserver-crash-looping, apiserver-down]
  node: cp1
never-detects: [kube-vip-down, kube-vip-denied, kube-vip-stuck, vip-cannot-fail-over, vip-assigned-twice, vip-flapping]
