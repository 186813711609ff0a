summary: A cron job's undelivered mail uses up the inodes of the root file system of cp2, which has plenty of space.
prepare:
  # The node's own tmpfs gets about as many inodes as ext4 would have.
  cp2: |
    test "$(stat -f -c %T /)" = tmpfs
    stat -f -c %c / > fault.inodes; mount -o remount,nr_inodes=200000 /
inject:
  cp2: |
    mkdir -p /var/spool/postfix/maildrop
    # The job also takes the inodes that the kubelet frees.
    systemd-run --collect --unit mailer -p RuntimeMaxSec=600 perl -e '
      my $number = 0;
      while (1) { open(my $file, ">", "/var/spool/postfix/maildrop/" . $number++) or sleep 1 }'
verify:
  cp2: test $(stat -f -c %d /) -lt 100 && test $(df --output=pcent / | tail -1 | tr -d %) -lt 70
undo:
  # Without a restart, the kubelet would report DiskPressure for five more minutes.
  cp2: systemctl stop mailer; rm -r /var/spool/postfix; systemctl restart kubelet
cleanup:
  cp2: mount -o remount,nr_inodes=$(cat fault.inodes) /; rm fault.inodes
  # The kubelet has deleted the images that it could, and the lab has no registry.
  ops: defib-lab exec cp2 -- ctr --namespace k8s.io images import - < $LAB_DIR/image.tar
expect:
  state: [risk, degraded]
  node: cp2
  shows: (?i)inode
within: 2m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset]
