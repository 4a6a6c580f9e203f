//! The 99 queries of TPC-DS. The schema, data and query texts come at run time from DuckDB's extension, whose signature
//! DuckDB checks.

use crate::analytics::{Query, Workload};
use crate::duckdb::run_python;
use std::path::Path;

const PYTHON_PACKAGES: [&str; 2] = ["duckdb==2.0.0", "duckdb-extension-tpcds==2.0.0"];
const PYTHON_PROGRAM: &str = "
import duckdb, glob, json, sys
db = duckdb.connect()
db.execute('SET enable_progress_bar = false')
db.load_extension(glob.glob('./**/tpcds.duckdb_extension', recursive=True)[0])
db.execute(f'CALL dsdgen(sf = {sys.argv[1]})')
column = lambda query: [row[0] for row in db.execute(query).fetchall()]
tables = column('SHOW TABLES')
for table in tables:
    db.execute(f\"COPY {table} TO '../{table}.csv' (HEADER false)\")
print(json.dumps([tables, column('SELECT sql FROM duckdb_tables()'), column('SELECT query FROM tpcds_queries() ORDER BY query_nr')]))
";
/// The primary keys of the fact tables. Every other table's primary key is its first column.
const FACT_TABLE_PRIMARY_KEYS: [(&str, &str); 7] = [
    ("catalog_returns", "cr_item_sk, cr_order_number"),
    ("catalog_sales", "cs_item_sk, cs_order_number"),
    ("inventory", "inv_date_sk, inv_item_sk, inv_warehouse_sk"),
    ("store_returns", "sr_item_sk, sr_ticket_number"),
    ("store_sales", "ss_item_sk, ss_ticket_number"),
    ("web_returns", "wr_item_sk, wr_order_number"),
    ("web_sales", "ws_item_sk, ws_order_number"),
];
const WRITE_SCRIPT: &str = "\\set key random(1, 1000)
UPDATE customer SET c_birth_day = c_birth_day WHERE c_customer_sk = :key;";

/// Returns the TPC-DS workload at the given scale factor.
pub fn workload(scale_factor: f64) -> Result<Workload, String> {
    let dir = redoubt_conformance::scratch_dir("tpcds");
    let texts = generate_data(&dir, 0.0);
    std::fs::remove_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let [tables, definitions, queries]: [Vec<String>; 3] =
        serde_json::from_str(&texts?).map_err(|error| format!("TPC-DS's texts: {error}"))?;
    Ok(Workload {
        name: format!("TPC-DS {scale_factor}"),
        schema: definitions.concat(),
        tables,
        indexes: definitions.iter().filter_map(|definition| primary_key(definition)).collect(),
        generate: Box::new(move |dir| {
            generate_data(dir, scale_factor).map(drop).map_err(std::io::Error::other)
        }),
        queries: queries.into_iter().map(|text| Query { text, check_sql: None }).collect(),
        write_script: WRITE_SCRIPT.into(),
        is_large: true,
    })
}

/// Writes a CSV file for each table, and returns the tables' names and definitions and the queries.
fn generate_data(dir: &Path, scale_factor: f64) -> Result<String, String> {
    run_python(&dir.join("generator"), &PYTHON_PACKAGES, PYTHON_PROGRAM, &scale_factor.to_string())
}

fn primary_key(definition: &str) -> Option<String> {
    let (table, columns) = definition.strip_prefix("CREATE TABLE ")?.split_once('(')?;
    let of_facts = FACT_TABLE_PRIMARY_KEYS.iter().find(|(facts, _)| *facts == table).map(|(_, key)| *key);
    Some(format!("ALTER TABLE {table} ADD PRIMARY KEY ({});", of_facts.or(columns.split(' ').next())?))
}
