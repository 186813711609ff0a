#!/bin/sh
# Installs or upgrades defib's SSH access on a node. Run it as root. `defib node install` fills in the keys and the
# node script.
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
umask 022

reader_key='@READER_KEY@'
operator_key='@OPERATOR_KEY@'
user=defib-node
home=/etc/defib-node
script=/usr/local/sbin/defib-node
sudoers=/etc/sudoers.d/defib-node

[ -d /run/systemd/system ] || { echo "systemd is not running" >&2; exit 1; }
for program in sudo visudo useradd timeout; do
  command -v $program > /dev/null || { echo "$program is not installed" >&2; exit 1; }
done
if [ -s $home/.ssh/authorized_keys ] && ! grep -qF "$reader_key" $home/.ssh/authorized_keys; then
  echo "the node has the keys of another defib installation; to revoke them, first run: defib node uninstall" >&2
  exit 1
fi

# The user owns no files. The password hash `*` matches no password, and does not lock the account.
mkdir -p $home/.ssh "${script%/*}"
id $user > /dev/null 2>&1 || useradd --system --home-dir $home --no-create-home --shell /bin/sh --password '*' $user

cat > $script.new <<'END_OF_SCRIPT'
@NODE_SCRIPT@
END_OF_SCRIPT
chmod 0755 $script.new

# sudo ignores a file with a dot in its name.
echo "Defaults:$user !requiretty" > $sudoers.new
: > $home/.ssh/authorized_keys.new
authorize() {
  echo "$user ALL=(root) NOPASSWD: $script $1" >> $sudoers.new
  echo "restrict,command=\"sudo -n $script $1\" $2" >> $home/.ssh/authorized_keys.new
}
authorize reader "$reader_key"
[ -z "$operator_key" ] || authorize operator "$operator_key"
chmod 0440 $sudoers.new
visudo -c -f $sudoers.new > /dev/null

for file in $script $sudoers $home/.ssh/authorized_keys; do mv "$file.new" "$file"; done
echo "hostname=$(uname -n)"
sed 's/^/host_key=/' /etc/ssh/ssh_host_*_key.pub
