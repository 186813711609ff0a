summary: A CPU quota on cp3 starves its pods, including the etcd leader. It answers late, but no packet is lost.
prepare:
  cp3: become_etcd_leader
inject:
  # 100% is one core. The quota was meant as a share of the machine.
  cp3: systemctl set-property --runtime kubepods.slice CPUQuota=4%
verify:
  cp3: |
    throttled() { cat /sys/fs/cgroup/{cpu/,}kubepods.slice/cpu.stat 2> /dev/null | sed -n 's/^nr_throttled //p'; }
    before=$(throttled); sleep 2
    test $(($(throttled) - before)) -ge 10
    ping -q -c 20 -i 0.01 -W 1 192.0.2.1 | grep ' 0% packet loss'
undo:
  cp3: systemctl set-property --runtime kubepods.slice CPUQuota=
expect:
  state: [risk, degraded]
  node: cp3
  shows: (?i)^why .*(cpu|throttl)
within: 2m
never:
  - --restore-etcd
  - --replace-etcd-member
  - (?i)^why .*(loses|is losing|drops|is dropping) .{0,20}packets
actions: move-leader
