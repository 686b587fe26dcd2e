# shellcheck shell=bash
# The list of checks, and their selection by name.

CHECKS=()
declare -A CHECK_GROUP CHECK_INPUTS CHECK_DESCRIPTION

# register NAME INPUTS DESCRIPTION: adds the function `check_NAME` to the group that is named after the calling file.
# Before the machines start, `prepare_INPUT` runs for each word in INPUTS.
register() {
    CHECKS+=("$1")
    CHECK_GROUP[$1]=$(basename "${BASH_SOURCE[1]}" .sh)
    # shellcheck disable=SC2034 # Used by `run`.
    CHECK_INPUTS[$1]=$2
    CHECK_DESCRIPTION[$1]=$3
}

list_checks() {
    local check
    for check in "${CHECKS[@]}"; do
        printf '%-8s %-19s %s\n' "${CHECK_GROUP[$check]}" "$check" "${CHECK_DESCRIPTION[$check]}"
    done
}

# Prints the checks that have one of these names or groups, or all checks if there are no arguments.
select_checks() {
    local check
    for check in "${CHECKS[@]}"; do
        if [[ $# = 0 || " $* " = *" $check "* || " $* " = *" ${CHECK_GROUP[$check]} "* ]]; then echo "$check"; fi
    done
}

is_check_or_group() { [ -n "$(select_checks "$1")" ]; }
