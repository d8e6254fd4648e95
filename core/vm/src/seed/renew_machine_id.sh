# shellcheck shell=sh disable=SC2154 # the seed sets the variable id
marker=/var/lib/cloud/holdfast-machine-id
[ -f /etc/machine-id ] && [ "$(cat $marker 2>/dev/null)" != "$id" ] || exit 0
if [ "$(cat /etc/machine-id)" != "$id" ]; then
    echo "$id" >/etc/machine-id || exit
    [ ! -f /var/lib/dbus/machine-id ] || echo "$id" >/var/lib/dbus/machine-id
    systemctl --no-block try-restart systemd-journald.service
    systemctl --no-block try-restart systemd-networkd.service
fi
echo "$id" >$marker
