//! Runs the analytic queries on DuckDB as a baseline, in memory in a Python process.

use crate::analytics::Workload;
use crate::peer::command_output;
use std::path::Path;
use std::process::Command;

const PYTHON_PACKAGE: &str = "duckdb==2.0.1";
const PYTHON_PROGRAM: &str = "
import duckdb, json, sys, time
schema, tables, queries, rounds = json.load(open(sys.argv[1]))
db = duckdb.connect()
db.execute('SET enable_progress_bar = false;' + schema)
for table in tables:
    db.execute(f\"COPY {table} FROM '{table}.csv' (HEADER false, ALLOW_QUOTED_NULLS false)\")
def seconds(query):
    started = time.perf_counter()
    for statement in filter(str.strip, query.split(';')):
        db.execute(statement).fetchall()
    return time.perf_counter() - started
print(json.dumps([[seconds(query) for _ in range(rounds)] for query in queries]))
";

/// Returns the seconds of each round of each query. `dir` must contain a CSV file for each table.
pub fn measure(dir: &Path, workload: &Workload, rounds: u32) -> Result<Vec<Vec<f64>>, String> {
    let Workload { schema, tables, queries, .. } = workload;
    let queries: Vec<&str> = queries.iter().map(|query| &*query.text).collect();
    let job = serde_json::json!([schema, tables, queries, rounds]).to_string();
    std::fs::write(dir.join("job.json"), job).map_err(|error| format!("{}: {error}", dir.display()))?;
    let seconds = run_python(dir, &[PYTHON_PACKAGE], PYTHON_PROGRAM, "job.json")?;
    serde_json::from_str(&seconds).map_err(|error| format!("DuckDB's times: {error}"))
}

/// Installs Python packages into `dir`, runs `program` there, and returns its output.
pub fn run_python(dir: &Path, packages: &[&str], program: &str, argument: &str) -> Result<String, String> {
    install_python_packages(dir, packages)?;
    command_output(Command::new("python3").args(["-c", program, argument]).current_dir(dir))
}

/// Installs Python packages into `dir`.
pub fn install_python_packages(dir: &Path, packages: &[&str]) -> Result<(), String> {
    let pip = ["-m", "pip", "install", "--quiet", "--target"];
    command_output(Command::new("python3").args(pip).arg(dir).args(packages)).map(drop)
}
