# shellcheck shell=sh
# Prints what only root can find out about this host.
if [ -e /var/lib/orc/node.json ]; then
    echo "cluster=$(sed -n 's/.*"cluster": *"\([^"]*\)".*/\1/p' /var/lib/orc/node.json | head -n 1)"
fi
for entry in /var/lib/orc/containers/* /var/lib/orc/volumes/* /var/lib/orc/manager/blobs/*; do
    if [ -e "$entry" ]; then echo "has_data=yes" && break; fi
done
if [ -e /etc/systemd/system/multi-user.target.wants/orc.service ] || [ -e /etc/runlevels/default/orc ]; then
    echo "has_service=yes"
fi
if sudo -l -U "${SUDO_USER:-root}" 2>/dev/null | tr -s ' \n' ' ' | grep -q 'NOPASSWD: [^(]*/orc engine connect'; then
    echo "has_sudo_rule=yes"
fi
