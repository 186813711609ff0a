#!/bin/sh
# The only command that defib's SSH keys can run on a node. sshd starts it through sudo, with the key's role.
#
# A request is 64 bytes on stdin: "TAG VERB [NAME]", padded with spaces. NAME must be in one of the lists below,
# or for "announce" and "remove-vip", an address of this node.
# The response is the line "TAG begin", the output, and the line "TAG end STATUS".
# Only change_state and the three functions before it change the node. Lists are unquoted on purpose (SC2086).
set -u
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin:/var/lib/rancher/rke2/bin
# Without a trust store, openssl starts faster.
export LC_ALL=C no_proxy='*' SSL_CERT_FILE=/dev/null
role=${1:-reader}

IDLE_SECONDS=120 POLL_SECONDS=5
RESTARTABLE_UNITS='kubelet.service k3s.service rke2-server.service containerd.service
  haproxy.service keepalived.service'
UNITS="$RESTARTABLE_UNITS crio.service etcd.service"
PODS='etcd kube-apiserver kube-controller-manager kube-scheduler'
RESTARTABLE_PODS="$PODS kube-vip"
COMPONENTS="$PODS kube-vip kubelet k3s rke2-server containerd crio haproxy keepalived"
KUBERNETES=/etc/kubernetes
MANIFESTS=$KUBERNETES/manifests
PKI=$KUBERNETES/pki
RKE2=/var/lib/rancher/rke2/agent
[ ! -f $RKE2/etc/crictl.yaml ] || export CRI_CONFIG_FILE=$RKE2/etc/crictl.yaml
CERTIFICATES='/etc/kubernetes/pki/*.crt /etc/kubernetes/pki/etcd/*.crt /etc/kubernetes/*.conf
  /etc/etcd/*.crt /etc/etcd/pki/*.crt /etc/ssl/etcd/ssl/*.pem /var/lib/kubelet/pki/kubelet.crt
  /var/lib/kubelet/pki/kubelet-*-current.pem /var/lib/rancher/*/agent/*.crt /var/lib/rancher/*/server/tls/*.crt
  /var/lib/rancher/*/server/tls/etcd/*.crt /var/lib/rancher/*/server/tls/kube-*/*.crt'
TRUST_STORES='ca-(certificates|bundle)\.|(ssl|tls)/cert\.pem'
KUBELET_CONFIGS='/var/lib/kubelet/config.yaml /var/lib/kubelet/kubeadm-flags.env /etc/default/kubelet
  /etc/sysconfig/kubelet /etc/kubernetes/kubelet-config.yaml /etc/kubernetes/kubelet.env'
SYSTEMD=/etc/systemd
KUBELET_UNITS="/lib/systemd/system/kubelet.service /lib/systemd/system/kubelet.service.d/*.conf
  $SYSTEMD/system/kubelet.service $SYSTEMD/system/kubelet.service.d/*.conf"
KUBELET_FLAG_FILES='/var/lib/kubelet/kubeadm-flags.env /etc/default/kubelet /etc/sysconfig/kubelet
  /etc/kubernetes/kubelet.env'
SWAP_SERVICES='dphys-swapfile zramswap zram-config zram-swap armbian-zram-config systemd-swap swapspace'
CONFIGS="$MANIFESTS/*.yaml $RKE2/pod-manifests/*.yaml /etc/rancher/*/config.yaml /etc/systemd/system/k3s.service
  $KUBELET_CONFIGS /etc/containerd/config.toml /etc/haproxy/haproxy.cfg /etc/keepalived/keepalived.conf"
DATA_DIRS='/var /var/log /var/lib/etcd /var/lib/kubelet /var/lib/containerd /var/lib/rancher
  /var/lib/rancher/*/server/db /var/lib/rancher/*/server/db/etcd'
ETCD_CONFIGS="$MANIFESTS/etcd.yaml /etc/etcd.env"
POD_LOGS=/var/log/pods
CONTAINERD=/etc/containerd
SHARED_FLAGS='service-account-issuer|api-audiences|service-cluster-ip-range|etcd-prefix|cluster-cidr'
LIMIT_FILES='/proc/loadavg /proc/sys/kernel/pid_max /proc/sys/kernel/threads-max /proc/sys/fs/file-nr
  /proc/sys/net/netfilter/nf_conntrack_count /proc/sys/net/netfilter/nf_conntrack_max'
CURL_OPTIONS='--silent --show-error --fail --max-time 0.8'
KUBELET_HEALTH="$CURL_OPTIONS http://127.0.0.1:10248/healthz"
CONTAINERD_HEALTH="$CURL_OPTIONS --unix-socket /run/containerd/containerd.sock http://localhost/"

# Statuses, as in sysexits.h and timeout(1).
INVALID=64 UNAVAILABLE=69 FORBIDDEN=77 TIMED_OUT=124

fail() { echo "$2"; return "$1"; }
limited() { timeout -k 1 2 "$@"; }
requires() { command -v "$1" > /dev/null || fail $UNAVAILABLE "$1 is not installed"; }
print_time() { date '+time=%s.%N %z'; }
print_uptime() { read -r uptime _ < /proc/uptime && echo "uptime=$uptime"; }

is_listed() {
  for item in $2; do [ "$1" != "$item" ] || return 0; done
  fail $INVALID "expected one of: $2"
}

find_container() {
  limited crictl ps -q --label io.kubernetes.pod.namespace=kube-system --name "^$1\$" "$2" | grep -m 1 .
}

kube_vip_uses_admin_conf() {
  id=$(timeout 10 crictl ps -q --label io.kubernetes.pod.namespace=kube-system --name '^kube-vip$' --latest) &&
    [ -n "$id" ] && timeout 10 crictl inspect "$id" | grep -q '"hostPath":.*admin\.conf"'
} 2> /dev/null

# Removing the exited containers ends their restart backoff.
# shellcheck disable=SC2086
restart_containers() {
  set -- --label io.kubernetes.pod.namespace=kube-system --name "^($1)\$"
  ids=$(timeout 10 crictl ps -q "$@") || return
  [ -z "$ids" ] || timeout 30 crictl --timeout 10s stop --timeout 10 $ids || return
  timeout 10 crictl ps -q --state=exited "$@" | timeout 10 xargs -r crictl rm || true
} > /dev/null 2>&1

# Prints nothing before the end, because a write to a broken connection would end the script.
renew_certificates() (
  requires kubeadm && requires crictl && cd $KUBERNETES || return $UNAVAILABLE
  for ca in ca front-proxy-ca etcd/ca; do
    [ ! -f pki/$ca.crt ] || [ -f pki/$ca.key ] || fail $UNAVAILABLE "the node has no pki/$ca.key" || return
  done
  for file in pki/apiserver* pki/front-proxy-client.* pki/etcd/healthcheck-client.* pki/etcd/peer.* pki/etcd/server.* \
    admin.conf super-admin.conf controller-manager.conf scheduler.conf; do
    [ ! -f "$file" ] || set -- "$@" "$file"
  done
  backup=$KUBERNETES/tmp/defib-certificates-$(date +%s).tar
  (umask 077 && mkdir -p tmp && tar -chf "$backup" "$@") || return
  log=$(timeout 90 kubeadm certs renew all 2>&1) || fail $? "$(echo "$log" | grep -v '^To see the stack')" || return
  # These read their kubeconfigs only when they start.
  clients='kube-controller-manager|kube-scheduler'
  if kube_vip_uses_admin_conf; then clients="$clients|kube-vip"; fi
  restart_containers kube-apiserver
  status=$?
  # The controller manager exits if it starts before the API server.
  timeout 40 curl --disable -sk --retry 40 --retry-delay 1 --retry-connrefused https://localhost:6443/readyz > /dev/null
  restart_containers "$clients" && [ $status = 0 ] ||
    fail 1 "renewed the certificates, but could not restart the static pods; restart them manually" || return
  echo "saved the old certificates in $backup"
)

# Removes only a static /32 address that follows a subnet address on its interface, so never a primary address.
# An address that a server such as etcd binds, or that a route names as its source, also counts as the node's own.
remove_vip() {
  added=$(limited ip -4 -o address show scope global |
    awk '$4 ~ "/" { if (!sub("/32$", "", $4)) subnet[$2] = 1; else if (subnet[$2] && !/ dynamic /) print $2, $4 }')
  is_listed "$1" "$(echo "$added" | cut -d ' ' -f 2)" > /dev/null &&
    uses=$(limited ss -Hltn src "$1" && limited ip -4 route show src "$1") && [ -z "$uses" ] ||
    fail $INVALID "the address is missing, or may be the node's own" || return
  limited ip address del "$1/32" dev "$(echo "$added" | grep -Fwm 1 "$1" | cut -d ' ' -f 1)" || return
  # A kube-vip that only hangs would add the address again, and could never take over.
  ! id=$(find_container kube-vip --state=running 2> /dev/null) || timeout 8 crictl --timeout 5s stop --timeout 2 "$id"
}

# systemd completes a job even if the connection breaks.
change_state() {
  [ "$role" = operator ] || fail $FORBIDDEN "this key is read-only" || return
  case $1 in
    start | restart)
      is_listed "$2" "$RESTARTABLE_UNITS" || return
      [ "$(limited systemctl show "$2" -p LoadState)" = LoadState=loaded ] ||
        fail $UNAVAILABLE "$2 is not loaded" || return
      [ "$2" != containerd.service ] || [ "$(limited systemctl show "$2" -p KillMode)" = KillMode=process ] ||
        fail $UNAVAILABLE "$2 lacks KillMode=process, so a restart would stop its containers" || return
      # HAProxy's master process would wait 90 s for a hung worker.
      [ "$1 $2" != 'restart haproxy.service' ] || limited systemctl kill --signal=KILL "$2"
      limited systemctl reset-failed "$2"
      limited systemctl "$1" --no-block "$2" ;;
    restart-rke2)
      # Works without the container runtime. A workload's etcd has other arguments or another network namespace.
      limited pkill -KILL --ns $$ --nslist net -xf 'etcd --config-file=/var/lib/rancher/rke2/server/db/etcd/config' ||
        fail $UNAVAILABLE "cannot find RKE2's etcd process" || return
      change_state restart rke2-server.service ;;
    stop-container)
      is_listed "$2" "$RESTARTABLE_PODS" && requires crictl || return
      id=$(find_container "$2" --state=running) || fail $UNAVAILABLE "$2 is not running" || return
      timeout 25 crictl --timeout 10s stop --timeout 10 "$id" ;;
    announce)
      addresses=$(limited ip -4 -o address show scope global | tr -s ' /' ' ')
      is_listed "$2" "$(echo "$addresses" | cut -d ' ' -f 4)" && requires arping || return
      device=$(echo "$addresses" | grep -Fm 1 " inet $2 " | cut -d ' ' -f 2)
      # Some versions exit with 1 because no host replies.
      timeout 10 arping -U -c 3 -I "$device" "$2" || [ $? = 1 ] ;;
    remove-vip) remove_vip "$2" ;;
    renew-certificates) renew_certificates ;;
    reboot) limited systemctl reboot --no-block ;;
  esac
}

# Matches only names, because command lines may contain secrets.
find_processes() { grep -shxE "$1" /proc/[0-9]*/comm | sed 's/^/process=/'; }
check_health() { key=$1; shift; curl --disable "$@" > /dev/null 2>&1; echo "$key=$?"; }

# Prints the path and validity dates of each certificate that is listed above or named in CONFIGS.
# shellcheck disable=SC2086
list_certificates() {
  named=$(limited grep -shv '^ *#' $CONFIGS | grep -oE '/[[:alnum:]/._-]+\.(crt|pem)' | grep -vE "$TRUST_STORES")
  set -- $CERTIFICATES
  # A file with several paths keeps the standard one. On kubespray, pki is a link to ssl.
  for file in $(echo "$named" | sort -u); do
    realpath -q "$@" | grep -qFx "$(realpath -q "$file")" || set -- "$@" "$file"
  done
  for file in $(printf '%s\n' "$@" | sort -u); do
    [ -f "$file" ] || continue
    printf '\nfile=%s\n' "$file"
    case $file in
      *.conf) limited sed -n 's/^ *client-certificate-data: *//p' "$file" | base64 -d | openssl x509 -noout -dates ;;
      *) limited openssl x509 -noout -dates -in "$file" ;;
    esac 2> /dev/null || true
  done
}

# Prints the change time, a short checksum, the image and the option names of each file. sed removes the values.
list_configs() {
  for file in $CONFIGS; do
    [ -f "$file" ] || continue
    content=$(limited grep -v '^ *#' "$file") || continue
    printf '\nfile=%s\nmodified=%s\n' "$file" "$(stat -Lc %Z "$file")"
    printf 'checksum=%.4s\n' "$(printf %s "$content" | sha256sum)"
    printf %s "$content" | sed -E -e 's/^([a-z][a-zA-Z0-9-]*:).*/\1/' \
      -e '/^[ -]+image: /!s/^ *(- )?[a-z][a-zA-Z0-9_-]*(: [^[]| ?=).*//' \
      -e "s/(--[a-z0-9_.-]+)=(\"[^\"]*\"|'[^']*'|[^ ]*)/\1/g" |
      grep -oE "^[a-z][a-zA-Z0-9-]*:|[[:space:]\"'=]--[a-z][a-z0-9-]*|^[ -]+image: [^ ]+" || true
  done
}

# Whether a path resolves to a regular file that is named like a log of the component. Arguments: COMPONENT PATH.
is_log_of() {
  [ -f "$2" ] && case $(realpath "$2") in */kube-system_"$1"-*/"$1"/*.log | */agent/*/"$1".log) ;; *) false ;; esac
}

# A pod that mounts /var/log can replace a log with a link at any time, so this also checks the open file.
# Arguments: COMPONENT FILE LINES.
tail_log() (
  is_log_of "$1" "$2" && exec < "$2" && is_log_of "$1" /dev/stdin || fail 1 "$1 has no regular log file" >&2 || return
  limited tail -n "$3"
)

# A component logs to the files of its last two containers, to a file of k3s or RKE2, or to the journal.
# shellcheck disable=SC2012 # tail_log checks each name.
print_component_log() {
  files=$(ls -tr $POD_LOGS/kube-system_"$1"-*/"$1"/*.log /var/lib/rancher/*/agent/*/"$1".log | tail -n 2)
  if [ -n "$files" ]; then
    log=$(for file in $files; do tail_log "$1" "$file" 600 || [ $? -lt $TIMED_OUT ] || exit $TIMED_OUT; done)
  else
    log=$(limited journalctl -q -b -u "$1.service" -n 600 -o short-unix)
  fi
  [ $? -lt $TIMED_OUT ] && printf '%s\n' "$log" | tail -c 1000000
} 2> /dev/null

# Includes etcd's data and WAL directories, and the host volumes that may hold them.
# shellcheck disable=SC2086
print_disk_usage() {
  etcd_dirs=$(limited sed -nE -e '/^ *#|\/etc\//d' \
    -e "s,.*(-(data|wal)-dir=|_(DATA|WAL)_DIR=| path: )[\"']?(/[[:alnum:]/._-]+).*,\4,p" $ETCD_CONFIGS)
  limited df -Pk $DATA_DIRS $etcd_dirs || true
} 2> /dev/null

# Prints files without comments, quotes and carriage returns.
print_plain() { limited sed -E -e 's/(^|[[:space:]])#.*//' -e "s/[\"'\\r]//g" "$@" 2> /dev/null; }

# Reads only what the kubelet does: its configuration file, then its drop-ins, then its flags. The last value counts.
# shellcheck disable=SC2086
kubelet_rejects_swap() {
  [ -f /var/lib/kubelet/config.yaml ] || return
  flags=$(print_plain $KUBELET_UNITS $KUBELET_FLAG_FILES)
  config=$(echo "$flags" | sed -nE 's|.*--config[= ]+(/[^ ]+).*|\1|p' | tail -n 1)
  drop_ins=$(echo "$flags" | sed -nE 's|.*--config-dir[= ]+(/[^ ]+).*|\1/*.conf|p' | tail -n 1)
  ! { print_plain "${config:-/var/lib/kubelet/config.yaml}" $drop_ins; echo "$flags"; } |
    grep -oiE 'fail-?swap-?on *[:=] *[a-z]+' | tail -n 1 | grep -qiE '(false|no|off)$' &&
    ! echo "$flags" | grep -qE '^ *ExecStartPre=.*swapoff +(-[a-z]*a|--all)'
}

# The first line of /proc/swaps is a header.
print_swap() {
  if { read -r _ && read -r _; } < /proc/swaps && kubelet_rejects_swap; then echo kubelet_rejects_swap=yes; fi
}

# Prints "PID NAME" for these programs. A workload that runs the same program has another network namespace.
find_servers() { limited pgrep -l --ns $$ --nslist net -x "$1" 2> /dev/null; }

# Prints the names of the flags that differ between a process and its manifest, and the values of SHARED_FLAGS. Does
# not compare a value that YAML or the kubelet would rewrite. Arguments: POD PID.
# shellcheck disable=SC2016
compare_flags() {
  tr '\0' '\n' < "/proc/$2/cmdline" | limited awk -v pod="$1" -v shared="^--($SHARED_FLAGS)=" '
    function name(flag) { sub(/[= ].*/, "", flag); return flag }
    NR == FNR { if (/^--/) running[$0]; if ($0 ~ shared) print "flag=" pod, $0; next }
    /^ *#/ { next }
    { text = text $0; sub(/^ *- +["\047]?/, ""); sub(/["\047]?\r?$/, "") }
    /^--[a-z]/ { listed++; if (!/[ $"\047\\]/ && !($0 in running)) differs[name($0)] }
    END {
      for (flag in running) if (listed && !index(text, name(flag))) differs[name(flag)]
      for (flag in differs) print "differs=" pod, flag
    }' - "$MANIFESTS/$1.yaml"
}

# Prints what defib compares with the other nodes, or with a limit.
# shellcheck disable=SC2086
print_consistency() {
  print_time
  limited stat -Lc 'changed=%n %Z' $MANIFESTS/*.yaml $PKI/* $PKI/etcd/* $KUBERNETES/*.conf /var/lib/kubelet/pki/*
  limited grep -sHE '^  name: (etcd|kube-[a-z-]+)$' $MANIFESTS/* | sed 's/^/defines=/'
  find_servers 'etcd|kube-(apiserver|controller|scheduler)|kubelet|containerd' | while read -r pid name; do
    [ "$name" != kube-controller ] || name=kube-controller-manager
    [ ! -f "$MANIFESTS/$name.yaml" ] || compare_flags "$name" "$pid"
    set -- "/proc/$pid/fd"/*
    echo "open_files=$name $# $(grep '^Max open files' "/proc/$pid/limits")"
  done
  limited df -Pi $DATA_DIRS | sed 's/^/inodes=/'
  for root in /sys/fs/cgroup /sys/fs/cgroup/pids; do
    for group in "$root" "$root"/kubepods* "$root"/system.slice/kubelet.service \
      "$root"/system.slice/containerd.service; do
      set -- "$@" "$group/pids.current" "$group/pids.max"
    done
  done
  grep -sH . $LIMIT_FILES "$@" || true
} 2> /dev/null

# Prints a manifest with one item or key per line, whether it is block YAML, flow YAML or JSON.
print_items() { print_plain "$1" | tr ',[]{}' '\n' | sed -E 's/^[[:space:]]*(- +)?//; s/[[:space:]]+$//'; }

# Prints the files that a running static pod's flags name and that are gone. Arguments: POD PID.
print_missing_files() {
  items=$(for file in "$MANIFESTS/$1".*; do print_items "$file"; done)
  # The value may be the next item.
  echo "$items" | sed -E '/^--[a-z-]+$/{N;s,\n/,=/,;P;D;}' |
    sed -nE 's,^--[a-z-]*(file|config|certificate|key)=(/[[:alnum:]/._-]+)$,\2,p' | sort -u |
    while read -r file; do
      # A container keeps a file that is mounted on its own.
      if echo "$items" | grep -qE "(^| )path: *$file\$"; then root=; else root=/proc/$2/root; fi
      [ -e "$root$file" ] || [ ! -d "$root/" ] || echo "missing_file=$1 $file"
    done
}

# The kubelet runs every file in the directory, whatever its extension. By default, it always pulls the tag `latest`.
# shellcheck disable=SC2016
print_images() {
  for file in "$MANIFESTS"/*; do
    print_items "$file" | awk -F ': *' '$1 == "imagePullPolicy" { policy = $2 }
      $1 == "image" { sub(/^image: */, ""); images[$0]; print "image=" $0 }
      END { for (image in images) if (policy == "Always" || !policy && image ~ /(^|\/)[^:@\/]+(:latest)?$/)
        print "always_pulled=" image }'
  done
}

is_masked() { [ "$(readlink "$SYSTEMD/system/$1")" = /dev/null ]; }

# Prints what turns swap on at the next boot.
print_swap_sources() {
  for name in $SWAP_SERVICES; do
    for link in "$SYSTEMD"/system/*.wants/"$name".service; do
      [ ! -L "$link" ] && [ ! -e "$link" ] || is_masked "$name.service" || echo "swap=$name.service"
    done
  done
  ! is_masked swap.target || return 0
  print_plain /etc/fstab | awk '$3 == "swap" && $4 !~ /noauto/ { print $1 }' |
    sed -E 's,^(PART)?(UUID|LABEL)=,/dev/disk/by-\L\1\2/,' | while read -r device; do
      is_masked "$(systemd-escape --path --suffix=swap "$device")" || echo swap=/etc/fstab
    done
  for unit in "$SYSTEMD"/system/*.wants/*.swap /run/systemd/generator.late/swap.target.wants/*.swap; do
    [ ! -e "$unit" ] || is_masked "${unit##*/}" || echo "swap=${unit##*/}"
  done
  # A file in /etc replaces the distribution's, even an empty one.
  zram=$SYSTEMD/zram-generator.conf
  [ -e $zram ] || zram=/usr/lib/systemd/zram-generator.conf
  for file in $zram "$SYSTEMD"/zram-generator.conf.d/*.conf; do
    ! print_plain "$file" | grep -q '^ *\[zram' || print_plain "$file" | grep -q '^ *mount-point' ||
      is_masked dev-zram0.swap || is_masked systemd-zram-setup@zram0.service || echo "swap=$file"
  done
}

# Prints what decides whether the node works after its next boot.
# shellcheck disable=SC2086
print_boot() {
  print_uptime
  ! kubelet_rejects_swap || print_swap_sources | sort -u
  limited stat -Lc '%n %Y' $KUBELET_CONFIGS $CONTAINERD/config.toml |
    awk -v now="$(date +%s)" '{ print "age=" $1, now - $2 }'
  find_servers 'etcd|kube-(apiserver|controller|scheduler)' | while read -r pid name; do
    [ "$name" != kube-controller ] || name=kube-controller-manager
    print_missing_files "$name" "$pid"
  done
  if print_images | grep .; then
    images=$(limited crictl images -v) || echo images_unknown=yes
    echo "$images" | sed -nE 's/^Repo(Tags|Digests): /has_image=/p'
  fi
  echo
  limited systemctl show $UNITS -p Id,UnitFileState,ActiveState,WantedBy,RequiredBy,TriggeredBy \
    -p ExecMainStartTimestampMonotonic
} 2> /dev/null

print_certificate() { case $1 in *.conf) kubeconfig_data "$1" client-certificate ;; *) cat "$1" ;; esac; }
kubeconfig_data() { sed -n "s/^ *$2-data: *//p" "$1" | base64 -d; }
# Whether the CA has not signed the certificate on stdin. Other probes check the dates.
is_unsigned_by() {
  limited openssl verify -no_check_time -partial_chain -CAfile "$@" 2>&1 | grep -qE '^error [0-9]+ at'
}

# Prints the problems of a certificate in kubeadm's layout. Arguments: CA CERTIFICATE.
verify_certificate() {
  [ -f "$1" ] && [ -f "$2" ] && certificate=$(print_certificate "$2") && [ -n "$certificate" ] || return 0
  # The file may include intermediate CAs.
  case $2 in *.crt) set -- "$1" "$2" -untrusted "$2" ;; esac
  ! echo "$certificate" | is_unsigned_by "$1" ${3:+"$3" "$4"} || echo "unsigned=$2 $1"
  key=${2%.crt}.key
  [ ! -f "$key" ] || ! public=$(limited openssl pkey -passin pass: -in "$key" -pubout) ||
    [ "$public" = "$(limited openssl x509 -noout -pubkey -in "$2")" ] || echo "wrong_key=$2 $key"
}

# Prints no part of a private key.
verify_certificates() {
  kubelet=/var/lib/kubelet/pki/kubelet-client-current.pem
  for file in $PKI/apiserver.crt $PKI/apiserver-kubelet-client.crt "$KUBERNETES"/*.conf $kubelet; do
    verify_certificate $PKI/ca.crt "$file"
  done
  verify_certificate $PKI/front-proxy-ca.crt $PKI/front-proxy-client.crt
  for name in apiserver-etcd-client etcd/server etcd/peer etcd/healthcheck-client; do
    verify_certificate $PKI/etcd/ca.crt $PKI/$name.crt
  done
  for ca in $PKI/ca.crt $PKI/front-proxy-ca.crt $PKI/etcd/ca.crt; do
    [ ! -f "$ca" ] || limited awk -v hash="openssl x509 -noout -pubkey | sha256sum | sed 's|^|ca=$ca |'" \
      '/BEGIN CERT/, /END CERT/ { print | hash } /END CERT/ { close(hash) }' "$ca"
  done
  limited openssl x509 -noout -subject -in $kubelet
  key=$(sed -n 's/^ *- --service-account-signing-key-file=//p' $MANIFESTS/kube-apiserver.yaml)
  [ ! -f "$key" ] || ! public=$(limited openssl pkey -passin pass: -in "$key" -pubout) ||
    echo "signing_key=$(echo "$public" | grep -v '^-' | base64 -d | openssl dgst -sha256 -binary | base64)"
} 2> /dev/null

# Prints the nanoseconds for which each server ran and waited for a CPU, and the counters of the servers' connections.
print_counters() {
  find_servers 'etcd|kube-apiserver' | while read -r pid name; do
    awk -v process="$name $pid" '{ ran += $1; waited += $2 }
      END { printf "cpu=%s %.0f %.0f\n", process, ran, waited }' "/proc/$pid/task"/*/schedstat
  done
  for ports in 'sport = :2380 or dport = :2380' 'sport = :2379 or sport = :6443'; do
    limited ss -Htin state established "( $ports )" | head -n 600
  done | grep -oE '^[0-9].*|(bytes_acked|data_segs_out):[0-9]+| retrans:[0-9/]+' || true
} 2> /dev/null

# Prints nothing if grep fails. Arguments: SETTING VALUE_IF_FOUND VALUE_IF_NOT GREP_ARGUMENT...
print_setting_by_search() {
  found="setting=$1 $2" missing="setting=$1 $3"
  shift 3
  limited grep -q "$@"
  case $? in 0) echo "$found" ;; 1) echo "$missing" ;; esac
}

# Prints only whether a program has proxy variables, because their values may have passwords.
# shellcheck disable=SC2086
print_settings() {
  if { read -r _ && read -r _; } < /proc/swaps; then echo 'setting=swap on'; else echo 'setting=swap off'; fi
  case $(cat /sys/fs/selinux/enforce) in 1) mode=enforcing ;; 0) mode=permissive ;; *) mode=disabled ;; esac
  echo "setting=selinux $mode"
  [ -e /sys/fs/cgroup/cgroup.controllers ] && echo 'setting=cgroup-version v2' || echo 'setting=cgroup-version v1'
  limited grep -shoE '^[^#]*cgroup-?[Dd]river[:=] *"?(systemd|cgroupfs)' $KUBELET_CONFIGS |
    sed -nE '$s/.*(systemd|cgroupfs)$/setting=kubelet-cgroup-driver \1/p'
  [ ! -f $CONTAINERD/config.toml ] || [ -S /run/crio/crio.sock ] || print_setting_by_search runtime-cgroup-driver \
    systemd cgroupfs -RE '^[^#]*SystemdCgroup *= *true' --include='*.toml' $CONTAINERD
  files=$(find_servers 'kubelet|containerd|crio|k3s-server|rke2' | sed 's,^\([0-9]*\) .*,/proc/\1/environ,')
  [ -z "$files" ] || print_setting_by_search proxy-variables set unset -ziE '^https?_proxy=.' $files
}

# Prints the change time and 16 bits of a checksum of each file that CONFIGS does not have, or nothing if one fails.
# shellcheck disable=SC2086
list_other_files() {
  files=$(limited find $KUBERNETES/ -maxdepth 3 -type f ! -path '*/tmp/*' ! -path "$MANIFESTS/*.yaml" \
    ! -name '*.log' ! -path '*[!a-zA-Z0-9/._-]*' -size -1000k) && files=$(echo "$files" | sort | head -n 100) &&
    [ -n "$files" ] && sums=$(limited sha256sum $files) || return 0
  echo "$sums" | sed -E 's/^(.{4})[^ ]* +/checksum=\1 /'
  limited stat -c 'modified=%Z %n' $files
}

# Prints the largest of the lines "AMOUNT NAME" on stdin. Argument: KEY.
print_largest() { sort -rn | head -n 30 | sed "s/^/$1=/"; }

print_facts() {
  print_uptime
  print_settings
  list_other_files
  for column in memory=rss threads=nlwp; do
    limited ps -eo "${column#*=}=,comm=" | awk '{ sum[$2] += $1 } END { for (name in sum) print sum[name], name }' |
      print_largest "${column%=*}"
  done
  template='exit={{.status.metadata.name}} {{.status.exitCode}} {{.status.finishedAt}} {{.status.reason}}'
  for id in $(limited crictl ps -q --state exited --label io.kubernetes.pod.namespace=kube-system \
    --name "^($(echo "$RESTARTABLE_PODS" | tr ' ' '|'))\$" | head -n 3); do
    limited crictl inspect -o go-template --template "$template" "$id" || break
  done
} 2> /dev/null

# Counts for 2 s on the first filesystem that has less than a fifth of its space or inodes left.
# shellcheck disable=SC2016,SC2086
print_largest_directories() {
  first_full='$5 + 0 >= 80 { print $6; exit }'
  set -- inodes --inodes "$(limited df -Pi $DATA_DIRS | awk "$first_full")"
  [ -n "$3" ] || set -- space -k "$(limited df -Pk $DATA_DIRS | awk "$first_full")"
  [ -z "$3" ] || limited nice stdbuf -oL du -x -d 4 "$2" "$3" | print_largest "$1"
} 2> /dev/null

print_watchdogs() {
  [ -e /dev/watchdog ] || echo watchdog=missing
  for file in /sys/class/watchdog/*/state; do read -r state < "$file" && echo "watchdog=$state"; done 2> /dev/null
}

# Starting curl costs far more than a check, so one process runs all checks if curl has --rate (7.84 and later).
# shellcheck disable=SC2086
poll_health() {
  checks="$KUBELET_HEALTH --next $CONTAINERD_HEALTH"
  rounds=$(seq $((IDLE_SECONDS / POLL_SECONDS)))
  if curl --disable --rate 1 --version 2> /dev/null; then
    for _ in $rounds; do set -- "$@" $checks --next; done
    exec curl --disable --rate $((2 * 60 / POLL_SECONDS))/m "$@" $checks
  fi
  for _ in 0 $rounds; do curl --disable $checks; sleep $POLL_SECONDS; done
}

# Streams the log lines of systemd, the kernel and containerd, address changes and failed health checks.
watch_changes() {
  while printf '\nheartbeat\n'; do sleep $POLL_SECONDS; done &
  heartbeat_loop=$!
  poll_health > /dev/null &
  health_loop=$!
  timeout $IDLE_SECONDS ip -o monitor label address &
  timeout $IDLE_SECONDS journalctl -q -b -f --since=-5s -n 200 -o export --output-fields=UNIT,MESSAGE \
    _PID=1 + _TRANSPORT=kernel + _SYSTEMD_UNIT=containerd.service
  status=$?
  kill $heartbeat_loop $health_loop $! 2> /dev/null
  wait
  [ $status = $TIMED_OUT ]
}

# shellcheck disable=SC2012,SC2086 # The kubelet names the log files.
read_state() {
  case $1 in
    version)
      [ -d /run/systemd/system ] || fail $UNAVAILABLE "systemd is not running" || return
      printf 'protocol=3\nrole=%s\nhostname=%s\n' "$role" "$(uname -n)" ;;
    identity)
      printf 'hostname=%s\nuuid=%s\n' "$(uname -n)" "$(cat /sys/class/dmi/id/product_uuid 2> /dev/null)"
      limited ip -o address show || true ;;
    services)
      print_uptime
      echo "kernel=$(uname -r)"
      find_processes etcd
      [ ! -e $MANIFESTS/etcd.yaml ] && [ ! -e $RKE2/pod-manifests/etcd.yaml ] || echo manifest=etcd
      ! grep -sE "^[ -]*[\"']?--force-new-cluster" $MANIFESTS/etcd.yaml | grep -qv =false || echo force_new_cluster=yes
      check_health kubelet_health $KUBELET_HEALTH
      check_health containerd_health $CONTAINERD_HEALTH
      echo
      limited systemctl show $UNITS -p Id,LoadState,UnitFileState,ConditionResult,ActiveState,SubState,Result \
        -p NRestarts,ExecMainStatus,ExecMainStartTimestampMonotonic ;;
    certificates) requires openssl && list_certificates ;;
    verify-certificates) requires openssl && verify_certificates ;;
    consistency) print_consistency ;;
    boot) print_boot ;;
    counters) requires ss && print_counters ;;
    facts) print_facts; true ;;
    disk-usage) print_largest_directories ;;
    configs) print_time && list_configs ;;
    component-log) is_listed "$2" "$COMPONENTS" && print_component_log "$2" ;;
    watch) watch_changes ;;
    maintenance)
      echo "system=$(limited systemctl is-system-running)"
      find_processes 'kubeadm|etcdutl|apt|apt-get|dpkg|dnf|dnf5|yum|rpm|zypper|pacman'
      # Ansible and unattended upgrades run the package manager as a library.
      limited lslocks -u -o PATH | grep -qE '/dpkg/lock|/\.rpm\.lock' && echo process=package-manager
      # Uses the change time, because `cp -p` and `rsync` keep the modification time.
      for dir in $MANIFESTS $RKE2/pod-manifests; do
        [ ! -d "$dir" ] || limited find "$dir/" -maxdepth 1 -cmin -5 -exec echo changed=yes ';' || return
      done
      for pod in $PODS; do
        [ -e "$MANIFESTS/$pod.yaml" ] || limited systemctl -q is-enabled "$pod" || echo "missing=$pod"
      done ;;
    metrics)
      print_time
      grep -hE '^(Mem|Swap|cpu |btime |procs_| *[0-9])' /proc/meminfo /proc/stat /proc/loadavg /proc/diskstats
      print_swap
      print_watchdogs
      print_disk_usage ;;
    containers)
      requires crictl && limited crictl ps -a --label io.kubernetes.pod.namespace=kube-system -o json ;;
    last-container)
      is_listed "$2" "$PODS" && requires crictl && id=$(find_container "$2" --latest) &&
        limited crictl inspect -o go-template --template '{{.status.state}}={{.status.exitCode}}' "$id" ;;
    pod-log)
      # Works without the container runtime.
      is_listed "$2" "$PODS" && print_time &&
        file=$(ls -t $POD_LOGS/kube-system_"$2"-*/"$2"/*.log | head -n 1) && tail_log "$2" "$file" 200 ;;
    unit-log) is_listed "$2" "$UNITS" && print_time && limited journalctl -q -b -u "$2" -n 800 -o cat ;;
    rke2-kubelet-log) print_time && tail_log kubelet $RKE2/logs/kubelet.log 800 ;;
    # The ring buffer is readable even if the disk with the journal has failed.
    kernel-log) print_time && print_uptime && log=$(limited dmesg -k) && printf '%s\n' "$log" | tail -n 5000 ;;
    *) fail $INVALID "unknown verb" ;;
  esac
}

while request=$(timeout $IDLE_SECONDS head -c 64) && [ ${#request} = 64 ]; do
  # shellcheck disable=SC2086 # Splits the request into words, without globbing.
  { set -f; set -- $request '' '' ''; set +f; }
  printf '\n%s begin\n' "$1"
  case $2 in
    start | restart | restart-rke2 | stop-container | announce | remove-vip | renew-certificates | reboot)
      change_state "$2" "$3" ;;
    *) read_state "$2" "$3" ;;
  esac < /dev/null 2>&1
  printf '\n%s end %s\n' "$1" $?
done
