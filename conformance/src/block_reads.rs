//! Finds the statements that read far more blocks in Redoubt than in PostgreSQL, according to each server's
//! `pg_stat_statements`.

use crate::target::TestServer;
use std::collections::BTreeMap;

/// The settings that both servers must be started with, so that `pg_stat_statements` counts each statement's block
/// reads.
pub const BLOCK_COUNT_SETTINGS: &[&str] = &[
    "shared_preload_libraries=pg_stat_statements",
    "pg_stat_statements.max=50000",
    "pg_stat_statements.track_utility=off",
];

/// A statement is reported only if Redoubt reads at least this many times as many blocks per call as PostgreSQL does.
const MIN_REPORTED_RATIO: f64 = 10.0;
/// A statement is included in the report only if one call reads at least this many blocks.
const MIN_REPORTED_BLOCKS: f64 = 300.0;

/// The blocks read per call, by normalised statement text.
type BlocksPerCall = BTreeMap<String, f64>;

/// Returns a report on the statements that both servers have run since their start, worst first.
pub fn block_read_report(ours: &TestServer, theirs: &TestServer) -> Result<String, String> {
    Ok(format_report(&blocks_per_call(ours)?, &blocks_per_call(theirs)?))
}

fn blocks_per_call(server: &TestServer) -> Result<BlocksPerCall, String> {
    const BLOCKS_PER_CALL_SQL: &str = "CREATE EXTENSION IF NOT EXISTS pg_stat_statements;
        SELECT coalesce(json_object_agg(text, blocks), '{}') FROM (
            SELECT regexp_replace(query, '(\\s|--[^\\n]*)+', ' ', 'g') AS text,
                sum(shared_blks_hit + shared_blks_read + local_blks_hit + local_blks_read) / sum(calls) AS blocks
            FROM pg_stat_statements WHERE calls > 0 GROUP BY 1) each_text";
    serde_json::from_str(&server.run_sql("template1", BLOCKS_PER_CALL_SQL)?)
        .map_err(|error| format!("pg_stat_statements: {error}"))
}

fn format_report(ours: &BlocksPerCall, theirs: &BlocksPerCall) -> String {
    let mut pairs =
        Vec::from_iter(ours.iter().filter_map(|(text, own)| Some((*own, *theirs.get(text)?, text))));
    let compared = pairs.len();
    pairs.retain(|(own, other, _)| *own >= MIN_REPORTED_BLOCKS.max(MIN_REPORTED_RATIO * other));
    pairs.sort_by(|a, b| b.0.total_cmp(&a.0));
    let lines =
        pairs.iter().map(|(own, other, text)| format!("{own:.0} blocks against {other:.0}: {text}\n"));
    let summary = format!(
        "work: {} of {compared} statements read {MIN_REPORTED_RATIO} times as many blocks; {} were not paired\n",
        pairs.len(),
        theirs.len() - compared
    );
    lines.chain([summary]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_lists_only_statements_that_read_far_more_blocks() {
        let blocks = |counts: &[f64]| {
            ["a", "b", "c", "d"].map(String::from).into_iter().zip(counts.iter().copied()).collect()
        };
        assert_eq!(
            format_report(&blocks(&[200.0, 900.0, 900.0]), &blocks(&[1.0, 100.0, 90.0, 5.0])),
            "900 blocks against 90: c\nwork: 1 of 3 statements read 10 times as many blocks; 1 were not paired\n"
        );
    }
}
