//! Measures the overhead that three features add to short transactions: statement statistics with session history,
//! encryption, and a filled column cache.
//!
//! Four servers are loaded in turn. The other three are suspended meanwhile, so that each server's background work
//! counts only against itself.

use super::{
    SELECT_ONLY_OPTION, Scenario, ScenarioRun, ScenarioSize, TPCB_OPTION, send_signal, slowdown_percent,
};
use crate::peer::ServerKind;

pub const SCENARIO: Scenario =
    Scenario { name: "costs", default_size: ScenarioSize { seconds: 4, rounds: 8, scale: 10 }, measure };

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let key = format!("REDOUBT_KEY_COMMAND=echo {}", run.run_redoubt("ctl key new")?);
    let variants: [(&str, &[&str]); 4] = [
        ("baseline", &[]),
        ("unmonitored", &["pg_stat_statements.track=none", "redoubt.session_history_samples=0"]),
        ("encrypted", &[&key]),
        ("cached", &[]),
    ];
    let mut peers = Vec::new();
    for (name, settings) in variants {
        let settings = [settings, &["shared_preload_libraries=pg_stat_statements"]].concat();
        let peer = run.start_with_pgbench_tables(ServerKind::Embedded, name, &settings)?;
        peer.run_sql(run.suite, "CREATE EXTENSION pg_stat_statements")?;
        if name == "cached" {
            peer.run_sql(run.suite, "SELECT redoubt_prewarm('pgbench_accounts')")?;
        }
        send_signal(&peer, "-STOP")?;
        peers.push(peer);
    }
    for (load, option) in [("select-only", SELECT_ONLY_OPTION), ("TPC-B", TPCB_OPTION)] {
        let mut rates: [Vec<f64>; 4] = Default::default();
        for _ in 0..=run.size.rounds {
            for (peer, rates) in peers.iter().zip(&mut rates) {
                send_signal(peer, "-CONT")?;
                rates.push(run.measure_tps(peer.port(), &[option])?);
                send_signal(peer, "-STOP")?;
            }
        }
        // The first round is a warm-up.
        let rates = rates.each_ref().map(|rates| &rates[1..]);
        for ((name, _), rates) in variants.iter().zip(rates) {
            run.record_metric(&format!("{load}, {name}, tps"), rates);
        }
        let [baseline, unmonitored, encrypted, cached] = rates;
        run.record_metric(
            &format!("{load}, cost of monitoring, %"),
            &[slowdown_percent(baseline, unmonitored)],
        );
        run.record_metric(
            &format!("{load}, cost of encryption, %"),
            &[slowdown_percent(encrypted, baseline)],
        );
        run.record_metric(
            &format!("{load}, cost of the column cache, %"),
            &[slowdown_percent(cached, baseline)],
        );
    }
    Ok(())
}
