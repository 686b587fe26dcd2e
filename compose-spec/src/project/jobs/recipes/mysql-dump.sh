# shellcheck shell=sh disable=SC2034,SC2154 # This runs after mysql.sh and shares its variables.
# Prints the accounts, all databases and the grants as SQL. The mysql database is not dumped,
# because its tables differ between versions and contain the root password.

dump=$(command -v mariadb-dump || command -v mysqldump) || fail 'The image has no mariadb-dump or mysqldump.'
set -- --routines --events --triggers --hex-blob

if "$is_mariadb"; then
    order=user
    # Without this option (MariaDB 10.11 and later), system-versioned tables lose their history.
    case $("$dump" --help) in *--dump-history*) set -- "$@" --dump-history ;; esac
else
    # A user's default roles must be created before the user.
    order='(user, host) IN (SELECT default_role_user, default_role_host FROM mysql.default_roles) DESC'
    # Password hashes contain arbitrary bytes.
    session_settings=', print_identified_with_as_hex = ON'
    set -- "$@" --set-gtid-purged=OFF
fi

# A transaction gives a consistent view without blocking writes, but not of MyISAM or Aria tables.
table=$(query "SELECT CONCAT(table_schema, '.', table_name)
    FROM information_schema.tables JOIN information_schema.engines USING (engine)
    WHERE transactions <> 'YES' AND table_schema IN (SELECT schema_name FROM $user_databases) LIMIT 1")
if [ -z "$table" ]; then
    set -- "$@" --single-transaction
else
    printf '%s\n' "Table $table is not transactional, so each database is locked while it is dumped." >&2
    set -- "$@" --lock-tables
fi

# Runs the SHOW statements that a query generates, and prints their results as statements.
# Output is captured at each step, because a pipeline would hide a failure.
show() {
    statements=$(query "$1")
    results=$(query "$statements")
    printf '%s\n' "$results" | sed 's/..*/&;/'
}

grantee="IF($is_role, QUOTE(user), $account)"
view_definers=$(query "SET group_concat_max_len = 1000000;
    SELECT COALESCE(GROUP_CONCAT($grantee), '') FROM $user_accounts
    AND CAST(CONCAT(user, '@', host) AS BINARY) IN (SELECT CAST(definer AS BINARY) FROM information_schema.views)")

printf '%s\n' "$first_line"

# Accounts come first, because views and routines name them as their definers.
query "SELECT CONCAT('CREATE ROLE ', QUOTE(user), ';') FROM $user_accounts AND $is_role AND user <> 'PUBLIC'"
show "SELECT CONCAT('SHOW CREATE USER ', $account, ';') FROM $user_accounts AND NOT ($is_role) ORDER BY $order"

# Creating a view on another view requires that the other view's definer can read its tables.
# The real grants come last, because a grant on a table or a routine requires that it exists.
[ -z "$view_definers" ] || printf 'GRANT SELECT, EXECUTE ON *.* TO %s;\n' "$view_definers"

databases=$(query "SELECT schema_name FROM $user_databases ORDER BY schema_name")
if [ -n "$databases" ]; then
    set -- "$@" --databases --
    while IFS= read -r database; do set -- "$@" "$database"; done <<NAMES
$databases
NAMES
    as_root "$dump" "$@"
fi

[ -z "$view_definers" ] || printf 'REVOKE SELECT, EXECUTE ON *.* FROM %s;\n' "$view_definers"
show "SELECT CONCAT('SHOW GRANTS FOR ', $grantee, ';') FROM $user_accounts"

echo "SELECT '$end_marker';"
