summary: A firewall on cp2 drops VRRP, so its keepalived takes the VIP although cp1 holds it.
inject:
  cp2: iptables -I INPUT -p 112 -j DROP
verify:
  cp1 cp2: holds_vip
undo:
  cp2: iptables -D INPUT -p 112 -j DROP
expect:
  state: [risk, degraded, outage]
  root: [vip-split, vip-assigned-twice]
  shows: cp1.* cp2
