# shellcheck shell=bash
# Builds and previews that use up the memory of a machine with cgroup v2 and the default settings.

define_machine shared debian12 1024

# Adds processes of 60 MiB each, which is less than the database has, until the kernel kills one. It then frees the
# memory, because an emulated machine without any responds only after minutes.
HOG='until [ -e /killed ]; do rm -f /full; '
HOG+='(dd if=/dev/zero bs=60M count=1 || touch /killed) | (head -c1 >/dev/null; touch /full; sleep 600) & '
HOG+='until [ -e /full ]; do sleep 0.1; done; done; killall -q dd'

# push_branch BRANCH COMPOSE_FILE
push_branch() {
    on shared "echo ${2@Q} >infra/compose.yaml"
    on shared 'echo FROM localhost/toolbox >infra/Dockerfile'
    on shared "cd infra; git checkout -qB $1; git add -A
        git -c user.name=dev -c user.email=dev@example.org commit --allow-empty -qm $1"
}

shared_sql() { on shared "orc -p database exec -T db psql -qAt -h 127.0.0.1 -U postgres -c \"$1\""; }

reports_kill() {
    on shared 'orc status --format json || [ $? = 1 ]' |
        jq --exit-status --arg text "$1" '.Problems[] | select(.Kind == "out_of_memory" and (.Message | test($text)))'
}

register out_of_memory "debian12 package voting_images" \
    "PostgreSQL and the engine survive a build and a preview that exhaust the memory"
check_out_of_memory() {
    local engine database idle='services: {web: {build: .}}'
    local greedy="services: {web: {build: ., command: [sh, -c, '$HOG; sleep 600']}}"
    use_machines shared
    install_package shared current
    on shared orc engine install
    on shared orc image load --input "$PAYLOAD/images"
    build_toolbox shared
    on shared "orc image tag toolbox localhost/toolbox"
    deploy database shared
    shared_sql "CREATE TABLE item AS SELECT id, repeat('x', 500) FROM generate_series(1, 200000) AS id"
    on shared "git init -q -b main infra; echo 'stacks: {shop: {path: ., previews: {branches: [try/*]}}}' >infra/orc.yaml"
    push_branch main "$idle"
    on shared "orc git add file://\$PWD/infra --name infra --ref main; orc git grant infra --previews image:localhost/toolbox"
    engine=$(on shared pgrep --full "'engine ru[n]'")
    # PostgreSQL restarts all its processes if one of them is killed.
    database=$(on shared pgrep --full "'postgres: checkpointe[r]'")

    on shared "mkdir hog; printf 'FROM toolbox\nRUN %s\n' ${HOG@Q} >hog/Dockerfile"
    on shared 'orc image build -t hog hog || true'
    wait_until 60 reports_kill 'killed a build step, because .* ran out of memory'

    push_branch try/hog "$greedy"
    on shared orc git sync infra
    wait_until 240 reports_kill 'killed a process of shop-try-hog-.*/web, because .* ran out of memory'
    on shared orc status || true
    on shared orc git rm try/hog

    assert_equal "engine" "$(on shared pgrep --full "'engine ru[n]'")" "$engine"
    assert_equal "database" "$(on shared pgrep --full "'postgres: checkpointe[r]'")" "$database"
    assert_equal "rows" "$(shared_sql 'SELECT count(*) FROM item')" 200000

    wait_until 60 on shared orc node set --reserve-memory 200m --restricted-memory 150m
    push_branch try/more "$greedy"
    on shared orc git sync infra
    wait_until 240 reports_kill 'shop-try-more-.* reached their memory ceiling'
    assert_equal "database" "$(on shared pgrep --full "'postgres: checkpointe[r]'")" "$database"
}
