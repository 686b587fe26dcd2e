# Adds a nightly dump of the database `app`, and a weekly test of it. Create the target `vault` first:
#
#     orc backup target add vault LOCATION

services:
  db:
    x-backup:
      to: vault
      schedule: "0 3 * * *"
      verify: "0 4 * * sun"
      # Both commands connect to the primary, whichever replica runs them.
      consistency:
        dump:
          - sh
          - -c
          - >-
            PGPASSWORD=$$(cat /run/secrets/db_admin_password) PGTARGETSESSIONATTRS=read-write PGCONNECT_TIMEOUT=3
            pg_dump -h db-1,db-2,db-3 -d app --clean --if-exists
        # The database is not empty, so this removes the application's objects in the same transaction.
        load:
          - sh
          - -c
          - >-
            PGPASSWORD=$$(cat /run/secrets/db_admin_password) PGTARGETSESSIONATTRS=read-write PGCONNECT_TIMEOUT=3
            psql -h db-1,db-2,db-3 -d app -q -o /dev/null -v ON_ERROR_STOP=1 --single-transaction
            -c 'DROP OWNED BY app CASCADE' -f -
