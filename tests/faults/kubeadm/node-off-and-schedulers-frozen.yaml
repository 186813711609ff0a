summary: cp3 drops off the network and stops. At the same time, the schedulers on the other nodes hang.
inject:
  cp3: ip link set eth0 down; systemctl stop kubelet haproxy keepalived; cri stop -t 0 $(cri ps -q)
  cp1 cp2: kill -STOP $(container_pid kube-scheduler)
verify:
  cp1: |
    renewed=$(kubectl -s https://$ADDRESS:6443 -n kube-system get lease kube-scheduler -o jsonpath='{.spec.renewTime}')
    test $(($(date +%s) - $(date -d "$renewed" +%s))) -gt 20
    ! ping -c 1 -W 1 192.0.2.3
undo:
  cp1 cp2: kill -CONT $(container_pid kube-scheduler)
  cp3: ip link set eth0 up; ip route add default via 192.0.2.254; systemctl start kubelet haproxy keepalived
cleanup:
  cp3: restore_pods etcd kube-apiserver kube-controller-manager kube-scheduler
expect:
  state: outage
  findings: [machine-unreachable cp3, scheduler-down]
  shows: [cp3 is unreachable, kube-scheduler]
# The kubelets restart the schedulers after about 100 s.
within: 50s
never: --restore-etcd
actions: restart-scheduler
