//! Built-in extensions that are installed by an SQL script, and whose functions are part of the server. The scripts run
//! the same way as extension scripts read from files.

/// A built-in extension defined by a control file and the script for its first version.
pub struct ScriptedExtension {
    /// The extension's name.
    pub name: &'static str,
    /// The text of the extension's control file.
    pub control_file: &'static str,
    /// The text of the SQL script that installs the extension's first version.
    pub script: &'static str,
}

/// The update scripts to later versions, keyed by the file names that they would have on disk.
const UPDATE_SCRIPTS: &[(&str, &str)] = &[
    ("amcheck--1.3--1.5.sql", include_str!("../scripts/amcheck--1.3--1.5.sql")),
    ("lo--1.1--1.2.sql", ""),
    ("pg_buffercache--1.3--1.6.sql", include_str!("../scripts/pg_buffercache--1.3--1.6.sql")),
    ("pg_hint_plan--1.5.2--1.8.0.sql", include_str!("../scripts/pg_hint_plan--1.5.2--1.8.0.sql")),
    ("pgaudit--1.7--18.0.sql", ""),
];

impl ScriptedExtension {
    /// Returns the update script with this file name or, if there is none, the script that installs the extension's
    /// first version.
    pub fn script_for_file(&self, file: &str) -> &'static str {
        UPDATE_SCRIPTS.iter().find(|(name, _)| *name == file).map_or(self.script, |(_, text)| text)
    }
}

/// All built-in extensions that are installed by an SQL script.
pub static SCRIPTED_EXTENSIONS: &[ScriptedExtension] = &[
    ScriptedExtension {
        name: "amcheck",
        control_file: "default_version = 1.3 \n relocatable = on \n comment = 'checks of tables and B-trees'",
        script: include_str!("../scripts/amcheck.sql"),
    },
    ScriptedExtension {
        name: "aurora_stat_utils",
        control_file: "default_version = 1.0 \n relocatable = on \n comment = 'a report of wait events'",
        script: include_str!("../scripts/aurora_stat_utils.sql"),
    },
    ScriptedExtension {
        name: "aws_commons",
        control_file: "default_version = 1.2 \n comment = 'types for aws_s3'",
        script: include_str!("../scripts/aws_commons.sql"),
    },
    ScriptedExtension {
        name: "aws_s3",
        control_file: "default_version = 1.2 \n requires = aws_commons \n comment = 'import from and export to S3'",
        script: include_str!("../scripts/aws_s3.sql"),
    },
    ScriptedExtension {
        name: "dblink",
        control_file: "default_version = 1.2 \n relocatable = on \n comment = 'queries on other servers'",
        script: include_str!("../scripts/dblink.sql"),
    },
    ScriptedExtension {
        name: "hypopg",
        control_file: "default_version = '1.4.1' \n relocatable = on \n comment = 'hypothetical indexes for EXPLAIN'",
        script: include_str!("../scripts/hypopg.sql"),
    },
    ScriptedExtension {
        name: "lo",
        control_file: "default_version = 1.1 \n relocatable = on \n trusted = on \n comment = 'large objects that go with their rows'",
        script: include_str!("../scripts/lo.sql"),
    },
    ScriptedExtension {
        name: "pg_buffercache",
        control_file: "default_version = 1.3 \n relocatable = on \n comment = 'the pages in the buffer pool'",
        script: include_str!("../scripts/pg_buffercache.sql"),
    },
    ScriptedExtension {
        name: "pg_cron",
        control_file: "default_version = 1.6 \n schema = pg_catalog \n comment = 'scheduled jobs'",
        script: include_str!("../scripts/pg_cron.sql"),
    },
    ScriptedExtension {
        name: "pg_hint_plan",
        control_file: "default_version = '1.5.2' \n schema = hint_plan \n comment = 'hints for the planner'",
        script: include_str!("../scripts/pg_hint_plan.sql"),
    },
    ScriptedExtension {
        name: "pg_prewarm",
        control_file: "default_version = 1.2 \n relocatable = on \n comment = 'loading relations into memory'",
        script: include_str!("../scripts/pg_prewarm.sql"),
    },
    ScriptedExtension {
        name: "pgaudit",
        control_file: "default_version = 1.7 \n relocatable = on \n comment = 'audit logging'",
        script: include_str!("../scripts/pgaudit.sql"),
    },
    ScriptedExtension {
        name: "pgrowlocks",
        control_file: "default_version = 1.2 \n relocatable = on \n comment = 'the locked rows of a table'",
        script: include_str!("../scripts/pgrowlocks.sql"),
    },
    ScriptedExtension {
        name: "pgstattuple",
        control_file: "default_version = 1.5 \n relocatable = on \n comment = 'live, dead and free space'",
        script: include_str!("../scripts/pgstattuple.sql"),
    },
    ScriptedExtension {
        name: "sslinfo",
        control_file: "default_version = 1.2 \n relocatable = on \n comment = 'facts about the TLS connection'",
        script: include_str!("../scripts/sslinfo.sql"),
    },
    // `plpgsql` is installed in every new database. Its members come from the built-in catalog data.
    ScriptedExtension {
        name: "plpgsql",
        control_file: "default_version = 1.0 \n schema = pg_catalog \n trusted = on \n comment = 'the language PL/pgSQL'",
        script: "",
    },
];
