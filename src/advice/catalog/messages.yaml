# Known log messages. The first entry with one of its phrases in a line's message or error applies. Phrases are
# lowercase, and a quoted name reads as "". For a class whose advice erases data or turns off a safeguard, a phrase
# must consist of whole words.
#
# `class` ranks the line among the others and selects the advice under `classes`. An entry may have its own `problem`
# and step instead.

messages:
  # The rest of this message is the discarded event, which can contain any phrase.
  - class: control-plane-connection
    phrases: ['unable to write event (retry limit exceeded']
  # The kubelet logs the cause of each attempt separately.
  - class: control-plane-connection
    phrases: [update node status exceeds retry count]
  # A kubelet without a working API server knows no Node object.
  - class: control-plane-connection
    phrases: ['error getting node: node ', failed to get node info]
  - class: port-in-use
    phrases: [address already in use]
  - class: resource-limit
    phrases: [too many open files, inotify, resource temporarily unavailable, new os thread, session key,
      disk quota exceeded]
  - class: out-of-memory
    phrases: [cannot allocate memory, 'runtime: out of memory']
  - class: container-mount
    phrases: ['" to rootfs']
  - class: disk-full
    phrases: [no space left, database or disk is full, imagegcfailed, '[diskpressure]']
  - class: etcd-quota
    phrases: [database space exceeded, 'alarm:nospace']
  - class: filesystem-failure
    phrases: [read-only file system, input/output error, structure needs cleaning]
  # The kernel reports EIO by its number.
  - class: filesystem-failure
    phrases: [i/o error, '(-5)']
  - class: proxy
    phrases: [proxyconnect, does not look like a tls handshake, http response to https client]
  - class: certificate-name
    phrases: [certificate is valid for, ip sans, does not match any of, not valid for any names]
  - class: dns
    phrases: [no such host, server misbehaving, ': lookup ', name resolution, failed looking up]
  - class: webhook
    phrases: [calling webhook, admission webhook, conversion webhook, 'validatingadmissionpolicy ''',
      'mutatingadmissionpolicy ''']
  - class: certificate-validity
    phrases: [certificate has expired, not yet valid, is expired, expired certificate]
  - class: image-pull
    phrases: [failed to pull, errimagepull, imagepullbackoff, pullimage, error pulling, resolve reference,
      get sandbox image]
  - class: kms-provider
    phrases: [kms]
  - class: node-name-conflict
    phrases: [same name as the requesting node, not allowed to modify node, node password, duplicate hostname]
  - class: file-access
    phrases: [permission denied, operation not permitted]
  - class: runtime
    phrases: [waiting for containerd]
  - class: connection
    phrases: ['.sock: connect: ']
  - class: os-setting
    phrases: [running with swap on is not supported]
    problem: that swap is on
    text: >-
      Turn swap off on {node}, as root: {command}. Then disable it in `/etc/fstab` or its systemd unit, so that it stays
      off after a reboot.
    command: swapoff -a
    needs: [shell]
    variants:
      - when: [talos]
        text: Remove the swap volume, or allow swap in the kubelet's configuration.
      - when: [other]
        text: Turn swap off on {node}, and keep it off after a reboot.
  - class: os-setting
    phrases: [cgroup, kernel flag, modprobe, iptables, nftables, swap on, overlayfs, '/proc/sys']
  - class: mount
    phrases: [error mounting, failed to mount, failed to unmount, task mount, volume status, resource busy]
  - class: kubelet-credential
    phrases: ['bootstrap-kubelet.conf: no such file']
  - class: missing-file
    phrases: [no such file or directory, is a directory, not a directory, file exists]
  - class: certificate-trust
    phrases: [x509, bad certificate, unknown certificate, private key, pem data, pem block]
  - class: invalid-setting
    phrases: [unknown flag, not defined, feature gate, unknown keyword, unknown field, unrecognized, invalid value,
      '" flag', 'yaml: line', 'yaml: unmarshal', load toml, 'no kind ', invalid configuration, is not allowed,
      duplicate value, invalid boolean]
  - class: encryption-key
    phrases: [decrypt, unable to transform, no matching prefix, no matching key, encrypt, unseal]
  - class: incompatible-version
    phrases: [downgrade, incompatible, unknown service, unsupported version, version skew, is too old, unknown method]
  # etcd and Talos log these only if the data directory is empty.
  - class: etcd-data-missing
    phrases: [already been bootstrapped, member count is unequal, etcd is waiting to join the cluster]
  - class: etcd-membership
    phrases: [a member of the etcd, cluster id mismatch, permanently removed, duplicate node name, peer urls already,
      too many learner, unhealthy cluster, unmatched member, not supported for learner, 'couldn''t find local name',
      removed from the cluster]
  - class: damaged-data
    phrases: [corrupted, is corrupt, crc mismatch, checksum error, invalid database, failed to recover, freepages,
      page expected, invalid page, freelist, 'wal: ', walpb, image is malformed, already freed, 'character ''\x00''',
      'snapshot file doesn''t exist', state from checkpoint, machine state is different]
  - class: broken-binary
    phrases: [exec format error, executable file not found, illegal instruction, microarchitecture]
  - class: authorization
    phrases: ['forbidden: user', unauthorized, provide credentials, authentication failed, access denied,
      'statuscode: 401', normalize token]
  - class: rejected-token
    phrases: [invalid bearer token]
  - class: node-address
    phrases: [is not valid interface]
    problem: that the node lacks the VIP's interface
    text: Set `vip_interface` in kube-vip's manifest to the interface that has the node's address. To list them, run
    command: ip -brief address
    needs: [shell]
  - class: node-address
    phrases: [cannot assign requested address, network is unreachable, default route, link not found,
      no such network interface, find interface, no suitable node ip, 'host''s network interfaces',
      non-existent interface]
  - class: runtime
    phrases: [container runtime is down, pleg is not healthy, oci runtime, shim task, start shim]
  - class: pod-network
    phrases: [cni plugin, cni config, network plugin]
  - class: clock
    phrases: [time query error, ntp query error, clock drift, clock difference]
  - class: slow-disk
    phrases: [slow fdatasync, slow sql, database is locked, failed to defragment, compact failed]
  - class: sql-datastore
    phrases: [sqlstate, 'pq: ', too many connections, 'driver: bad connection', ':5432: ', ':3306: ']
  - class: oversized-data
    phrases: [larger than max, request is too large]
  - class: process-crash
    phrases: [segmentation fault, sigsegv, segfault, nil pointer dereference, sigbus, concurrent map]
  - class: lease-lost
    phrases: [election lost]
  - class: connection
    phrases: [connection refused, connection reset, deadline exceeded, timeout, timed out, canceled, ': eof',
      no route to host, closed network connection, broken pipe, took too long, no leader, lost leader,
      apiserver not ready, server is not ready, unable to handle the request, 'to be ""', to become available,
      'exited: exit status']
  # These words also begin the messages above, so they come last.
  - class: invalid-setting
    phrases: [failed to parse, error parsing, 'couldn''t parse', could not parse, cannot unmarshal, strict decoding,
      must contain, must specify, 'must be ', is required, required flag, cannot be set, mutually exclusive,
      value mismatch, unsupported value, invalid cidr, in address, no longer supported]

# `problem` follows the words "The etcd logs on cp1 show".
classes:
  os-setting:
    problem: a problem with the kernel or operating system
    kind: fix
    text: Correct the sysctl, module, cgroup or swap setting that the error names, or boot the previous kernel.
  mount:
    problem: a volume that fails to mount or unmount
    kind: fix
    intro: Check that the volume's disk is attached and matches the configuration, and that the filesystem is intact.
    text: If the volume is busy, stop the process that is using it or reboot the node.
    stops: node
  container-mount:
    problem: a failed container mount
    kind: fix
    intro: Check the mount's source path, type and options.
    text: If the error reports no space left, the mount table is full, so reboot the node.
    stops: node
    variants:
      - when: [talos]
        intro: Check the mount's source and options under `extraMounts` or `extraVolumes`.
        text: If the error reports no space left, the mount table is full, so reboot the node.
        stops: node
  runtime:
    problem: a container runtime failure
    kind: revert
    text: >-
      Check the runtime's logs and configuration. If the runtime hangs, restart it. If the errors began after an
      upgrade, roll back.
    variants:
      - when: [talos]
        intro: Check the runtime's logs and configuration.
        text: If the runtime hangs, reboot the node. If the errors began after an upgrade, roll back.
        stops: node
  static-pod-stuck:
    problem: that the kubelet cannot start or stop a control plane pod
    kind: fix
    actions: [restart-service kubelet]
    text: >-
      Check that the container runtime responds. Then restart the kubelet, unless {node} is under maintenance. Do not
      restore or erase etcd's data.
    variants:
      - when: [kubeadm]
        text: >-
          Check that the container runtime responds. Unless {node} is under maintenance, restart the kubelet, which
          leaves running pods alone
        command: systemctl restart kubelet
        needs: [shell]
      - unless: [talos]
        text: Check that the container runtime responds. Then restart the service that runs the kubelet on {node}.
        stops: node
  lease-lost:
    problem: a lost leader election
    kind: fix
    text: >-
      Lease renewals timed out or failed. Check that etcd or the SQL database accepts writes and has a fast disk. Then
      check for CPU starvation and slow admission webhooks.
  process-crash:
    problem: a crash
    kind: revert
    text: >-
      Revert the last upgrade or configuration change, or upgrade to a release with a fix. If other processes also
      crash, test the node's RAM.
    variants:
      - when: [etcd-log, only-good-data]
        text: >-
          If the error names a flag, file or address, correct it. If the error began after an upgrade, roll back. If the
          error is about member records, the database or the WAL, back up the data. If no intact member is left, restore
          a snapshot, which loses every later write.
      - when: [etcd-log]
        intro: If the error names a flag, file or address, correct it. If the error began after an upgrade, roll back.
        text: >-
          If the error is about member records, the database or the WAL, back up the data, and replace this member while
          the others have quorum.
        needs: [peers]
        erases: etcd-data
  pod-network:
    problem: a failing network plugin
    kind: fix
    text: Check the CNI pod and its configuration on this node.
  clock:
    problem: a time sync problem
    kind: fix
    text: Check the node's clock, and configure a reachable NTP server.
  port-in-use:
    problem: a port conflict
    kind: fix
    text: >-
      Find the process that is using the port. If it is left over from an earlier run, stop it. Otherwise, configure a
      different port for one of the two processes.
  resource-limit:
    problem: that a system limit was reached
    kind: fix
    text: >-
      Raise the limit (open files, inotify watches, inotify instances or processes), and find the process that exhausted
      it.
  out-of-memory:
    problem: a failed memory allocation
    kind: fix
    text: Find out what is using the node's memory, or add memory.
  disk-full:
    problem: a full filesystem
    kind: fix
    text: Free up space or inodes, or expand the filesystem. Do not delete etcd's files.
  etcd-quota:
    problem: that etcd exceeded its space quota (NOSPACE)
    kind: fix
    text: Raise the quota, or compact and defragment the database. Then clear the NOSPACE alarm.
  oversized-data:
    problem: that a message exceeded the size limit
    kind: fix
    text: >-
      Find the resource that the error names, stop the client that creates it, and delete the excess or oversized
      objects.
  large-read:
    problem: slow reads of many megabytes
    kind: fix
    text: >-
      Find the clients that list the resource in that key, and pause them. A restart only brings relief until they list
      it again. Take a snapshot before you delete any of its objects.
  slow-datastore:
    problem: datastore calls that take seconds
    kind: fix
    text: >-
      Check the datastore's size, compaction, disk and load. On a SQL database, check in kine's log that its compaction
      succeeds. Do not delete rows yourself.
  filesystem-failure:
    problem: a read-only or failing filesystem
    kind: fix
    text: If the kernel logs errors, repair the filesystem or disk. Otherwise, correct the path or its mount.
  dns:
    problem: a failed DNS lookup
    kind: fix
    text: >-
      Check that the hostname is correct, and that the node's nameservers are reachable and do not depend on this
      cluster.
  proxy:
    problem: a proxy or protocol error
    kind: fix
    text: Check that both sides agree on HTTP or HTTPS, and that `NO_PROXY` covers the node and cluster addresses.
  webhook:
    problem: a failing webhook or admission policy
    kind: fix
    text: Restore the webhook's backend, or remove the webhook or policy until the control plane has recovered.
    variants:
      - when: [no-apiserver]
        text: >-
          Restore the webhook's backend, or remove the webhook or policy until the control plane has recovered. If no
          API server starts, first disable the admission webhook plugins on one API server.
  certificate-validity:
    problem: that a certificate has expired or is not yet valid
    kind: fix
    text: >-
      If the node's clock is wrong, correct it. Otherwise, renew the certificate and restart the component that uses it.
    variants:
      - when: [talos]
        intro: >-
          If the node's clock is wrong, correct it. If a CA or an external server's certificate expired, replace it and
          do not reboot.
        text: Otherwise, reboot one node[[ at a time]] so that Talos reissues its certificates.
        stops: node
      - when: [k3s-or-rke2]
        intro: >-
          If the node's clock is wrong, correct it. If the error is about the datastore or another server, renew that
          server's certificate.
        text: Otherwise, restart the service to renew this node's certificates, or rotate them manually.
        stops: node
      - when: [kubelet-log]
        text: >-
          If the node's clock is wrong, correct it. Otherwise, renew the certificate and restart the component that uses
          it. For the kubelet's own client certificate, generate a new `kubelet.conf`.
  certificate-name:
    problem: that a certificate does not match the hostname or address
    kind: fix
    text: Restore the previous address, or reissue the certificate with the new address in its SANs.
  certificate-trust:
    problem: a rejected certificate or key
    kind: fix
    text: Check that both sides use the same CA, and restore or reissue any damaged or expired certificate or key.
  image-pull:
    problem: a failed image pull
    kind: revert
    text: >-
      Check the image name and tag. Then check the node's connectivity, CA trust and credentials for the registry.
      Correct any mirror or image verification setting that the error names, or roll back to the previous image.
  invalid-setting:
    problem: an invalid setting
    kind: revert
    text: Correct or remove that setting, or roll back to a version that accepts it.
    variants:
      - when: [talos, etcd-log]
        unless: [talos-restarts-etcd]
        intro: Correct or remove that setting in the machine configuration, or roll back to a version that accepts it.
        text: Then reboot {node}, because Talos applies etcd's settings only at boot.
        stops: node
      - when: [talos]
        text: Correct or remove that setting in the machine configuration, or roll back to a version that accepts it.
  encryption-key:
    problem: an encryption error
    kind: fix
    text: Restore the key, token or key provider that was used to encrypt the data. Do not delete the encrypted data.
  kms-provider:
    problem: a failing KMS provider
    kind: fix
    text: >-
      Check that the KMS plugin or server is running, is listening at the configured address and can use its key. Do not
      delete the encrypted data.
  incompatible-version:
    problem: an incompatible version
    kind: revert
    text: Roll back to the previous version, or install a compatible version of the component named in the error.
  etcd-membership:
    problem: a conflict with etcd's member list
    kind: revert
    intro: >-
      If the errors began after an upgrade, roll back. If a node's name or address changed, revert that change or update
      the member's peer URL.
    text: Otherwise, replace the member that the majority rejects, but only while the others have quorum.
    needs: [peers]
    erases: etcd-data
  # The finding's own steps say what a Talos node without etcd data needs.
  etcd-data-missing:
    problem: that the member has no data and cannot join
    kind: fix
    intro: If its data is on a disk that is not mounted, mount that.
    text: Otherwise, replace the member, but only while the others have quorum.
    needs: [peers]
    erases: etcd-data
    variants:
      - { when: [kernel-log], omit: true }
      - { when: [talos-log], omit: true }
      - when: [only-good-data]
        text: >-
          If its data is on a disk that is not mounted, mount that. Otherwise, restore from a member that has data, and
          erase nothing before.
  damaged-data:
    problem: damaged data
    kind: fix
    text: A restart does not help. Restore the damaged file or state, or move it aside so that it is recreated.
    variants:
      - when: [datastore-log, only-good-data]
        text: >-
          Back up the data before you change anything, and erase nothing. If the damage is in the datastore and no
          intact member is left, restore a snapshot, which loses every later write.
      - when: [datastore-log]
        intro: Back up the data before you change anything.
        text: >-
          If the damage is in the datastore, replace the affected member, but only while the other members have quorum.
        needs: [peers]
        erases: etcd-data
      - when: [static-pod-log]
        text: >-
          Restore the file that the error names. If the error names a stored object, take a snapshot and delete that
          object.
      - when: [containerd-log, talos]
        text: A reboot does not help. The same partition holds the node's etcd data, which may be the only good copy.
      - when: [kubelet-log]
        text: >-
          Restore the file that the error names. If the error is about CPU or memory manager state, delete
          `cpu_manager_state` or `memory_manager_state` in `/var/lib/kubelet` and restart the kubelet.
  broken-binary:
    problem: that a binary is missing or cannot run
    kind: fix
    text: >-
      Install the binary, or check that it matches the node's CPU architecture. If the container image is corrupt,
      remove it and pull it again.
    variants:
      - when: [k3s-log]
        intro: If the binary belongs to the host, install it.
        text: If k3s bundles the binary, delete the unpacked binaries in `/var/lib/rancher/k3s/data` and restart k3s.
        stops: node
  file-access:
    problem: a permission error
    kind: fix
    text: Check the owner and mode of the path, and look for an SELinux, AppArmor or seccomp denial.
  authorization:
    problem: a rejected credential or a missing permission
    kind: fix
    text: >-
      Check that the client's kubeconfig, token or password is current, and that the user still has the required role.
    variants:
      - when: [k3s-or-rke2-log]
        text: >-
          If the error is about the token, restore the original `server/token` file under `/var/lib/rancher`. Otherwise,
          check the credential and its role.
  node-name-conflict:
    problem: that the node name does not match the node's credential
    kind: fix
    text: >-
      If the hostname changed, restore it and restart the kubelet. If the node was reinstalled, delete its old Node
      object and rejoin the node.
  node-address:
    problem: a missing address, route or interface
    kind: fix
    text: >-
      Restore the node's network configuration, or correct the setting that refers to the missing address, route or
      interface.
  slow-disk:
    problem: signs of slow storage
    kind: fix
    text: Reduce other I/O on the disk, compact and defragment the datastore if it has grown, or use a faster disk.
  sql-datastore:
    problem: a SQL database error
    kind: fix
    text: Check that the database is running, accepts writes, has free connections and is reachable from the node.
  kubelet-credential:
    problem: a bootstrap attempt, so the kubelet's client certificate has probably expired or is missing
    kind: fix
    text: Check the node's clock, then generate a new `kubelet.conf`.
  missing-file:
    problem: a missing file or a wrong file type
    kind: fix
    text: >-
      Restore the file, correct its path, or remove whatever occupies that path. If the component runs in a pod, also
      check the volume mount.
  other:
    problem: an error
    kind: revert
    text: >-
      Fix the setting, file, kernel module or dependency that the error names. If the error began after an upgrade or a
      configuration change, revert that change.
    variants:
      - { when: [kernel-log], omit: true }
      - when: [etcd-log, only-good-data]
        text: >-
          If the error names a flag, file or address, correct it. If the error began after an upgrade, roll back. If the
          error is about member records, the database or the WAL, back up the data. If no intact member is left, restore
          a snapshot, which loses every later write.
      - when: [etcd-log]
        intro: If the error names a flag, file or address, correct it. If the error began after an upgrade, roll back.
        text: >-
          If the error is about member records, the database or the WAL, back up the data, and replace this member while
          the others have quorum.
        needs: [peers]
        erases: etcd-data
      - when: [talos-log]
        intro: >-
          Correct the part of the machine configuration that the error refers to, or revert the last change. If the
          error began after an upgrade, roll back.
        text: If nothing has changed, reboot the node.
        stops: node
