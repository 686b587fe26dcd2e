#!/usr/bin/env bash
# Measures routes beside Caddy, Traefik and HAProxy, and the time until a change is live. Needs these, wrk and openssl.
#
#   benches/routes.sh [peers] [change]     RUNS=5  DURATION=15
set -euo pipefail
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
own_machine "$@"
trap '"$orc" engine stop >/dev/null 2>&1; rm -rf "$work"' EXIT
cd "$work"
echo "127.0.0.1 localhost shop.test" >hosts
mount --bind hosts /etc/hosts

# Prints the attributes of a service that runs a program of this machine.
runs_program() {
    local mounts="/usr:/usr:ro, /lib:/lib:ro, /lib64:/lib64:ro, '$work:/w:ro'"
    echo "image: orc/demo, volumes: [$mounts, '$(command -v "$1"):/$1:ro'], command: '/$*'"
}

# All proxies are containers with a published port, and have the same certificate and the same backend.
write_peers() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.test \
        -addext subjectAltName=DNS:shop.test -keyout key -out crt 2>/dev/null
    cat crt key >site.pem
    local defaults=$'defaults\n mode http\n timeout connect 2s\n timeout client 1m\n timeout server 1m'
    cat >web.cfg <<END
global
 nbthread 1
 maxconn 1000
$defaults
frontend web
 bind :80
 http-request return status 200 content-type text/plain string $(printf '%01000d' 0)
END
    cat >haproxy.cfg <<END
global
 maxconn 1000
$defaults
listen shop
 bind :443 ssl crt /w/site.pem
 option forwardfor
 http-reuse always
 server web web:80
END
    cat >Caddyfile <<END
{
	admin off
	auto_https off
}
:443 {
	tls /w/crt /w/key
	reverse_proxy web:80 {
		transport http {
			keepalive_idle_conns_per_host 200
		}
	}
}
END
    cat >traefik.yaml <<END
tls: {certificates: [{certFile: /w/crt, keyFile: /w/key}]}
http:
  routers: {shop: {rule: "PathPrefix(\`/\`)", service: web, tls: {}}}
  services: {web: {loadBalancer: {servers: [{url: "http://web:80"}]}}}
END
    local peer="x-probe: {tcp: 443}, healthcheck: {start_period: 1m, start_interval: 100ms}, depends_on: [web]"
    cat >peers.yaml <<END
services:
  web: {$(runs_program haproxy -f /w/web.cfg), x-routes: [{host: shop.test, certificate: site}]}
  haproxy: {$(runs_program haproxy -f /w/haproxy.cfg), ports: ['1443:443'], $peer}
  caddy: {$(runs_program caddy run --config /w/Caddyfile), ports: ['2443:443'], $peer}
  traefik: {$(runs_program traefik --entrypoints.tls.address=:443 --providers.file.filename=/w/traefik.yaml --global.checknewversion=false), ports: ['3443:443'], $peer}
secrets: {site: {file: site.pem}}
END
    echo 'function done(all, latency)
        local e = all.errors
        print("result", all.requests / all.duration * 1e6, latency:percentile(99) / 1e3, e.connect + e.read + e.write + e.status + e.timeout)
    end' >report.lua
}

peers() {
    local -A ports=([orc]=443 [HAProxy]=1443 [Caddy]=2443 [Traefik]=3443)
    local -A commands=([orc]='demo proxy' [HAProxy]=/w/haproxy.cfg [Caddy]='/caddy run' [Traefik]='/traefik --')
    local names=(orc Caddy Traefik HAProxy) name i rates delays
    write_peers
    ms "$orc" -p peers -f peers.yaml up -d --wait >/dev/null
    # The proxies take turns, because the speed of a machine drifts. wrk reads no answers during its own handshakes, for up to
    # 0.25 s. In a shorter run, that pause would be the 99th percentile.
    for ((i = 0; i < runs; i++)); do
        for name in "${names[@]}"; do
            wrk -t1 -c64 -d"${DURATION:-15}" -s report.lua "https://shop.test:${ports[$name]}/" | grep ^result >>"$name.results"
        done
    done
    for name in "${names[@]}"; do
        awk -v name="$name" '$4 > 0 { print name ": " $4 " requests have failed"; exit 1 }' "$name.results"
        mapfile -t rates < <(cut -f2 "$name.results" | cut -d. -f1)
        mapfile -t delays < <(cut -f3 "$name.results")
        row "$name: requests" /s "${rates[@]}"
        row "$name: p99" ms "${delays[@]}"
        row "$name: peak memory" MiB "$(awk '$1 == "VmHWM:" { print $2 / 1024 }' "/proc/$(pgrep -nf "${commands[$name]}")/status")"
    done
    ms "$orc" -p peers down -t 0 >/dev/null
}

# write_routes STACK COUNT VERSION : the first of the routes answers with the version
write_routes() {
    {
        echo "services: {web: {image: orc/demo, command: demo serve, x-routes: ["
        echo "  {host: $1.localhost, headers: {response: {Version: v$3}}},"
        seq -f "  $1-%g.localhost," 2 "$2"
        echo "  ]}}"
    } >"$1.yaml"
}

is_live() {
    local answer
    exec 3<>/dev/tcp/127.0.0.1/80
    printf 'GET / HTTP/1.0\r\nHost: %s.localhost\r\n\r\n' "$1" >&3
    read -r -d '' answer <&3 || true
    [[ $answer == *"ersion: v$2"* ]]
}

# time_changes NAME STACK COUNT : from the start of `orc up` to the first new answer
time_changes() {
    local i from times=()
    for ((i = 1; i <= runs; i++)); do
        write_routes "$2" "$3" "$i"
        from=$(now)
        "$orc" -p "$2" -f "$2.yaml" up -d >>log 2>&1 &
        until is_live "$2" "$i"; do sleep 0.002; done
        times+=($((($(now) - from) / 1000)))
        wait $!
    done
    row "$1" ms "${times[@]}"
}

change() {
    write_routes many 1000 0
    write_routes one 1 0
    for name in many one; do ms "$orc" -p "$name" -f "$name.yaml" up -d >/dev/null; done
    time_changes "a route changes, beside 1,000 others" one 1
    time_changes "one of 1,000 routes in a file changes" many 1000
    for name in many one; do ms "$orc" -p "$name" down >/dev/null; done
}

[ $# -gt 0 ] || set -- peers change
for part; do
    case $part in
    peers) peers ;;
    change) change ;;
    *) echo "usage: benches/routes.sh [peers] [change]" >&2 && exit 2 ;;
    esac
done
