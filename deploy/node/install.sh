#!/bin/sh
# Installs or upgrades defib's SSH access on a node. Run it as root. `defib node install` fills in the keys and the
# other scripts.
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
umask 022

reader_key='@READER_KEY@'
operator_key='@OPERATOR_KEY@'
# Each role has its own user, because a ForceCommand in sshd_config overrides a key's command.
reader=defib-node reader_home=/etc/defib-node
operator=defib-node-operator operator_home=/etc/defib-node/operator
sudoers=/etc/sudoers.d/defib-node

fail() { echo "$1" >&2; exit 1; }
has_user() { id "$1" > /dev/null 2>&1; }

[ -d /run/systemd/system ] || fail 'systemd is not running'
for program in sudo visudo useradd userdel pkill timeout; do
  command -v $program > /dev/null || fail "$program is not installed"
done
if [ -s $reader_home/.ssh/authorized_keys ] && ! grep -qF "$reader_key" $reader_home/.ssh/authorized_keys; then
  fail 'the node has the keys of another defib installation; to revoke them, first run: defib node uninstall'
fi
host_keys=$(sed 's/^/host_key=/' /etc/ssh/ssh_host_*_key.pub)

# On Flatcar, /usr is read-only.
script_dir=/usr/local/sbin
{ mkdir -p $script_dir && [ -w $script_dir ]; } 2> /dev/null || script_dir=/opt/bin
script=$script_dir/defib-node

# A failed upgrade keeps the existing access, and a failed first installation leaves nothing.
if has_user $reader; then is_upgrade=true; else is_upgrade=false; fi
clean_up() {
  [ $? != 0 ] || return 0
  rm -f $script.new $sudoers.new
  $is_upgrade || sh <<'END_OF_SCRIPT'
@UNINSTALL_SCRIPT@
END_OF_SCRIPT
} > /dev/null 2>&1
trap clean_up EXIT

mkdir -p $script_dir
cat > $script.new <<'END_OF_SCRIPT'
@NODE_SCRIPT@
END_OF_SCRIPT
chmod 0755 $script.new

# sudo ignores a file with a dot in its name. sudo-rs never requires a terminal, and rejects the setting.
echo "Defaults:$reader${operator_key:+,$operator} !requiretty" > $sudoers.new
visudo -c -f $sudoers.new > /dev/null 2>&1 || : > $sudoers.new
echo "$reader ALL=(root) NOPASSWD: $script reader" >> $sudoers.new
[ -z "$operator_key" ] || echo "$operator ALL=(root) NOPASSWD: $script operator" >> $sudoers.new
chmod 0440 $sudoers.new
log=$(visudo -c -f $sudoers.new 2>&1) || fail "visudo rejects defib's rules ($(echo "$log" | head -n 1))"

# The users own no files. The password hash `*` matches no password, and does not lock the account.
add_user() { has_user "$1" || useradd --system --no-create-home --shell /bin/sh --password '*' "$@"; }
add_user $reader --home-dir $reader_home
# With one group, one entry in sshd's AllowGroups admits both users.
[ -z "$operator_key" ] || add_user $operator --home-dir $operator_home --gid "$(id -g $reader)"

# Arguments: ROLE HOME KEY.
authorize() {
  mkdir -p "$2/.ssh"
  echo "restrict,command=\"sudo -n $script $1\" $3" > "$2/.ssh/authorized_keys.new"
  mv "$2/.ssh/authorized_keys.new" "$2/.ssh/authorized_keys"
}
mv $script.new $script
if [ -n "$operator_key" ]; then authorize operator $operator_home "$operator_key"; else rm -rf $operator_home; fi
mv $sudoers.new $sudoers
authorize reader $reader_home "$reader_key"

# An open session would keep the old script, and the role of a revoked key. A container may use the same user ID.
for user in $reader $operator; do
  if has_user "$user"; then pkill -KILL --ns 1 --nslist pid,ipc -u "$user" || true; fi
done
if [ -z "$operator_key" ] && has_user $operator; then userdel --force $operator; fi
printf 'hostname=%s\n%s\n' "$(uname -n)" "$host_keys"
