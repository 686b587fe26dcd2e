# A database with a nightly dump, a weekly test of that dump, and a job. It needs the program `restic`.
#
#     mkdir ~/backups
#     orc backup target add local ~/backups          # better: another disk, S3 or SFTP
#     orc up -d --wait
#     orc exec db psql -U postgres -c 'CREATE TABLE note (text text)' -c "INSERT INTO note VALUES ('keep me')"
#     orc backup run                                 # create a backup now
#     orc backup ls
#     orc backup restore db
#     orc job run db/analyze
#     orc down                                       # keeps the data; `-v` deletes it, but no backup

name: backup

services:
  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: ${PASSWORD}
    volumes: ["data:/var/lib/postgresql/data"]
    stop_grace_period: 1m
    healthcheck:
      # TCP, because the server already answers on its socket during its first setup.
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, postgres]
      interval: 10s
      start_period: 1m
      start_interval: 500ms
    x-backup:
      to: local
      schedule: "0 3 * * *"
      keep: {last: 3, daily: 14}
      verify: "0 4 * * sun"
      # Without this, orc pauses the database for a moment and saves its files.
      consistency: postgres
      verify_command:
        - sh
        - -c
        - >-
          psql -U "$${POSTGRES_USER:-postgres}" -d "$$POSTGRES_DB"
          -Atc 'SELECT count(*) > 0 FROM note' | grep -x t
    x-jobs:
      analyze: {schedule: "30 2 * * *", timezone: Europe/Berlin, exec: true, command: [psql, -U, postgres, -c, ANALYZE]}

volumes:
  data:
