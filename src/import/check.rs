//! Finds the problems that would make an import fail, without changing either server.

use super::connection::Connection;
use super::database::{self, Locale};
use super::journal::{ImportJournal, ImportPhase, NAME_PREFIX};
use super::schema::{self, Schema};
use super::tables;
use super::{Import, Options, collation, dry_run, dump, replication, roles};
use crate::error::Result;
use redoubt_version::PostgresVersion;

const OLDEST_SOURCE_VERSION: u32 = 13;

/// A query for the tables and sequences that the current role cannot read in full. It returns each one's name as used
/// in import messages, and its SQL name.
pub(super) const UNREADABLE_RELATIONS_SQL: &str = "
    SELECT concat_ws(' ', CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, nspname, relname), c.oid::regclass
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'S') AND relpersistence <> 't' AND c.oid >= 16384
      AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')
      AND NOT (has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
               AND (relkind = 'p' OR NOT row_security_active(c.oid)))";

/// Queries that return one row for each problem on the source that blocks a new import.
const SOURCE_PROBLEMS_SQL: &str = "
    SELECT 'the source needs wal_level = logical (on RDS, rds.logical_replication = 1)' WHERE current_setting('wal_level') <> 'logical';
    SELECT 'the source is a standby' WHERE pg_is_in_recovery();
    SELECT 'the source needs two free replication slots'
    WHERE current_setting('max_replication_slots')::int < 2 + (SELECT count(*) FROM pg_replication_slots);
    SELECT 'the role needs CREATE on the source database, for publications' WHERE NOT has_database_privilege(current_database(), 'CREATE')";
const TARGET_PROBLEMS_SQL: &str = "
    SELECT 'the target has no free worker; raise max_logical_replication_workers'
    WHERE current_setting('max_logical_replication_workers')::int <= (SELECT count(*) FROM pg_subscription WHERE subenabled)";
pub(super) const TARGET_NOT_EMPTY_SQL: &str = "
    SELECT 'the target database is not empty: it has ' || oid::regclass FROM pg_class c
    WHERE oid >= 16384 AND relkind IN ('r', 'p', 'm', 'S', 'f') AND relpersistence <> 't' ORDER BY oid LIMIT 1;
    SELECT 'the target database is not empty: it has large objects' FROM pg_largeobject_metadata LIMIT 1";
const SOURCE_NOTES_SQL: &str = "
    SELECT format('text is converted from %s to UTF8', e) FROM current_setting('server_encoding') e WHERE e <> 'UTF8';
    SELECT 'the target counts characters where the source counts bytes, so char(n) may get more trailing spaces'
    WHERE current_setting('server_encoding') = 'SQL_ASCII';
    SELECT 'synchronous_standby_names has *, so the target may count as a synchronous standby; name the standbys instead'
    WHERE current_setting('synchronous_standby_names') LIKE '%*%';
    SELECT partrelid::regclass || ' is partitioned by the hash of an enum, which differs between servers; its copy will fail'
    FROM pg_partitioned_table, pg_opclass o WHERE partstrat = 'h' AND o.oid = ANY (partclass) AND opcname = 'enum_ops';
    SELECT 'money keeps its smallest units, so the target needs the lc_monetary of the source to show the same amounts' FROM pg_attribute WHERE atttypid = 'money'::regtype LIMIT 1";

/// One line of the check's report.
pub(crate) enum Finding {
    /// The import would fail.
    Problem(String),
    /// The import would succeed, but queries might return different results.
    Warning(String),
    Note(String),
}

impl Finding {
    pub(crate) fn is_problem(&self) -> bool {
        matches!(self, Finding::Problem(_))
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Finding::Problem(text) => write!(f, "problem: {text}"),
            Finding::Warning(text) => write!(f, "warning: {text}"),
            Finding::Note(text) => write!(f, "note: {text}"),
        }
    }
}

/// Runs all checks, including the dry run, and returns their findings.
pub(crate) fn check(options: &Options) -> Result<Vec<Finding>> {
    let mut source = Connection::connect_to_source(options)?;
    let (mut target, exists) = database::connect(options)?;
    if exists {
        super::jobs::acquire_import_run_lock(&mut target)?;
    }
    let journal = ImportJournal::read(&mut target)?;
    match journal.phase() {
        ImportPhase::New => {}
        ImportPhase::Following => {
            journal.check_source(&replication::source_database_identity(options, &mut source)?)?
        }
        ImportPhase::Copying | ImportPhase::Verified => {
            return Err(
                "an import into this database was interrupted; run the command without --check".into()
            );
        }
    }
    let mut findings = check_prerequisites(options, &mut source, &mut target, &journal, exists)?;
    if journal.phase() == ImportPhase::New {
        findings.extend(collation::compare_sort_orders(&mut source, &mut target, exists)?);
    }
    match Schema::read(options, &mut source, &mut target, &journal) {
        Err(error) => findings.push(Finding::Problem(error.to_string())),
        Ok(schema) => {
            findings.extend(check_contents(&mut source, &mut target, &schema, &journal)?);
            findings.extend(dry_run::run(
                &mut Import::new(options, source, target, journal)?,
                &schema,
                exists,
            )?);
        }
    }
    findings.sort_by_key(Finding::is_problem);
    Ok(findings)
}

/// Checks versions, settings and privileges. `exists` is whether the target database exists, so that `target` is
/// connected to it.
pub(super) fn check_prerequisites(
    options: &Options,
    source: &mut Connection,
    target: &mut Connection,
    journal: &ImportJournal,
    exists: bool,
) -> Result<Vec<Finding>> {
    let (version, newest) = (source.major_version(), dump::NEWEST_POSTGRES_VERSION);
    if !(OLDEST_SOURCE_VERSION..=newest).contains(&version) {
        return Err(format!(
            "the source is PostgreSQL {version}; {OLDEST_SOURCE_VERSION} to {newest} can be imported"
        )
        .into());
    }
    let (excluded, mut problems, mut notes) =
        (schema::excluded_objects(options, journal), Vec::new(), Vec::new());
    for [name, _] in
        source.query_rows(UNREADABLE_RELATIONS_SQL)?.iter().filter(|[name, _]| !excluded.contains(name))
    {
        problems.push(format!(
            "{name}: the role cannot read all of it; it needs USAGE on the schema, SELECT, or BYPASSRLS"
        ));
    }
    match Connection::connect_to_source_for_replication(options) {
        Err(error) => problems.push(format!("no replication connection: {error}")),
        Ok(_) => {
            target.run("BEGIN")?;
            let failure = target.try_run(&replication::create_subscription_sql(
                options,
                target,
                &format!("{NAME_PREFIX}check"),
            ))?;
            problems.extend(failure.map(|error| format!("{error}; see --subscription-connection")));
            target.run("ROLLBACK")?;
        }
    }
    let mut findings = Vec::new();
    if journal.phase() == ImportPhase::New {
        findings = collation::check_refused_orders(source, target, exists)?;
        problems.extend(source.query_column(SOURCE_PROBLEMS_SQL)?);
        problems.extend(target.query_column(TARGET_PROBLEMS_SQL)?);
        if exists {
            problems.extend(target.query_column(TARGET_NOT_EMPTY_SQL)?);
        }
        let wanted = Locale::read(source)?;
        let present =
            if exists { Locale::read(target)? } else { Locale::read(source)?.closest_supported_by(target) };
        if wanted != present {
            notes.push(format!(
                "the source has {}, and the target {}",
                wanted.options_for_create_database(),
                present.options_for_create_database()
            ));
        }
        if exists
            && wanted.is_linguistic()
            && let (Some(theirs), Some(ours)) =
                (collation::detect_glibc_version(source)?, collation::detect_glibc_version(target)?)
            && theirs.first_revision() != ours.first_revision()
        {
            notes.push(format!(
                "the source sorts text as {}, and the target as {}",
                theirs.name(),
                ours.name()
            ));
        }
        notes.extend(version_advice(version, target.major_version()));
    }
    findings.extend(problems.into_iter().map(Finding::Problem).chain(notes.into_iter().map(Finding::Note)));
    Ok(findings)
}

/// Recommends the oldest PostgreSQL version that supports all of the source's SQL, unless the target already has that
/// version.
fn version_advice(source: u32, target: u32) -> Option<String> {
    let fitting =
        PostgresVersion::ALL.map(PostgresVersion::major).into_iter().find(|major| *major >= source)?;
    let effect = match target.cmp(&fitting) {
        std::cmp::Ordering::Less => "lacks some of its SQL",
        std::cmp::Ordering::Equal => return None,
        std::cmp::Ordering::Greater => "makes this a major upgrade too",
    };
    Some(format!(
        "the source is PostgreSQL {source} and the target {target}, which {effect}; a cluster created with --postgres-version {fitting} fits it"
    ))
}

/// Reports the contents of the database that will not be copied or replicated.
pub(super) fn check_contents(
    source: &mut Connection,
    target: &mut Connection,
    schema: &Schema,
    journal: &ImportJournal,
) -> Result<Vec<Finding>> {
    let mut notes = source.query_column(SOURCE_NOTES_SQL)?;
    if !roles::can_read_passwords(source)? {
        notes.push("the role may not read passwords; set them on the target with ALTER ROLE".into());
    }
    notes.extend(super::rds::rds_notes(source)?);
    notes.extend(roles::existing_role_notes(source, target, schema, journal)?);
    notes.extend(
        schema
            .excluded_object_names
            .iter()
            .map(|name| format!("{name} is left out{}", schema.exclusion_reason(name))),
    );
    let mut probes = vec!["SELECT count(lo_get(oid, 0, 0)) FROM pg_largeobject_metadata".to_owned()];
    for table in tables::list_tables_to_import(source, schema)? {
        probes.extend(table.is_extension_config.then(|| format!("SELECT * FROM {} LIMIT 0", table.name)));
        let Some(how) = table.replicated_changes.describe_limitation() else { continue };
        notes.push(format!(
            "{} {how}; the cutover copies it ({} kB) if it differs",
            table.name,
            table.estimated_bytes >> 10
        ));
    }
    let problems = probes
        .iter()
        .filter_map(|sql| source.run(sql).err())
        .map(|error| Finding::Problem(error.to_string()));
    Ok(problems.chain(notes.into_iter().map(Finding::Note)).collect())
}
