//! Formats the final result tables and the progress line.

use crate::analytics::{NO_WORKERS_PASS_NAME, QueryOutcome};
use crate::cell::HEADLINE_CASES;
use crate::measurement::Measurement;
use crate::peer::ServerKind;
use crate::results::Results;
use crate::statistics::MinMedianMax;
use std::fmt::Write;
use std::time::Duration;

/// The width of the progress bar in characters.
const BAR_WIDTH: usize = 30;

/// Formats a progress line such as `[#####.....] 12 of 32, 3 min left`. `done` counts all finished measurements,
/// including those of an earlier, interrupted run. `measured_now` counts only those of this run, which took the time
/// `elapsed`.
pub fn format_progress(done: usize, total: usize, measured_now: usize, elapsed: Duration) -> String {
    let filled = (BAR_WIDTH * done).checked_div(total).unwrap_or(BAR_WIDTH);
    let bar = format!("[{}{}]", "#".repeat(filled), ".".repeat(BAR_WIDTH - filled));
    let left = elapsed.as_secs_f64() / measured_now.max(1) as f64 * (total - done) as f64;
    if measured_now == 0 || done == total {
        format!("{bar} {done} of {total}")
    } else {
        format!("{bar} {done} of {total}, {:.0} min left", (left / 60.0).ceil())
    }
}

/// Formats the table of all benchmark cases, with throughput ratios and each server's costs per transaction.
pub fn format_table(results: &Results) -> String {
    let (commit, version) = results.commit_and_postgres_version();
    let mut out = format!("commit {commit}, PostgreSQL {version}; medians over rounds, (least-greatest)\n\n");
    // Writing to a String cannot fail, here and below.
    let _written = writeln!(
        out,
        "{:<33} {:<18} {:>9} {:>20} {:>20} {:>8} {:>8} {:>8} {:>8} {:>8} {:>8} {:>8} {:>7}",
        "cell",
        "peer",
        "tps",
        "x pg-single",
        "x pg-4-of-6",
        "p50 ms",
        "p95 ms",
        "p99 ms",
        "cpu us",
        "log B",
        "wire B",
        "flushes",
        "MiB"
    );
    for cell in results.case_names() {
        for peer in ServerKind::ALL {
            let figure =
                |f: fn(&Measurement) -> f64| results.min_median_max(&cell, peer, f).map(|s| s.median);
            let Some(tps) = figure(|m| m.tps) else { continue };
            let against = |other| format_ratio(results.ratio(&cell, peer, other, |m| m.tps));
            let shown = |value: Option<f64>, digits: usize| {
                value.map_or_else(|| "-".into(), |value| format!("{value:.digits$}"))
            };
            let _written = writeln!(
                out,
                "{cell:<33} {peer:<18} {tps:>9.0} {:>20} {:>20} {:>8} {:>8} {:>8} {:>8} {:>8} {:>8} {:>8} {:>7}",
                against(ServerKind::PgSingle),
                against(ServerKind::PgQuorum),
                shown(figure(|m| m.latency_ms[0]), 2),
                shown(figure(|m| m.latency_ms[1]), 2),
                shown(figure(|m| m.latency_ms[2]), 2),
                shown(figure(|m| m.cpu_us_per_transaction), 0),
                shown(figure(|m| m.log_bytes_per_transaction), 0),
                shown(figure(|m| m.wire_bytes_per_transaction), 0),
                // NaN stands for flushes that were not counted, which the spread ignores.
                shown(figure(|m| m.flushes_per_transaction.unwrap_or(f64::NAN)), 3),
                shown(figure(|m| m.peak_memory_kb as f64 / 1024.0), 0),
            );
        }
    }
    out.push('\n');
    for peer in ServerKind::ALL {
        if let Some(load) = results.load_time(peer) {
            let _written = writeln!(out, "pgbench -i            {peer:<18} {:>7.1} s", load.median);
        }
    }
    for (peer, after, ready) in results.crash_recovery_times() {
        let _written =
            writeln!(out, "ready after kill -9 at {after:>3} s of load  {peer:<18} {ready:>6.2} s");
    }
    for reason in results.skipped_benchmarks() {
        let _written = writeln!(out, "SKIPPED: {reason}");
    }
    for (cell, peer, trouble) in results.errors() {
        let _written = writeln!(out, "{cell} on {peer}: {trouble}");
    }
    let _written = writeln!(out, "failed transactions: {}", results.failure_count());
    out
}

/// Formats a Markdown table that compares embedded Redoubt with a single PostgreSQL. It includes the geometric mean if
/// all cases of the `headline` set have run.
pub fn format_summary(results: &Results) -> String {
    let peers = [ServerKind::PgSingle, ServerKind::Embedded];
    let against = |cell: &str| results.ratio(cell, peers[1], peers[0], |m| m.tps);
    let row = |cell: &String| {
        let both = |figure: fn(&Measurement) -> f64| {
            peers.map(|peer| results.min_median_max(cell, peer, figure).map_or(0.0, |spread| spread.median))
        };
        let ([theirs, ours], [their_us, our_us]) = (both(|m| m.tps), both(|m| m.cpu_us_per_transaction));
        let ratio = format_ratio(Some(against(cell)?));
        Some(format!("| {cell} | {theirs:.0} | {ours:.0} | {ratio} | {their_us:.0}; {our_us:.0} |\n"))
    };
    let mut rows: String = results.case_names().iter().filter_map(row).collect();
    if rows.is_empty() {
        return rows;
    }
    let product: Option<f64> =
        HEADLINE_CASES.iter().map(|cell| Some(against(&cell.to_string())?.median)).product();
    if let Some(mean) = product.map(|product| product.powf(1.0 / HEADLINE_CASES.len() as f64)) {
        rows += &format!("| geometric mean of the headline cells | | | {mean:.2} | |\n");
    }
    format!(
        "| cell | PostgreSQL, tps | Redoubt | ratio (least-greatest) | processor us a transaction |\n\
         |---|---|---|---|---|\n{rows}\n"
    )
}

/// Formats a Markdown table of each query's median seconds, with a column per server and executor, followed by the
/// failed and unsupported queries.
pub fn query_table(workload: &str, all: &[QueryOutcome]) -> String {
    // The outcomes of interleaved passes are mixed, so group them by pass.
    let mut passes: Vec<Vec<QueryOutcome>> = Vec::new();
    for one in all {
        match passes.iter_mut().find(|pass| (&pass[0].peer, &pass[0].executor) == (&one.peer, &one.executor))
        {
            Some(pass) => pass.push(one.clone()),
            None => passes.push(vec![one.clone()]),
        }
    }
    let name = |one: &QueryOutcome| match &one.executor {
        Some(kind) => format!("{}, {kind}", one.peer),
        None => one.peer.clone(),
    };
    let median =
        |one: &QueryOutcome| MinMedianMax::from_values(one.seconds.clone()).map(|spread| spread.median);
    let shown = |seconds: Option<f64>| seconds.map_or_else(|| "-".into(), |seconds| format!("{seconds:.3}"));
    let row = |head: &str, cell: &dyn Fn(&[QueryOutcome]) -> String| {
        format!("| {head} | {} |\n", passes.iter().map(|pass| cell(pass)).collect::<Vec<_>>().join(" | "))
    };
    let mut out = row(&format!("{workload}, s"), &|pass| name(&pass[0])) + &row("---", &|_| "---".into());
    for at in 0..passes.first().map_or(0, |pass| pass.len()) {
        out += &row(&format!("Q{}", at + 1), &|pass| shown(pass.get(at).and_then(median)));
    }
    let total = |pass: &[QueryOutcome]| pass.iter().map(median).sum::<Option<f64>>();
    out += &row("all", &|pass| shown(total(pass)));
    if let Some(alone) = passes.iter().find(|pass| pass[0].executor.as_deref() == Some(NO_WORKERS_PASS_NAME))
    {
        out += &row(&format!("ratio to {}", name(&alone[0])), &|pass| {
            shown(total(pass).zip(total(alone)).map(|(own, other)| own / other))
        });
    }
    for one in all {
        if let Some(remark) = one.trouble.as_ref().or(one.refused.as_ref()) {
            out += &format!("Q{} on {}: {remark}\n", one.query, name(one));
        }
    }
    out
}

fn format_ratio(spread: Option<MinMedianMax>) -> String {
    spread.map_or_else(|| "-".into(), |s| format!("{:.2} ({:.2}-{:.2})", s.median, s.min, s.max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_omits_the_total_if_a_query_has_no_timing() {
        let one = |peer: &str, query, seconds: &[f64]| QueryOutcome {
            peer: peer.into(),
            query,
            seconds: seconds.into(),
            refused: seconds.is_empty().then(|| "no".into()),
            ..QueryOutcome::default()
        };
        let all = [one("a", 1, &[9.0, 1.0, 2.0]), one("a", 2, &[1.0]), one("b", 1, &[4.0]), one("b", 2, &[])];
        let expect = "| w, s | a | b |\n| --- | --- | --- |\n| Q1 | 2.000 | 4.000 |\n| Q2 | 1.000 | - |\n\
                      | all | 3.000 | - |\nQ2 on b: no\n";
        assert_eq!(query_table("w", &all), expect);
        let in_turns = [0, 2, 1, 3].map(|at| all[at].clone());
        assert_eq!(query_table("w", &in_turns), expect);
        let alone = QueryOutcome { executor: Some(NO_WORKERS_PASS_NAME.into()), ..one("a", 1, &[4.0]) };
        let table = query_table("w", &[alone, one("b", 1, &[3.0])]);
        assert!(table.ends_with("| ratio to a, no workers | 1.000 | 0.750 |\n"), "{table}");
    }

    #[test]
    fn formats_progress_bars() {
        let check = |done, total, now, seconds, expect: &str| {
            assert_eq!(format_progress(done, total, now, Duration::from_secs(seconds)), expect);
        };
        check(0, 4, 0, 0, "[..............................] 0 of 4");
        check(2, 4, 2, 120, "[###############...............] 2 of 4, 2 min left");
        check(2, 4, 1, 120, "[###############...............] 2 of 4, 4 min left");
        check(2, 4, 0, 0, "[###############...............] 2 of 4");
        check(4, 4, 4, 240, "[##############################] 4 of 4");
        check(0, 0, 0, 0, "[##############################] 0 of 0");
    }
}
