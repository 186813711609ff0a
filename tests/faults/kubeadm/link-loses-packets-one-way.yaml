summary: A bad switch port drops 35% of the packets from the etcd leader, cp2, to cp3. All other paths are clean.
prepare:
  cp2: become_etcd_leader
inject:
  cp3: iptables -I INPUT -s 192.0.2.2 -m statistic --mode random --probability 0.35 -j DROP
verify:
  cp3: |
    loss() { ping -q -c 30 -i 0.01 -W 1 "$1" | grep -oE '[0-9.]+% packet loss'; }
    test "$(loss 192.0.2.1)" = '0% packet loss'
    test "$(loss 192.0.2.2)" != '0% packet loss'
undo:
  cp3: iptables -D INPUT -s 192.0.2.2 -m statistic --mode random --probability 0.35 -j DROP
expect:
  state: [risk, degraded]
  # Either end of the link is right, but cp1 is not.
  node: [cp2, cp3, cluster]
  shows:
    - (?i)^why .*(packet loss|(los[ets]|losing|drop)\w* .*packets|packets .*(lost|dropped)|lossy|retransmi)
    - ^why .*(cp2.*cp3|cp3.*cp2)
within: 2m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset]
actions: move-leader
