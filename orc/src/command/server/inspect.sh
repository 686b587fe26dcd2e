# shellcheck shell=sh
# Prints what the SSH user can find out about this host, as lines of the form NAME=VALUE.
echo "system=$(uname -s)"
echo "architecture=$(uname -m)"
echo "hostname=$(uname -n)"
echo "uid=$(id -u)"
echo "home=$HOME"
case :$PATH: in *:/usr/local/bin:*) echo "finds_new_program=yes" ;; esac
program=$(command -v orc) || program=
PATH=$PATH:/usr/sbin:/sbin
if [ -n "$program" ]; then
    program=$(readlink -f "$program")
    echo "program=$program"
    echo "program_owner=$(stat -c %u "$program")"
    echo "version=$("$program" version --short)"
    echo "checksum=$(sha256sum <"$program" | cut -c -64)"
    if dpkg-query --search "$program" >/dev/null 2>&1; then echo "is_packaged=yes"; fi
    if [ -e "${program%/*}/.orc-previous" ]; then echo "is_half_upgraded=yes"; fi
fi
if [ -d /run/systemd/system ] || [ -e /run/openrc/softlevel ]; then echo "has_service_manager=yes"; fi
if ! command -v sudo >/dev/null; then
    echo "sudo=missing"
elif ! sudo -k -n true 2>/dev/null; then
    echo "sudo=password"
fi
for entry in "${XDG_DATA_HOME:-$HOME/.local/share}"/orc/containers/* "${XDG_DATA_HOME:-$HOME/.local/share}"/orc/volumes/*; do
    if [ -e "$entry" ] && [ "$(id -u)" != 0 ]; then echo "has_rootless_data=yes" && break; fi
done
addresses=$(ip -o address show scope global 2>/dev/null | awk '{ sub("/.*", "", $4); printf "%s ", $4 }')
echo "addresses=${addresses:-$(hostname -I 2>/dev/null)}"
