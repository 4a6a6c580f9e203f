//! Measures whole-table statements, index builds and PL/pgSQL loops, alternating between PostgreSQL and Redoubt.

use super::pair::ServerPair;
use super::{Scenario, ScenarioRun, ScenarioSize};

pub const SCENARIO: Scenario =
    Scenario { name: "bulk", default_size: ScenarioSize { seconds: 1, rounds: 3, scale: 10 }, measure };

const ROWS_PER_SCALE: u32 = 30_000;
const SETUP_SQL: &str = "DROP TABLE IF EXISTS items, copied;
    CREATE TABLE items (id int PRIMARY KEY, amount int, label text) WITH (autovacuum_enabled = off)";
const CHECKSUM_QUERY: &str =
    "SELECT count(*), sum(amount), max(label) FROM (TABLE items UNION ALL TABLE copied) t";

/// The statements to measure, as (name, SQL), in execution order. `$rows` stands for the table's row count, and `$file`
/// for a file on the client.
const STATEMENTS: [(&str, &str); 12] = [
    (
        "INSERT SELECT",
        "INSERT INTO items SELECT n, n * 7919::int8 % 1000003, md5(n::text) FROM generate_series(1, $rows) n",
    ),
    ("CREATE TABLE AS", "CREATE TABLE copied WITH (autovacuum_enabled = off) AS TABLE items"),
    ("B-tree on integers", "CREATE INDEX ON copied (amount)"),
    ("B-tree on text", "CREATE INDEX ON copied (label)"),
    ("trigram index", "CREATE INDEX ON copied USING gin (label gin_trgm_ops)"),
    ("COPY TO", "\\copy items TO '$file'"),
    ("UPDATE", "UPDATE items SET amount = amount + 1"),
    ("DELETE", "DELETE FROM items"),
    ("VACUUM", "VACUUM items"),
    ("COPY FROM", "\\copy items FROM '$file'"),
    (
        "PL/pgSQL arithmetic",
        "DO 'DECLARE total int8 := 0; BEGIN
            FOR n IN 1..10 * $rows LOOP total := (total * 31 + n) % 1000003; END LOOP;
            INSERT INTO items VALUES (0, total);
        END'",
    ),
    (
        "PL/pgSQL statements",
        "DO 'BEGIN FOR n IN 1..$rows / 5 LOOP UPDATE items SET amount = amount + n WHERE id = n; END LOOP; END'",
    ),
];

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let pair = ServerPair::start(run, &[])?;
    let (rows, file) = ((run.size.scale * ROWS_PER_SCALE).to_string(), run.home.join("items.tsv"));
    pair.run_sql(run, "CREATE EXTENSION pg_trgm")?;
    let mut times = STATEMENTS.map(|_| Vec::new());
    for round in 0..run.size.rounds {
        pair.run_sql(run, SETUP_SQL)?;
        for ((_, sql), times) in STATEMENTS.iter().zip(&mut times) {
            let sql = sql.replace("$rows", &rows).replace("$file", &file.to_string_lossy());
            times.push(pair.time_ms(run, round, &sql)?);
        }
        let [theirs, ours] = pair.run_sql(run, CHECKSUM_QUERY)?;
        if theirs != ours {
            return Err(format!("PostgreSQL's tables add up to {theirs}, Redoubt's to {ours}"));
        }
    }
    STATEMENTS.iter().zip(times).for_each(|((name, _), times)| run.record_comparison(name, "ms", &times));
    Ok(())
}
