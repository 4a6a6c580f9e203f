//! Checks that every dump restores. [`check_dump`] does so for the schemas that other generators build. The generator
//! here builds what a dump carries only indirectly: sort orders, memberships and privileges.

mod round_trip;

use super::{Generator, Servers};
use crate::ComparisonTally;
use crate::rng::SeededRng;
use crate::side_by_side::Comparison;
use round_trip::Database;

/// It builds its schemas in Redoubt alone, so it cannot age their tables.
pub const GENERATOR: Generator = Generator { name: "dumps", default_cases: 10, ages_tables: false, run };

const STEPS_PER_CASE: usize = 40;
const ROLES: &str = "ann, bob, staff, \"a%b c\"";

/// In all templates, `{a|b}` is a choice and `#` is the step's number. The server may refuse a statement.
const PORTABLE_STEPS: &[&str] = &[
    "CREATE TABLE t# (w text <collate> PRIMARY KEY, j jsonb UNIQUE, CHECK (w {<|>} 'a' <collate>)); <fill>",
    "CREATE TABLE t# (w text <collate>, j jsonb) PARTITION BY RANGE ({w|j}) {||WITH (fillfactor = 70)};
     CREATE TABLE t#_low PARTITION OF t# FOR VALUES FROM (MINVALUE) TO ('\"a\"');
     CREATE TABLE t#_high PARTITION OF t# FOR VALUES FROM ('\"a\"') TO (MAXVALUE); <fill>",
    "CREATE TABLE t# (w text <collate>, j jsonb) PARTITION BY RANGE (w);
     CREATE TABLE t#_low PARTITION OF t# FOR VALUES FROM ('1') TO ('a');
     CREATE TABLE t#_rest PARTITION OF t# DEFAULT; <fill>",
    "CREATE DOMAIN d# AS text <collate> CHECK (VALUE {<|>} 'a'); CREATE TABLE t# (w d#, j jsonb); <fill>",
    "CREATE TABLE t# (w text, j jsonb, early bool GENERATED ALWAYS AS (w < 'a' <collate>) STORED); <fill>",
    "CREATE TYPE r# AS RANGE (subtype = text, collation = {own|\"C\"});
     CREATE TABLE t# (w text, j jsonb, span r# DEFAULT '[1,a)', CHECK (span @> w)); <fill>",
    "GRANT {SELECT|SELECT (w)|INSERT, DELETE|ALL} ON first TO <role> {|WITH GRANT OPTION}",
    "SET ROLE <role>; GRANT SELECT ON first TO <role>; RESET ROLE",
    "REVOKE {SELECT|GRANT OPTION FOR SELECT|ALL} ON first FROM <role> CASCADE",
    "ALTER TABLE first {OWNER TO <role>|ENABLE ROW LEVEL SECURITY}",
    "CREATE POLICY p# ON first TO <role> USING (w < 'a' <collate>)",
    "ALTER DEFAULT PRIVILEGES GRANT {SELECT|UPDATE} ON TABLES TO <role>",
    "{GRANT CREATE ON SCHEMA public TO <role>|REVOKE USAGE ON SCHEMA public FROM PUBLIC}",
];
/// The steps that change roles, which the dump of one database does not have.
const ROLE_STEPS: &[&str] = &[
    "GRANT <role> TO <role> {|WITH ADMIN OPTION|WITH INHERIT {TRUE|FALSE}|WITH INHERIT FALSE, SET FALSE|WITH SET FALSE}",
    "GRANT <role> TO <role> WITH {INHERIT|SET} {TRUE|FALSE}",
    "REVOKE {|ADMIN OPTION FOR|INHERIT OPTION FOR|SET OPTION FOR} <role> FROM <role>",
    "ALTER ROLE <role> {INHERIT|NOINHERIT|CREATEDB}",
    "ALTER ROLE staff RENAME TO other; ALTER ROLE bob RENAME TO staff; ALTER ROLE other RENAME TO bob",
    "DROP ROLE ann; CREATE ROLE ann",
];
/// Inserts each word that the table accepts.
const FILL_SQL: &str = "DO $$ DECLARE word text; BEGIN
    FOREACH word IN ARRAY string_to_array('_z,_a,a,ab,1-1,11,Z,é,de Wit,Dean', ',') LOOP
        BEGIN INSERT INTO t# (w, j) VALUES (word, to_jsonb(word)); EXCEPTION WHEN OTHERS THEN END;
    END LOOP; END $$";
/// `pg_dump` repeats each grant as its grantor. PostgreSQL refuses that too, if the grantor has since lost the use of the
/// schema. The owner's grants are not affected.
const RESTORE_USAGE_OF_GRANTORS_SQL: &str = "SELECT format('GRANT USAGE ON SCHEMA public TO %s', grantor::regrole)
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid, unnest(relacl || attacl) item, aclexplode(ARRAY[item])
    WHERE relname = 'first' AND grantor <> relowner GROUP BY grantor \\gexec\n";
const VERSIONS: &str = "{glibc-2.28|glibc-2.26|icu4x-2.4}";

/// Restores Redoubt's dump into a new cluster, if this run checks dumps. `case` describes the statements that built
/// the schema. PostgreSQL cannot restore all of its own schemas either, and those do not count.
pub(super) fn check_dump(servers: &Servers, case: &str, tally: &mut ComparisonTally) -> Result<(), String> {
    if !servers.checks_dumps {
        return Ok(());
    }
    let ours = Database { suite: servers.suite, port: servers.redoubt_port, name: "postgres" };
    let theirs = Database { port: servers.postgres_port, ..ours };
    let outcome = ours.restore_cluster().unwrap_or_else(Comparison::Different);
    *tally.event_counts.entry("restored dumps".into()).or_default() +=
        usize::from(outcome == Comparison::Same);
    if outcome != Comparison::Same && theirs.restore_database(theirs.port) == Ok(Comparison::Same) {
        tally.record(case, outcome);
    }
    Ok(())
}

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let mut rng = SeededRng::new(seed);
    let ours = Database { suite: servers.suite, port: servers.redoubt_port, name: "postgres" };
    let theirs = Database { port: servers.postgres_port, ..ours };
    let create_roles = String::from_iter(ROLES.split(", ").map(|role| format!("CREATE ROLE {role};\n")));
    for number in 0..cases {
        // A database in the default order must also restore into PostgreSQL, which may have no language's locale.
        let is_portable = number % 4 == 3;
        let script = create_roles.clone() + &random_script(&mut rng, is_portable);
        ours.run_script(&script)?;
        tally.record(&script, ours.restore_cluster()?);
        if is_portable {
            theirs.run_script(&create_roles)?;
            tally.record(&script, Database { name: "shop", ..ours }.restore_database(theirs.port)?);
        }
        for server in [ours, theirs] {
            server.run_script(&format!("DROP DATABASE shop WITH (FORCE);\nDROP ROLE {ROLES}"))?;
        }
    }
    Ok(())
}

/// Returns a psql script that creates and fills the database `shop`.
fn random_script(rng: &mut SeededRng, is_portable: bool) -> String {
    let (database, own, collate) = match is_portable {
        true => ("", "provider = icu, locale = 'sv'", "{|COLLATE own|COLLATE \"C\"|COLLATE \"de-x-icu\"}"),
        false => (
            "{|LOCALE '{en_US|de_DE}.UTF-8{|@<version>}'|LOCALE 'en_US.UTF-8' COLLATION_VERSION '<version>'|\
             LOCALE_PROVIDER icu ICU_LOCALE 'sv'}",
            "{locale = 'de_DE.UTF-8{|@<version>}'|locale = 'fr_FR.UTF-8', version = '<version>'|FROM = \"en_US\"}",
            "{||COLLATE own|COLLATE \"en_US\"|COLLATE \"en_US.utf8\"}",
        ),
    };
    let setting = if is_portable { "" } else { "{|SET redoubt.collation_version = '<version>';}" };
    let mut script = format!(
        "{setting} CREATE DATABASE shop TEMPLATE template0 {database};\n\\c shop\n{setting} CREATE COLLATION own ({own});
         CREATE TABLE first (w text);\n"
    );
    for step in 0..STEPS_PER_CASE {
        let steps = if !is_portable && rng.chance(50) { ROLE_STEPS } else { PORTABLE_STEPS };
        script += &rng.pick(steps).replace("<fill>", FILL_SQL).replace('#', &step.to_string());
        script += ";\n";
    }
    script += RESTORE_USAGE_OF_GRANTORS_SQL;
    let role = format!("{{{}}}", ROLES.replace(", ", "|"));
    rng.expand_alternatives(
        &script.replace("<collate>", collate).replace("<role>", &role).replace("<version>", VERSIONS),
    )
}
