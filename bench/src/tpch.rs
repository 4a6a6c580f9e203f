//! The 22 queries of TPC-H: how long each takes on each peer, and whether its answer is PostgreSQL's.
//!
//! Data and query texts are those of the crate `tpchgen`; the queries' parameters are the specification's validation
//! values (TPC-H 3.0.1, clause 2.4).

use crate::peer::{Peer, PeerName, output_of};
use crate::results::Results;
use crate::tpch_queries::query;
use redoubt_conformance::Suite;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt::Display;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::Stdio;
use tpchgen::csv;
use tpchgen::generators as tables;

/// How many queries there are.
pub const QUERIES: u32 = 22;
/// Seconds after which a query is given up.
const LIMIT_SECONDS: u32 = 300;
/// How DataFusion's refusal of a query that it is forced to run ends; it falls back to nothing.
const REFUSAL: &str = " in DataFusion is not supported yet";
/// Times that each query is run on each peer.
const ROUNDS: u32 = 3;
const TABLES: [&str; 8] =
    ["region", "nation", "part", "supplier", "partsupp", "customer", "orders", "lineitem"];
/// What goes on beside the last pass, 500 times a second. It changes no answer. A quarter of the keys exist.
const WRITES: &str = "\\set key 32 * random(0, :orders / 8 - 1) + random(1, 7)
UPDATE orders SET o_clerk = 'another' WHERE o_orderkey = :key;";

/// The tables, by the specification's clause 1.4, with the keys that it allows.
const SCHEMA: &str = "
CREATE TABLE region (r_regionkey int4 PRIMARY KEY, r_name char(25) NOT NULL, r_comment varchar(152));
CREATE TABLE nation (n_nationkey int4 PRIMARY KEY, n_name char(25) NOT NULL, n_regionkey int4 NOT NULL,
    n_comment varchar(152));
CREATE TABLE part (p_partkey int4 PRIMARY KEY, p_name varchar(55) NOT NULL, p_mfgr char(25) NOT NULL,
    p_brand char(10) NOT NULL, p_type varchar(25) NOT NULL, p_size int4 NOT NULL, p_container char(10) NOT NULL,
    p_retailprice numeric(15,2) NOT NULL, p_comment varchar(23) NOT NULL);
CREATE TABLE supplier (s_suppkey int4 PRIMARY KEY, s_name char(25) NOT NULL, s_address varchar(40) NOT NULL,
    s_nationkey int4 NOT NULL, s_phone char(15) NOT NULL, s_acctbal numeric(15,2) NOT NULL,
    s_comment varchar(101) NOT NULL);
CREATE TABLE partsupp (ps_partkey int4 NOT NULL, ps_suppkey int4 NOT NULL, ps_availqty int4 NOT NULL,
    ps_supplycost numeric(15,2) NOT NULL, ps_comment varchar(199) NOT NULL, PRIMARY KEY (ps_partkey, ps_suppkey));
CREATE TABLE customer (c_custkey int4 PRIMARY KEY, c_name varchar(25) NOT NULL, c_address varchar(40) NOT NULL,
    c_nationkey int4 NOT NULL, c_phone char(15) NOT NULL, c_acctbal numeric(15,2) NOT NULL,
    c_mktsegment char(10) NOT NULL, c_comment varchar(117) NOT NULL);
CREATE TABLE orders (o_orderkey int8 PRIMARY KEY, o_custkey int4 NOT NULL, o_orderstatus char(1) NOT NULL,
    o_totalprice numeric(15,2) NOT NULL, o_orderdate date NOT NULL, o_orderpriority char(15) NOT NULL,
    o_clerk char(15) NOT NULL, o_shippriority int4 NOT NULL, o_comment varchar(79) NOT NULL);
CREATE TABLE lineitem (l_orderkey int8 NOT NULL, l_partkey int4 NOT NULL, l_suppkey int4 NOT NULL,
    l_linenumber int4 NOT NULL, l_quantity numeric(15,2) NOT NULL, l_extendedprice numeric(15,2) NOT NULL,
    l_discount numeric(15,2) NOT NULL, l_tax numeric(15,2) NOT NULL, l_returnflag char(1) NOT NULL,
    l_linestatus char(1) NOT NULL, l_shipdate date NOT NULL, l_commitdate date NOT NULL, l_receiptdate date NOT NULL,
    l_shipinstruct char(25) NOT NULL, l_shipmode char(10) NOT NULL, l_comment varchar(44) NOT NULL,
    PRIMARY KEY (l_orderkey, l_linenumber));";

/// Indexes on foreign keys, which clause 1.5.4 allows. Without the first one PostgreSQL's plans of queries 17 and 20 read
/// the largest table once for each of thousands of rows.
const INDEXES: &str = "
CREATE INDEX ON lineitem (l_partkey, l_suppkey);
CREATE INDEX ON orders (o_custkey);";

/// A query on a peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Answered {
    /// The peer's name.
    pub peer: String,
    /// `redoubt.executor` where it is forced, or what else is special about the pass.
    pub executor: Option<String>,
    /// 1 to 22.
    pub query: u32,
    /// Seconds of each run; none if it failed.
    pub seconds: Vec<f64>,
    /// What is wrong with it, if something is: another answer than PostgreSQL's, or an error.
    pub trouble: Option<String>,
    /// What the executor that was forced has no counterpart for; it has said so and run nothing.
    #[serde(default)]
    pub refused: Option<String>,
}

/// Loads the data at a scale factor and runs all queries on all peers, in turn. The first peer is PostgreSQL, whose
/// answers are held to be right. From scale factor 1 on, those take part that have no copies in other processes: most
/// of the time would go into loading.
pub fn run(
    suite: &Suite,
    peers: &mut [Peer],
    scale_factor: f64,
    results: &mut Results,
) -> Result<(), String> {
    let takes_part =
        |peer: &Peer| scale_factor < 1.0 || matches!(peer.name, PeerName::PgSingle | PeerName::Embedded);
    let all: Vec<&Peer> = peers.iter().filter(|peer| takes_part(peer)).collect();
    let Some(first) = all.first() else { return Ok(()) };
    if first.name != PeerName::PgSingle {
        return Err("the answers of TPC-H are compared with pg-single's, which does not take part".into());
    }
    if results.has_answers(scale_factor, QUERIES, &all) {
        return Ok(());
    }
    let dir = first.home.with_file_name("tpch");
    generate(&dir, scale_factor).map_err(|error| format!("{}: {error}", dir.display()))?;
    all.iter().try_for_each(|peer| load(suite, peer, &dir))?;
    let texts = (1..=QUERIES).map(|number| query(number, scale_factor)).collect::<Result<_, _>>()?;
    let mut passes = Passes { suite, texts, answers: HashMap::new(), all: Vec::new() };
    for peer in peers.iter_mut().filter(|peer| takes_part(peer)) {
        passes.pass(peer, None, ROUNDS);
        if peer.name.is_redoubt() {
            passes.pass(peer, Some("row"), 1);
            passes.pass(peer, Some("datafusion"), 1);
            peer.kill_and_start()?;
            peer.wait_until_ready(suite)?;
            passes.pass(peer, Some("restarted"), 1);
            passes.beside_writes(peer, &dir, scale_factor)?;
        }
    }
    for (seconds, query) in
        crate::duckdb::measure(&dir, SCHEMA, &TABLES, &passes.texts, ROUNDS)?.into_iter().zip(1..)
    {
        passes.all.push(Answered { peer: "duckdb".into(), query, seconds, ..Answered::default() });
    }
    std::fs::remove_dir_all(&dir).map_err(|error| error.to_string())?;
    passes.all.sort_by_key(|answered| answered.query);
    results.note_answers(scale_factor, passes.all)
}

/// Passes over all queries.
struct Passes<'a> {
    suite: &'a Suite,
    texts: Vec<String>,
    /// Those that were first given.
    answers: HashMap<u32, Vec<String>>,
    all: Vec<Answered>,
}

impl Passes<'_> {
    fn pass(&mut self, peer: &Peer, kind: Option<&str>, rounds: u32) {
        eprintln!("TPC-H: {} {}", peer.name, kind.unwrap_or_default());
        for query in 1..=QUERIES {
            let mut answered = Answered {
                peer: peer.name.to_string(),
                executor: kind.map(Into::into),
                query,
                ..Answered::default()
            };
            if let Err(error) = (0..rounds).try_for_each(|_| self.ask(peer, &mut answered)) {
                let reason =
                    error.lines().find_map(|line| Some(&line[line.find("ERROR:")?..])).unwrap_or(&error);
                let noted =
                    if reason.contains(REFUSAL) { &mut answered.refused } else { &mut answered.trouble };
                *noted = Some(reason.into());
            }
            self.all.push(answered);
        }
    }

    fn beside_writes(&mut self, peer: &Peer, dir: &Path, scale_factor: f64) -> Result<(), String> {
        let mut pgbench = self.suite.program("pgbench");
        pgbench.args([
            "-n",
            "-c4",
            "-R500",
            "-T86400",
            "-Mprepared",
            "-fwrites.sql",
            "-h127.0.0.1",
            "-Upostgres",
        ]);
        pgbench.arg(format!("-p{}", peer.port())).arg(format!("-Dorders={:.0}", 1_500_000.0 * scale_factor));
        let mut writer = pgbench
            .current_dir(dir)
            .stdout(Stdio::null())
            .spawn()
            .map_err(|error| format!("pgbench: {error}"))?;
        self.pass(peer, Some("writes"), ROUNDS);
        if let Ok(Some(status)) = writer.try_wait() {
            return Err(format!("pgbench has ended early: {status}"));
        }
        writer.kill().and_then(|()| writer.wait()).map(drop).map_err(|error| format!("pgbench: {error}"))
    }

    /// Runs a query once, and notes psql's time of it.
    fn ask(&mut self, peer: &Peer, answered: &mut Answered) -> Result<(), String> {
        let mut settings = format!("SET statement_timeout = '{LIMIT_SECONDS}s'; ");
        if let Some(executor @ ("row" | "datafusion")) = answered.executor.as_deref() {
            settings.push_str(&format!("SET redoubt.executor = '{executor}'"));
        }
        let (mut psql, text) = (self.suite.program("psql"), &self.texts[answered.query as usize - 1]);
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-c", &settings, "-c", "\\timing", "-c", text])
            .args(peer.address());
        let mut rows: Vec<String> = output_of(&mut psql)?.lines().map(str::to_string).collect();
        let time_ms: Option<f64> = rows.pop().and_then(|line| line.split(' ').nth(1)?.parse().ok());
        answered.seconds.push(time_ms.ok_or("psql has told no time")? / 1000.0);
        // Queries whose ORDER BY leaves ties may give them in any order.
        rows.sort_unstable();
        let expected = self.answers.entry(answered.query).or_insert_with(|| rows.clone());
        if *expected == rows { Ok(()) } else { Err("another answer than PostgreSQL's".into()) }
    }
}

fn load(suite: &Suite, peer: &Peer, dir: &Path) -> Result<(), String> {
    peer.sql(suite, &format!("DROP TABLE IF EXISTS {}; {SCHEMA}", TABLES.join(", ")))?;
    for table in TABLES {
        let (mut psql, copy) =
            (suite.program("psql"), format!("\\copy {table} FROM {table}.csv (FORMAT csv)"));
        let time = output_of(
            psql.args(["-Xq", "-c", "\\timing", "-c", &copy]).args(peer.address()).current_dir(dir),
        )?;
        eprintln!("TPC-H: {} has loaded {table}. {time}", peer.name);
    }
    peer.sql(suite, INDEXES)?;
    peer.sql(suite, "VACUUM ANALYZE").map(drop)
}

/// Writes a CSV file for each table.
fn generate(dir: &Path, sf: f64) -> std::io::Result<()> {
    fn write(dir: &Path, table: &str, mut rows: impl Iterator<Item = impl Display>) -> std::io::Result<()> {
        let mut out = BufWriter::new(std::fs::File::create(dir.join(table).with_extension("csv"))?);
        rows.try_for_each(|row| writeln!(out, "{row}"))?;
        out.flush()
    }
    std::fs::create_dir_all(dir)?;
    write(dir, "region", tables::RegionGenerator::new(sf, 1, 1).iter().map(csv::RegionCsv::new))?;
    write(dir, "nation", tables::NationGenerator::new(sf, 1, 1).iter().map(csv::NationCsv::new))?;
    write(dir, "part", tables::PartGenerator::new(sf, 1, 1).iter().map(csv::PartCsv::new))?;
    write(dir, "supplier", tables::SupplierGenerator::new(sf, 1, 1).iter().map(csv::SupplierCsv::new))?;
    write(dir, "partsupp", tables::PartSuppGenerator::new(sf, 1, 1).iter().map(csv::PartSuppCsv::new))?;
    write(dir, "customer", tables::CustomerGenerator::new(sf, 1, 1).iter().map(csv::CustomerCsv::new))?;
    write(dir, "orders", tables::OrderGenerator::new(sf, 1, 1).iter().map(csv::OrderCsv::new))?;
    write(dir, "lineitem", tables::LineItemGenerator::new(sf, 1, 1).iter().map(csv::LineItemCsv::new))?;
    std::fs::write(dir.join("writes.sql"), WRITES)
}
