//! The ClickBench workload, with the schema and queries read from a ClickBench checkout and with generated rows.
//!
//! ClickBench's licence does not allow including its SQL in this project. The generated rows are skewed like web
//! traffic and contain the values that the queries look for. They are not the official data, so the times are not
//! comparable with published results.

use crate::analytics::{Query, Workload};
use std::io::{BufWriter, Write};
use std::path::Path;

const ROW_COUNT: u64 = 1_000_000;
/// The pgbench script of the updates that run concurrently with the queries. The table has no index, so they find rows
/// by `ctid`.
const WRITE_SCRIPT: &str = "\\set block random(0, 39999)
\\set line random(1, 16)
UPDATE hits SET JavaEnable = JavaEnable WHERE ctid = format('(%s,%s)', :block::int, :line::int)::tid;";

/// Reads the workload from the `postgresql` directory of a ClickBench checkout.
pub fn workload(checkout: &Path) -> Result<Workload, String> {
    let read = |name| {
        let path = checkout.join("postgresql").join(name);
        std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
    };
    let schema = read("create.sql")?;
    let columns = parse_columns(&schema);
    Ok(Workload {
        name: "ClickBench".into(),
        schema,
        tables: vec!["hits".into()],
        indexes: String::new(),
        generate: Box::new(move |dir| generate(&dir.join("hits.csv"), &columns)),
        queries: read("queries.sql")?.lines().map(query_with_result_check).collect(),
        write_script: WRITE_SCRIPT.into(),
        is_large: true,
    })
}

/// Returns the name and type of each column, in lower case.
fn parse_columns(schema: &str) -> Vec<(String, String)> {
    let column = |line: &str| {
        let mut words = line.split_whitespace().map(str::to_lowercase);
        Some((words.next()?, words.next()?))
    };
    schema.lines().filter(|line| line.contains("NOT NULL")).filter_map(column).collect()
}

/// Builds a query together with a second query that checks its result. Most LIMIT clauses cut through tied rows, so the
/// returned rows may vary. The check therefore compares a hash of all rows without the LIMIT.
fn query_with_result_check(text: &str) -> Query {
    let check = |(whole, _)| format!("SELECT count(*), sum(hashtext(q::text)) FROM ({whole}) q");
    Query { text: text.into(), check_sql: text.rsplit_once(" LIMIT ").map(check) }
}

fn generate(path: &Path, columns: &[(String, String)]) -> std::io::Result<()> {
    let mut out = BufWriter::new(std::fs::File::create(path)?);
    for row in 0..ROW_COUNT {
        let values = columns
            .iter()
            .zip(1..)
            .map(|((name, kind), at)| generate_value(name, kind, row, scramble_bits(row << 8 | at)));
        writeln!(out, "\"{}\"", values.collect::<Vec<_>>().join("\",\""))?;
    }
    out.flush()
}

fn generate_value(name: &str, kind: &str, row: u64, random: u64) -> String {
    // A skewed distribution in which small numbers are the most frequent.
    let among =
        |count: u64| ((random >> 11) as f64 / (1_u64 << 53) as f64 * (count as f64).ln()).exp() as u64 - 1;
    let once_in = |count: u64| random.is_multiple_of(count);
    let words = |number: u64| format!("page {:x} of {}", scramble_bits(number) >> 16, number % 97);
    let (day, second) = (1 + row * 31 / ROW_COUNT, scramble_bits(row) % 86_400);
    match (name, kind) {
        ("watchid", _) => (random >> 1).to_string(),
        ("userid", _) if once_in(250_000) => "435090932899640449".into(),
        ("refererhash", _) if once_in(10) => "3594120000172545465".into(),
        ("urlhash", _) if once_in(10) => "2868770270353813622".into(),
        ("counterid", _) => (62 + scramble_bits(row / 5_000) % 8 * (1 + among(300))).to_string(),
        ("clientip", _) => (scramble_bits(among(5_000_000)) >> 34).to_string(),
        ("regionid" | "resolutionwidth" | "windowclientwidth" | "windowclientheight", _) => {
            among(2_000).to_string()
        }
        ("traficsourceid", _) => (among(10) as i64 - 1).to_string(),
        ("url" | "referer" | "originalurl", _) => {
            let page = among(5_000_000);
            let site =
                if page % 500 == 499 { "google".into() } else { format!("site{}", scramble_bits(page) % 6) };
            format!("http://www.{site}.example/{}/{}", page % 1_000, words(page).replace(' ', "-"))
        }
        ("title", _) => {
            format!("{} {}", if once_in(300) { "Google" } else { "Welcome to" }, words(among(500_000)))
        }
        ("searchphrase", _) if once_in(7) => words(among(2_000_000)),
        ("mobilephonemodel", _) if once_in(16) => format!("phone {}", among(100)),
        (_, "bigint") => (scramble_bits(among(5_000_000)) >> 1).to_string(),
        (_, "integer") => among(10_000).to_string(),
        (_, "smallint") => if once_in(8) { among(30) } else { 0 }.to_string(),
        (_, "date") => format!("2013-07-{day:02}"),
        (_, "timestamp") => {
            format!("2013-07-{day:02} {:02}:{:02}:{:02}", second / 3600, second / 60 % 60, second % 60)
        }
        (_, "char") => among(9).to_string(),
        _ => String::new(),
    }
}

/// Scrambles the bits of a number with SplitMix64's finaliser.
fn scramble_bits(number: u64) -> u64 {
    let mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 31
}
