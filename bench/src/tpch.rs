//! The 22 queries of TPC-H and their data.
//!
//! The data and query texts come from the crate `tpchgen`. The query parameters are the specification's validation
//! values (TPC-H 3.0.1, clause 2.4).

use crate::analytics::{Query, Workload};
use crate::tpch_queries::query;
use std::fmt::Display;
use std::io::{BufWriter, Write};
use std::path::Path;
use tpchgen::csv;
use tpchgen::generators as tables;

const QUERY_COUNT: u32 = 22;
const TABLES: [&str; 8] =
    ["region", "nation", "part", "supplier", "partsupp", "customer", "orders", "lineitem"];
/// The pgbench script of the updates that run concurrently with the queries. Order keys are sparse: only a quarter of
/// the possible values exist.
const CONCURRENT_UPDATE_SCRIPT: &str = "\\set key 32 * random(0, :orders / 8 - 1) + random(1, 7)
UPDATE orders SET o_clerk = 'another' WHERE o_orderkey = :key;";

/// Creates the tables as defined in clause 1.4 of the TPC-H specification, with the keys that the specification allows.
const SCHEMA_SQL: &str = "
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

/// Creates indexes on foreign keys, which clause 1.5.4 of the TPC-H specification allows. Without the first index,
/// PostgreSQL's plans for queries 17 and 20 scan the largest table thousands of times.
const INDEXES_SQL: &str = "
CREATE INDEX ON lineitem (l_partkey, l_suppkey);
CREATE INDEX ON orders (o_custkey);";

/// Returns the TPC-H workload at the given scale factor.
pub fn workload(scale_factor: f64) -> Result<Workload, String> {
    let query = |number| query(number, scale_factor).map(|text| Query { text, check_sql: None });
    Ok(Workload {
        name: format!("TPC-H at scale factor {scale_factor}"),
        schema: SCHEMA_SQL.into(),
        tables: TABLES.map(String::from).into(),
        indexes: INDEXES_SQL.into(),
        generate: Box::new(move |dir| generate_data(dir, scale_factor)),
        queries: (1..=QUERY_COUNT).map(query).collect::<Result<_, _>>()?,
        write_script: CONCURRENT_UPDATE_SCRIPT
            .replace(":orders", &format!("{:.0}", 1_500_000.0 * scale_factor)),
        is_large: scale_factor >= 1.0,
    })
}

/// Writes a CSV file for each table.
fn generate_data(dir: &Path, sf: f64) -> std::io::Result<()> {
    fn write_csv(
        dir: &Path,
        table: &str,
        mut rows: impl Iterator<Item = impl Display>,
    ) -> std::io::Result<()> {
        let mut out = BufWriter::new(std::fs::File::create(dir.join(table).with_extension("csv"))?);
        rows.try_for_each(|row| writeln!(out, "{row}"))?;
        out.flush()
    }
    write_csv(dir, "region", tables::RegionGenerator::new(sf, 1, 1).iter().map(csv::RegionCsv::new))?;
    write_csv(dir, "nation", tables::NationGenerator::new(sf, 1, 1).iter().map(csv::NationCsv::new))?;
    write_csv(dir, "part", tables::PartGenerator::new(sf, 1, 1).iter().map(csv::PartCsv::new))?;
    write_csv(dir, "supplier", tables::SupplierGenerator::new(sf, 1, 1).iter().map(csv::SupplierCsv::new))?;
    write_csv(dir, "partsupp", tables::PartSuppGenerator::new(sf, 1, 1).iter().map(csv::PartSuppCsv::new))?;
    write_csv(dir, "customer", tables::CustomerGenerator::new(sf, 1, 1).iter().map(csv::CustomerCsv::new))?;
    write_csv(dir, "orders", tables::OrderGenerator::new(sf, 1, 1).iter().map(csv::OrderCsv::new))?;
    write_csv(dir, "lineitem", tables::LineItemGenerator::new(sf, 1, 1).iter().map(csv::LineItemCsv::new))
}
