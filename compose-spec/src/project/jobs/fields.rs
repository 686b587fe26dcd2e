//! The keys of `x-jobs` and `x-backup`. Their doc comments are the descriptions that editors show.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::project::fields::{Command, Count, Either, Flag, Keyword, Period, fields};

fields! {
    pub(in crate::project) struct JobFields {
        /// When the job runs, in cron syntax, such as `"30 2 * * *"` or `"@daily"`. Without a schedule, only `orc job run` starts the job.
        #[schemars(with = "String")]
        schedule,
        /// The time zone of the schedule, such as `Europe/Berlin`. Defaults to UTC.
        #[schemars(with = "String")]
        timezone,
        /// The command to run, without a shell. Defaults to the command of the service.
        #[schemars(with = "Command")]
        command,
        /// Run the command in a running replica instead of a new container.
        #[schemars(with = "Flag")]
        exec,
        /// The time limit of a run. Defaults to `24h`.
        #[schemars(with = "Period")]
        timeout,
    }
}

fields! {
    pub(in crate::project) struct BackupFields {
        /// The name of the backup target, as given to `orc backup target add`. Required.
        #[schemars(with = "String")]
        to,
        /// When backups run, in cron syntax, such as `"0 * * * *"` or `"@daily"`. Required.
        #[schemars(with = "String")]
        schedule,
        /// The time zone of `schedule` and `verify`, such as `Europe/Berlin`. Defaults to UTC.
        #[schemars(with = "String")]
        timezone,
        /// The retention policy. Defaults to `{last: 3, hourly: 24, daily: 14, monthly: 6}`.
        #[schemars(with = "KeepFields<'static>")]
        keep,
        /// How to get a consistent copy: `freeze` (default) pauses the containers that write the data, `live` copies files while they change, `postgres` and `mysql` save a dump of all databases, and a mapping with `dump` saves the output of a command.
        #[schemars(with = "Either<Keyword<ConsistencyKeyword>, DumpFields<'static>>")]
        consistency,
        /// The longest time for which `consistency: freeze` may pause containers. Defaults to `30s`.
        #[schemars(with = "Period")]
        max_pause,
        /// Take a backup before each update of the stack.
        #[schemars(with = "Flag")]
        before_update,
        /// When to test the latest backup by restoring it into a copy of the stack, in cron syntax. `false` leaves this backup out of the stack's tests.
        #[schemars(with = "Either<String, Flag>")]
        verify,
        /// The command that checks the restored data in a test, such as a row count. It must exit with 0.
        #[schemars(with = "Command")]
        verify_command,
        /// The time limit of a backup, a restore or a test. Defaults to `6h`.
        #[schemars(with = "Period")]
        timeout,
    }
}

fields! {
    pub(super) struct KeepFields {
        /// Keep this many of the most recent backups.
        #[schemars(with = "Count")]
        last,
        /// Keep the last backup of each of this many hours.
        #[schemars(with = "Count")]
        hourly,
        /// Keep the last backup of each of this many days.
        #[schemars(with = "Count")]
        daily,
        /// Keep the last backup of each of this many weeks.
        #[schemars(with = "Count")]
        weekly,
        /// Keep the last backup of each of this many months.
        #[schemars(with = "Count")]
        monthly,
        /// Keep the last backup of each of this many years.
        #[schemars(with = "Count")]
        yearly,
    }
}

fields! {
    pub(super) struct DumpFields {
        /// The command that prints the data, such as `pg_dumpall`. Required.
        #[schemars(with = "Command")]
        dump,
        /// The command that reads the dump from standard input during a restore.
        #[schemars(with = "Command")]
        load,
        /// The container paths of the mounts that the dump replaces. Other mounts are backed up as files.
        #[schemars(with = "Either<String, Vec<String>>")]
        covers,
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum ConsistencyKeyword {
    Freeze,
    Live,
    Postgres,
    Mysql,
}
