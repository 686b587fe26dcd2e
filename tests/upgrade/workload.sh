#!/usr/bin/env bash
# The commands that a release gets while tests/e2e/upgrade/record_kills.rs kills its engine.
#
#     workload.sh steps         lists the steps that the `orc` in the PATH supports
#     workload.sh STEP SEED     takes one step
#
# Steps come in any order and may be interrupted, so each one creates what it needs, and any command may fail.
# The working directory has the Git repository `source`, which is served at $GIT_URL.
set -u

minor=$(orc --version | grep -oE '[0-9]+\.[0-9]+' | head -n 1 | cut -d. -f2)
since() { [ "$minor" -ge "$1" ]; }

steps() {
    echo update rollback bad_release scale lifecycle one_off down secrets volumes refusals
    echo git_push git_bad_commit git_suspend
    if since 3; then echo jobs backup restore git_restricted; fi
    if since 4; then echo preview users revoke; fi
}

# Sets a variable to one of the other arguments.
pick() {
    local choices=("${@:2}")
    printf -v "$1" %s "${choices[RANDOM % ${#choices[@]}]}"
}

# Prints a Compose file with a random new version. The arguments are further attributes of `web`.
stack_file() {
    local attribute
    echo "services:
  db: {image: orc/demo, command: demo sleep, restart: always, volumes: ['data:/data']}
  web:
    image: orc/demo
    environment: {VERSION: '$RANDOM'}
    depends_on: [db]"
    for attribute in "$@"; do echo "    $attribute"; done
    [[ $* == *command:* ]] || echo "    command: demo sleep"
    echo "volumes: {data: {}}"
}

# Writes the Compose file of a stack from standard input, and runs `up` with the other arguments.
up() {
    mkdir -p "$1"
    cat >"$1/compose.yaml"
    (cd "$1" && orc up -d "${@:2}")
}

deploy() {
    local order
    pick order stop-first start-first
    stack_file "deploy: {update_config: {order: $order}}" >next.yaml
    up "$1" --wait <next.yaml
}

has_stack() { orc ls -q | grep -qx "$1"; }
need() { has_stack "$1" || deploy "$1"; }
as_user() { FORCED="--as $1" orc -H "ssh://server$ORC_DATA_DIR" "${@:2}"; }

step_update() { deploy "$stack"; }

step_rollback() {
    need "$stack"
    deploy "$stack"
    orc -p "$stack" rollback
}

step_bad_release() {
    need "$stack"
    stack_file "command: demo exit 1" >next.yaml
    up "$stack" --wait --rollback <next.yaml
}

step_scale() {
    need "$stack"
    orc -p "$stack" scale web=3
    orc -p "$stack" scale "web=$((RANDOM % 3))"
}

step_lifecycle() {
    need "$stack"
    orc -p "$stack" restart web
    orc -p "$stack" stop web
    ((RANDOM % 2)) || orc -p "$stack" start web
}

step_one_off() {
    need "$stack"
    (cd "$stack" && orc run --rm -T --no-deps web demo echo once)
}

step_down() {
    need "$stack"
    if ((RANDOM % 2)); then orc -p "$stack" down -v; else orc -p "$stack" down; fi
}

step_secrets() {
    echo "value $RANDOM" >value
    orc secret create token value
    orc secret create "spare$((RANDOM % 2))" value
    { stack_file "secrets: [token]" && echo "secrets: {token: {external: true}}"; } >next.yaml
    up vault --wait <next.yaml
    echo "value $RANDOM" >value
    if since 2; then orc secret update token value; fi
    orc secret rm token
    orc secret rm spare0
}

step_volumes() {
    orc volume create "kept$((RANDOM % 3))"
    orc volume create brief
    orc volume rm brief
    orc network create "shared$((RANDOM % 2))"
}

# The state refuses these requests, so they reach the log.
step_refusals() {
    need "$stack"
    echo value >value
    orc secret create twice value
    orc secret create twice value
    orc volume rm "${stack}_data"
    orc network rm "${stack}_default"
    stack_file | sed 's/{data: {}}/{data: {external: true}}/' | up other
}

# Commits the stack `site`. The arguments are further attributes of `web`.
commit() {
    stack_file "$@" >source/compose.yaml
    [[ $* != *missing* ]] || echo "networks: {missing: {external: true}}" >>source/compose.yaml
    if since 4; then
        echo "stacks: {site: {path: ., previews: {branches: 'preview/*'}}}"
    else
        echo "stacks: {site: {path: .}}"
    fi >source/orc.yaml
    rm -f source/.git/index.lock
    git -C source add -A
    git -C source -c user.name=dev -c user.email=dev@example.org commit -q -m "Version $RANDOM"
    git -C source push -q -f ../served/infra.git main
}

need_source() {
    orc git ls | grep -q infra && return
    commit
    orc git add --insecure "$GIT_URL"
}

step_git_push() {
    need_source
    commit
    orc git sync infra
}

step_git_bad_commit() {
    need_source
    commit "no_such_attribute: true"
    orc git sync infra
    commit "networks: [missing]"
    orc git sync infra
    commit "command: demo exit 1"
    orc git sync infra
    commit
}

step_git_suspend() {
    need_source
    orc -p site down
    orc git suspend infra
    orc -p site scale web=2
    orc git resume infra
}

step_git_restricted() {
    need_source
    orc git set infra --restricted
    orc git grant infra domain:site.localhost
    commit "privileged: true"
    orc git sync infra
    commit
    orc git sync infra
}

step_preview() {
    need_source
    commit
    git -C served/infra.git branch -f preview/kept main
    git -C served/infra.git branch -f preview/brief main
    orc git sync
    git -C served/infra.git branch -D preview/brief
    orc git sync
}

step_jobs() {
    stack_file "x-jobs: {good: {schedule: '0 0 29 2 *', command: [demo, echo, done]},
        bad: {schedule: '0 0 29 2 *', command: [demo, exit, '1']}}" >next.yaml
    up cron --wait <next.yaml
    orc -p cron job run good
    orc -p cron job run bad
}

step_backup() {
    mkdir -p backups
    orc backup target ls | grep -q offsite || orc backup target add offsite "$PWD/backups"
    up books --wait <<EOF
services:
  db:
    image: orc/demo
    command: demo sleep
    restart: always
    environment: {VERSION: '$RANDOM'}
    volumes: ['data:/data']
    x-backup: {to: offsite, schedule: '0 0 29 2 *'}
volumes: {data: {}}
EOF
    orc -p books exec -T db demo write /data/rows "$RANDOM"
    orc -p books backup run
}

step_restore() {
    has_stack books || step_backup
    orc -p books backup restore db
}

step_users() {
    orc access grant ci deploy team
    orc access grant ci domain:team.localhost
    orc access grant oncall operate '*'
    if since 5; then orc access grant --stack team "path:$PWD/media"; fi
    mkdir -p team
    stack_file >team/compose.yaml
    (cd team && as_user ci up -d --wait --rollback)
    stack_file "privileged: true" >team/compose.yaml
    (cd team && as_user ci up -d)
    as_user oncall -p team restart web
    as_user oncall -p team down
}

step_revoke() {
    orc access grant intern read '*'
    orc access grant guest deploy "$stack"
    orc access revoke intern
    orc access revoke nobody
}

if [ "$1" = steps ]; then
    steps
else
    RANDOM=$2
    stack=
    pick stack shop blog
    "step_$1"
fi
