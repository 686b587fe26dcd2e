#!/bin/sh
# Answers ACME DNS-01 challenges with dynamic updates (RFC 2136), which BIND, Knot and PowerDNS accept.
# It needs `nsupdate` and `dig`. Edit the settings, install it on each manager, and run:
#
#     orc route set --dns-program /usr/local/bin/rfc2136.sh
set -eu

# The server that accepts updates.
primary=ns1.example.org
# All authoritative servers of the zone. The certificate authority may ask any of them.
servers="ns1.example.org ns2.example.org"
port=53
# The TSIG key, in the format that `tsig-keygen` prints.
key_file=/etc/orc/acme.key

action=$1 name=$2 value=$3

update() {
    printf 'server %s %s\nupdate %s\nsend\n' "$primary" "$port" "$1" | nsupdate -k "$key_file"
}

case $action in
present)
    update "add $name 60 TXT \"$value\""
    # orc ends this program if it takes longer than ten minutes.
    for server in $servers; do
        until dig +short -p "$port" "@$server" TXT "$name" | grep -qF -e "$value"; do
            sleep 2
        done
    done
    ;;
cleanup)
    update "delete $name TXT \"$value\""
    ;;
*)
    echo "usage: $0 present|cleanup NAME VALUE" >&2
    exit 2
    ;;
esac
