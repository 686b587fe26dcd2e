# shellcheck shell=sh
# Prints what only root can find out about this host.
data=${ORC_DATA_DIR:-/var/lib/orc}
if [ -e "$data/node.json" ]; then
    echo "cluster=$(sed -n 's/.*"cluster": *"\([^"]*\)".*/\1/p' "$data/node.json" | head -n 1)"
fi
for entry in "$data"/containers/* "$data"/volumes/* "$data"/manager/blobs/*; do
    if [ -e "$entry" ]; then echo "has_data=yes" && break; fi
done
service=orc
[ "$data" = /var/lib/orc ] || service=orc-$(cat "$data/engine.id" 2>/dev/null || true)
if [ -e "/etc/systemd/system/multi-user.target.wants/$service.service" ] || [ -e "/etc/runlevels/default/$service" ]; then
    echo "has_service=yes"
fi
if command -v git >/dev/null; then echo "has_git=yes"; fi
echo "restic=$(restic version 2>/dev/null | cut -d ' ' -f 2)"
if LC_ALL=C ufw status 2>/dev/null | grep -qx 'Status: active'; then
    echo "firewall=ufw"
elif firewall-cmd --state >/dev/null 2>&1; then
    echo "firewall=firewalld"
fi
