# shellcheck shell=sh disable=SC2034,SC2154 # This runs after mysql.sh and shares its variables.
# Replaces the databases and accounts of a newly initialized server with the dump on stdin.

IFS= read -r line || true
[ "$line" = "$first_line" ] || fail 'The input is not a MySQL or MariaDB dump that orc created.'

# The binary log would store a second copy of all the data.
# Foreign keys between databases would prevent dropping them.
session_settings=', sql_log_bin = 0, foreign_key_checks = 0'

# During the load, accept the largest rows and any stored function,
# and keep events from changing tables that are only partly loaded.
restore_settings=$(query "SELECT CONCAT('SET GLOBAL max_allowed_packet = ', @@global.max_allowed_packet,
    ', GLOBAL log_bin_trust_function_creators = ', @@log_bin_trust_function_creators + 0,
    IF(@@event_scheduler = 'ON', ', GLOBAL event_scheduler = ON', ''))")
trap 'query "$restore_settings"' EXIT
query 'SET GLOBAL max_allowed_packet = 1073741824, GLOBAL log_bin_trust_function_creators = 1'
case $restore_settings in *event_scheduler*) query 'SET GLOBAL event_scheduler = OFF' ;; esac

# Remove everything that the entrypoint and the init scripts created.
statements=$(query "
    SELECT CONCAT('DROP DATABASE \`', REPLACE(schema_name, '\`', '\`\`'), '\`;') FROM $user_databases;
    SELECT CONCAT('DROP USER ', $account, ';') FROM $user_accounts AND NOT ($is_role);
    SELECT CONCAT('DROP ROLE ', QUOTE(user), ';') FROM $user_accounts AND $is_role AND user <> 'PUBLIC'")
query "$statements"

# The only statement in the dump that has a result is the marker at its end.
output=$(run_sql)
[ "$output" = "$end_marker" ] || fail 'The MySQL or MariaDB dump is incomplete.'
