#!/usr/bin/env bash
# Installs the package from dist/ with the documented commands, on a fresh Debian with real systemd next to the lab's
# control plane. Then upgrades, removes and purges the package, and runs the other Linux files in dist/.
# The argument is the defib-lab binary. Requires root. Only the cached Debian root filesystem is left behind.
# shellcheck disable=SC2016 # Commands in single quotes run on the test machine, or belong to apt.
set -euo pipefail
cd "$(dirname "$0")/.."

lab=$(realpath "$1")
export DEFIB_LAB=install
lab_dir=/run/defib-lab-install
# shellcheck source=/dev/null
. /etc/os-release
rootfs=${XDG_CACHE_HOME:-$HOME/.cache}/defib-install/$VERSION_CODENAME
package=$(ls dist/defib_*_amd64.deb)
work=$(mktemp -d)
nspawn_pid=
booted=

clean_up() {
  local status=$?
  [ -z "$nspawn_pid" ] || [ -n "$booted" ] || cat "$work/boot.log" >&2
  # SIGTERM shuts the machine down.
  [ -z "$nspawn_pid" ] || { kill "$nspawn_pid" && wait "$nspawn_pid"; } 2> /dev/null || true
  "$lab" down > /dev/null 2>&1 || true
  # On a host without systemd, nspawn and podman leave their cgroups behind.
  find /sys/fs/cgroup/{,*/}{payload,supervisor,libpod_parent} -depth -type d -exec rmdir {} \; 2> /dev/null || true
  rm -rf "$work"
  exit "$status"
}
trap clean_up EXIT

step() { echo "== $1 (${SECONDS} s)"; }

# Runs a script as root on the test machine, a systemd-nspawn container.
on_machine() {
  nsenter --target "$init_pid" --mount --uts --ipc --net --pid \
    env -i HOME=/root TERM=dumb PATH=/usr/sbin:/usr/bin:/sbin:/bin bash -euo pipefail -c 'cd; sudo() { "$@"; }; eval "$1"' - "$1"
}

# Receives notifications on port 9999 in the machine's network namespace and writes them to a file.
inbox_script='
import http.server, sys
class Inbox(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        text = self.rfile.read(int(self.headers["content-length"])).decode()
        print(self.headers["title"], text, "", sep="\n", file=open(sys.argv[1], "a"))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"{\"id\":\"1\"}")
http.server.HTTPServer(("127.0.0.1", 9999), Inbox).serve_forever()'

# Prints the commands in one section of a document.
documented_commands() { awk -v section="$2" '/^#/ { in_section = $0 == section } in_section && sub(/^    /, "")' "$1"; }

# Fails unless $work/output contains the given text.
expect() { grep -qF -- "$1" "$work/output" || { echo "missing from the output: $1" >&2; return 1; }; }

if [ ! -d "$rootfs" ]; then
  step "bootstrapping $PRETTY_NAME in $rootfs (first run only)"
  # Third-party repositories use the distribution's codename too, so also select by origin.
  mirror=$(apt-get indextargets --format '$(REPO_URI)' "Created-By: Packages" "Origin: ${ID^}" \
    "Codename: $VERSION_CODENAME" | sort | head -n 1)
  # debootstrap cannot read apt's mirror lists (mirror+file:), but has a default mirror.
  [[ $mirror != mirror* ]] || mirror=
  mkdir -p "$(dirname "$rootfs")"
  rm -rf "$rootfs.new"
  debootstrap --variant=minbase --include=systemd-sysv,dbus "$VERSION_CODENAME" "$rootfs.new" "$mirror" > "$work/debootstrap.log" \
    || { tail "$work/debootstrap.log" >&2; exit 1; }
  mv "$rootfs.new" "$rootfs"
fi

step "starting a control plane"
"$lab" up > /dev/null 2> "$work/lab.log" || { tail "$work/lab.log" >&2; exit 1; }

step "booting a fresh Debian next to the control plane"
mkdir "$work/home"
cp "$package" "$lab_dir/talosconfig" "$work/home"
# Embed the certificates, as `talosctl kubeconfig` does.
pki() { base64 -w 0 "$lab_dir/pki/$1"; }
sed -E 's/(certificate-authority|client-certificate|client-key):/\1-data:/g' "$lab_dir/kubeconfig" \
  | sed "s,$lab_dir/pki/kubernetes-ca.crt,$(pki kubernetes-ca.crt),; s,$lab_dir/pki/admin.crt,$(pki admin.crt),;
      s,$lab_dir/pki/admin.key,$(pki admin.key)," > "$work/home/kubeconfig"
chmod 0600 "$work/home"/*config
# The next version, for the upgrade.
dpkg-deb --raw-extract "$package" "$work/next"
sed -i 's/^Version: .*/&.next/' "$work/next/DEBIAN/control"
dpkg-deb -Znone --root-owner-group --build "$work/next" "$work/home/next.deb" > /dev/null
options=(--quiet --directory="$rootfs" --volatile=overlay --boot --register=no --network-namespace-path="$lab_dir/namespaces/ops"
  --bind-ro="$work/home:/mnt" --machine=defib-install)
[ -d /run/systemd/system ] || options+=(--keep-unit)
systemd-nspawn "${options[@]}" < /dev/null > "$work/boot.log" 2>&1 &
nspawn_pid=$!
until init_pid=$(pgrep --parent "$nspawn_pid"); do kill -0 "$nspawn_pid"; sleep 0.1; done
until [[ "$(on_machine 'systemctl is-system-running --wait' 2> /dev/null)" =~ running|degraded ]]; do
  kill -0 "$nspawn_pid"
  sleep 0.2
done
booted=yes
on_machine 'cp /mnt/* . && ! command -v openssl'
# The machine cannot reach a mirror, and defib must work on Talos without the recommended packages.
on_machine 'echo "APT::Install-Recommends false;" > /etc/apt/apt.conf.d/no-recommends'

step "installing the package and running the first check, following docs/installation.md"
started_at=$SECONDS
on_machine "$(documented_commands docs/installation.md '## Debian package')" 2>&1 | tee "$work/output"
expect "HEALTHY"
[ $((SECONDS - started_at)) -lt 300 ]
on_machine 'kubectl-defib --help' > "$work/output"
expect "Usage: kubectl defib"

step "a rehearsed outage sends a notification and produces a report"
"$lab" exec ops -- python3 -c "$inbox_script" "$work/output" 2> /dev/null &
inbox_pid=$!
: > "$work/output"
on_machine '
  for _ in $(seq 100); do if (: > /dev/tcp/127.0.0.1/9999) 2> /dev/null; then exit; fi; sleep 0.1; done; false'
on_machine 'cp defib.yaml first.yaml'
# Run the documented commands, with the local inbox in place of ntfy.sh.
on_machine "$(documented_commands docs/notifications.md '## Try it without a cluster' | grep -E '^(echo|defib) ' \
  | sed 's,https://ntfy.sh/TOPIC,http://127.0.0.1:9999/topic,')" > "$work/report" 2>&1 || { cat "$work/report" >&2; exit 1; }
on_machine 'mv first.yaml defib.yaml'
kill "$inbox_pid"
expect 'SIMULATION of cluster "model": Outage'
expect "recovered after"
cp "$work/report" "$work/output"
expect "## Timeline (UTC)"

step "installing the service, following docs/installation.md"
# Use the same file names and locations as docs/setup.md.
on_machine '
  mkdir pki
  mv kubeconfig pki/
  mv talosconfig defib-talosconfig
  rm defib.yaml
  defib init --talosconfig defib-talosconfig --kubeconfig pki/kubeconfig
'
on_machine "$(documented_commands docs/installation.md '## systemd service' | sed '$d')"
# The last command shows the state, which is unknown until defib has seen the cluster.
on_machine 'for _ in $(seq 60); do if sudo defib status | grep HEALTHY; then exit; fi; sleep 0.5; done; false'
# defib updates its systemd status every few seconds.
on_machine 'for _ in $(seq 30); do if systemctl show defib --property=StatusText | grep Healthy; then exit; fi; sleep 0.5; done; false'
on_machine 'systemctl show defib --property=ActiveState,StatusText,WatchdogUSec; stat -c "%U %a" /etc/defib/defib-talosconfig' \
  | tee "$work/output"
expect "ActiveState=active"
expect "StatusText=lab (Healthy)"
expect "WatchdogUSec=2min"
expect "root 600"
on_machine '
  sed -i "s/^mode: .*/mode: ask/" /etc/defib/defib.yaml
  echo "    arm: [restart-kubelet]" >> /etc/defib/defib.yaml
  systemctl reload defib
  defib status | grep -F "Automatic repairs require approval"
  ls /usr/share/man/man1/defib{,-check}.1* /usr/share/bash-completion/completions/defib
  ls /usr/share/doc/defib/deploy/node/etcd-recovery.sh'

step "the systemd watchdog restarts a hung defib"
on_machine '
  mkdir -p /run/systemd/system/defib.service.d
  printf "[Service]\nWatchdogSec=15\n" > /run/systemd/system/defib.service.d/soon.conf
  systemctl daemon-reload
  systemctl restart defib
  hung_pid=$(systemctl show defib --property=MainPID --value)
  kill -STOP "$hung_pid"
  for _ in $(seq 120); do
    pid=$(systemctl show defib --property=MainPID --value)
    if [ "$pid" != 0 ] && [ "$pid" != "$hung_pid" ] && systemctl is-active --quiet defib; then exit; fi
    sleep 0.5
  done
  false'

step "an upgrade keeps the journal"
on_machine '
  defib pause --reason upgrade-test --for 1h
  before=$(systemctl show defib --property=MainPID)
  apt-get install -y ./next.deb
  [ "$before" != "$(systemctl show defib --property=MainPID)" ]
  systemctl is-active defib
  defib status' 2>&1 | tee "$work/output"
expect upgrade-test

step "removal keeps the configuration and the journal, and purge deletes both"
on_machine '
  apt-get remove -y defib
  ls -d /etc/defib/defib.yaml /var/lib/defib/journal
  if grep -x defib /proc/[0-9]*/comm; then exit 1; fi
  apt-get purge -y defib
  find / -xdev -path /root -prune -o -path /var/lib/apt -prune -o -path /proc -prune -o -iname "*defib*" -print' 2>&1 | tee "$work/output"
if sed '1,/Purging/d' "$work/output" | grep '^/'; then
  echo "purge left these files behind" >&2
  exit 1
fi

step "a real API server accepts deploy/kubernetes.yaml"
dry_run_create() { # arguments: the object's position in the file, and its API path
  awk -v RS='---\n' "NR == $1" deploy/kubernetes.yaml | "$lab" exec ops -- curl --silent --show-error --fail-with-body \
    --cacert "$lab_dir/pki/kubernetes-ca.crt" --cert "$lab_dir/pki/admin.crt" --key "$lab_dir/pki/admin.key" \
    --header 'Content-Type: application/yaml' --data-binary @- --output "$work/response" \
    "https://192.0.2.100:6443/$2?dryRun=All&fieldValidation=Strict" || { cat "$work/response" >&2; return 1; }
}
dry_run_create 1 api/v1/namespaces/default/persistentvolumeclaims
dry_run_create 2 apis/apps/v1/namespaces/default/deployments

step "the container image loads and runs"
podman=(podman --root "$work/images" --runroot "$work/run" --storage-driver vfs --runtime runc --cgroup-manager cgroupfs --events-backend none
  --tmpdir "$work/podman")
image=$("${podman[@]}" load --quiet --input dist/defib-*-image-amd64.tar | sed 's/.*: //')
"${podman[@]}" run --rm --network none --ulimit nofile=1024:1024 --ulimit nproc=1024:1024 "$image" rehearse incident-a | tail -n 3

step "the rpm package installs and runs"
# Its scriptlets call the Debian package's scripts, which were tested above.
rpm --root "$work/rpm" --install --nodeps --noscripts "$PWD"/dist/defib-*.x86_64.rpm
rpm --root "$work/rpm" --verify --nodeps defib
(cd "$work" && rpm/usr/bin/kubectl-defib --version && rpm/usr/bin/defib rehearse incident-a | tail -n 3)

step "the archive's binary runs"
tar -xzf dist/defib-x86_64-unknown-linux-musl-v*.tar.gz -C "$work" --strip-components=1
(cd "$work" && ./defib rehearse incident-a | tail -n 3)

step "the ARM binary runs"
qemu-aarch64-static dist/defib-*-linux-arm64 rehearse incident-a | tail -n 3
step "done"
