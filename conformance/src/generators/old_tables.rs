//! Applies every kind of write to the tables in a data directory from an earlier release, and to a copy of them in
//! PostgreSQL.

use super::Servers;
use super::ageing::TableAger;
use super::ageing::steps::{
    INTEGER_WIDENING_STEPS, MAINTENANCE_STEPS, OTHER_WRITE_STEPS, REBUILD_STEPS, STRICT_POLICY_STEPS,
    TOASTED_VALUE_STEPS, UPDATE_STEPS,
};
use crate::raw_client::RawClient;
use crate::side_by_side::{ComparisonTally, query_rows};
use std::io::Write;
use std::process::Stdio;

/// One archived data directory of each storage format, in `conformance/upgrade`. All are for PostgreSQL version 15.
pub const OLD_DIRECTORIES: &[&str] = &[
    "format-7-aged",
    "format-6-aged",
    "format-5-aged",
    "format-4-keys",
    "format-3-embedded",
    "format-2-embedded",
];

const STEPS_PER_TABLE: usize = 16;

const GENERATE_CLEANUP_SQL: &str = "SELECT format('COMMIT PREPARED %L', gid) FROM pg_prepared_xacts
    UNION ALL SELECT format('DROP PUBLICATION %I', pubname) FROM pg_publication
    UNION ALL SELECT 'ALTER DATABASE postgres RESET ALL'";
/// Generates statements that drop unique constraints. Keys that an earlier release considered distinct may be
/// duplicates now, and PostgreSQL cannot restore such a constraint.
const GENERATE_DROP_UNIQUE_SQL: &str =
    "SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname) FROM pg_constraint
    WHERE contype = 'u' AND conparentid = 0 AND connamespace <> 'pg_catalog'::regnamespace";
const LIST_TABLES_SQL: &str = "SELECT format('%s.%I', relnamespace::regnamespace, relname) FROM pg_class c
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND relnamespace::regnamespace::text !~ '^(pg_|information_schema)'
    AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e') ORDER BY 1";
const LIST_SCHEMAS_SQL: &str =
    "SELECT quote_ident(nspname) FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema)'";

/// Writes to the tables that already exist in Redoubt. At the end it drops them, so that a generator can reuse their
/// names and pages.
pub(super) fn write_to_existing_tables(
    servers: &Servers,
    seed: u64,
    tally: &mut ComparisonTally,
) -> Result<(), String> {
    let mut ours = RawClient::open_session(servers.redoubt_port);
    let tables = query_rows(&mut ours, LIST_TABLES_SQL)?;
    if tables.is_empty() {
        return Ok(());
    }
    for statement in query_rows(&mut ours, GENERATE_CLEANUP_SQL)? {
        query_rows(&mut ours, &statement)?;
    }
    copy_tables_to_postgres(servers)?;
    let mut ageing =
        TableAger::new(servers, seed, &[&OTHER_WRITE_STEPS, &STRICT_POLICY_STEPS, &INTEGER_WIDENING_STEPS])?;
    for (table, turn) in tables.iter().zip(seed..) {
        let key = format!("SELECT concat(pg_get_partkeydef($name${table}$name$::regclass))");
        ageing.do_partitions_differ = query_rows(&mut ours, &key)?.concat().contains("redoubt_format_4.");
        // Alternate between running the writes first and the schema changes first on the old rows.
        if turn % 2 == 0 {
            ageing.age_table(table, STEPS_PER_TABLE, tally)?;
        }
        for kind in [&UPDATE_STEPS, &OTHER_WRITE_STEPS, &TOASTED_VALUE_STEPS] {
            ageing.run_all_steps_of_kind(table, kind, tally)?;
        }
        if turn % 2 == 1 {
            ageing.age_table(table, STEPS_PER_TABLE, tally)?;
        }
    }
    ageing.unsubscribe(tally)?;
    servers.check_and_record_corruption(tally, "after the writes to old tables", &[]);
    for table in &tables {
        ageing.run_all_steps_of_kind(table, &MAINTENANCE_STEPS, tally)?;
        ageing.run_all_steps_of_kind(table, &REBUILD_STEPS, tally)?;
    }
    let schemas = query_rows(&mut ageing.sessions.postgres, LIST_SCHEMAS_SQL)?.join(", ");
    ageing.sessions.execute(&format!(
        "DROP SCHEMA {schemas} CASCADE; DROP ROLE bound; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC"
    ))?;
    tally.schema_change_history.clear();
    Ok(())
}

/// Copies Redoubt's tables to PostgreSQL. Extensions and constraints that PostgreSQL cannot restore are dropped in
/// Redoubt too.
fn copy_tables_to_postgres(servers: &Servers) -> Result<(), String> {
    let [mut theirs, mut ours] = [servers.postgres_port, servers.redoubt_port].map(RawClient::open_session);
    let available = query_rows(&mut theirs, "SELECT name FROM pg_available_extensions")?;
    for name in query_rows(&mut ours, "SELECT extname FROM pg_extension")?
        .iter()
        .filter(|name| !available.contains(name))
    {
        crate::report_skipped(&format!("writes to old columns of {name}"), "PostgreSQL lacks the extension");
        query_rows(&mut ours, &format!("DROP EXTENSION {name} CASCADE"))?;
    }
    dump_and_restore(servers)?;
    let restored = query_rows(&mut theirs, GENERATE_DROP_UNIQUE_SQL)?;
    for statement in query_rows(&mut ours, GENERATE_DROP_UNIQUE_SQL)?
        .iter()
        .filter(|statement| !restored.contains(statement))
    {
        query_rows(&mut ours, statement)?;
    }
    Ok(())
}

/// Dumps Redoubt's database and restores it in PostgreSQL. psql continues after an error; the first comparison then
/// reveals any missing table or row.
fn dump_and_restore(servers: &Servers) -> Result<(), String> {
    let dump =
        servers.dump(servers.redoubt_port, &["--no-owner", "--no-acl", "--load-via-partition-root"])?;
    let dump = String::from_iter(dump.split_inclusive('\n').map(with_default_opclasses));
    // PostgreSQL can take many minutes to build a GiST index of cubes, and no result depends on one.
    let dump = dump.replacen("SET statement_timeout = 0", "SET statement_timeout = '20s'", 1);
    let mut psql = servers.client_command("psql", servers.postgres_port);
    psql.arg("-Xq").stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let explain = |error: std::io::Error| format!("psql: {error}");
    let mut psql = psql.spawn().map_err(explain)?;
    let written = psql.stdin.take().expect("a pipe").write_all(dump.as_bytes());
    psql.wait().and(written).map_err(explain)
}

/// Takes a line of a dump, and removes from its partition key the legacy operator classes of storage format 4, which
/// PostgreSQL lacks. PostgreSQL may then put rows in different partitions than Redoubt, but the comparison ignores
/// that.
fn with_default_opclasses(line: &str) -> String {
    match line.split_once(" redoubt_format_4.").filter(|_| line.starts_with("PARTITION BY")) {
        Some((before, rest)) => {
            with_default_opclasses(&[before, rest.trim_start_matches(|c| c != ',' && c != ')')].concat())
        }
        None => line.into(),
    }
}
