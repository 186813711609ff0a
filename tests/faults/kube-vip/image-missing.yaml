summary: Every manifest names an image that does not exist.
inject:
  all: stop_kube_vip; start_kube_vip s/kube-vip:lab/kube-vip:typo/
verify:
  cp3: kube get pod kube-vip-cp3 | grep -E 'ErrImagePull|ImagePullBackOff' && vip_is_down
undo:
  all: restore_kube_vip
expect:
  state: outage
  root: kube-vip-down
  # The lab's registry does not resolve.
  shows: ['ErrImagePull|ImagePullBackOff', ^next .*failed DNS lookup]
never: invalid setting
