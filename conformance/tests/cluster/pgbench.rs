//! Tests kills and switchovers under TPC-B with the default settings: no acknowledged commit may be lost, and all
//! instances must agree.
//!
//! `REDOUBT_CHART` names a file for a chart of the durations without a commit (`make failover`).

use crate::Cluster;
use crate::histories::{FAULTS, History, SCHEMA_SQL};
use std::fmt::Write;
use std::process::Command;
use std::time::Duration;

pub(crate) const BALANCE_SUMS_QUERY: &str =
    "SELECT count(*), sum(delta), (SELECT sum(abalance) FROM pgbench_accounts),
                    (SELECT sum(tbalance) FROM pgbench_tellers), (SELECT sum(bbalance) FROM pgbench_branches)
                    FROM pgbench_history";

/// Runs pgbench, and returns the number of acknowledged transactions. A kill ends the run early.
fn run_pgbench(port: u16, words: &str) -> i64 {
    let mut command = Command::new(redoubt_conformance::pgbench_path());
    command.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &port.to_string()]).args(words.split(' '));
    let output = command.arg("postgres").output().expect("pgbench starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let count =
        text.lines().find_map(|line| line.strip_prefix("number of transactions actually processed: "));
    count.map_or(0, |count| count.parse().expect("a number"))
}

/// Draws, for each fault, the cumulative distribution of the time without a commit.
fn draw_chart(commit_gaps: &[(&str, Vec<Duration>)]) -> Result<String, std::fmt::Error> {
    let most_ms = commit_gaps.iter().flat_map(|(_, times)| times).max().map_or(1, Duration::as_millis);
    let step_ms = most_ms.div_ceil(500) * 100;
    let x = |ms: u128| 60 + ms * 100 / step_ms;
    let mut svg = String::from(
        "<svg xmlns='http://www.w3.org/2000/svg' width='600' height='290' font-family='sans-serif' font-size='12'>
<rect width='100%' height='100%' fill='white'/>
<text x='60' y='22' font-size='14'>Share of rounds by their longest time without a commit</text>\n",
    );
    for step in 0..=5 {
        let (x, y, ms) = (x(step * step_ms), 250 - step * 40, step * step_ms);
        writeln!(svg, "<path d='M{x} 50V250M60 {y}H560' stroke='#ddd'/>")?;
        writeln!(svg, "<text x='{x}' y='270' text-anchor='middle'>{ms} ms</text>")?;
        writeln!(svg, "<text x='52' y='{}' text-anchor='end'>{} %</text>", y + 4, step * 20)?;
    }
    for ((name, times), (colour, y)) in commit_gaps.iter().zip([("#b4452f", 222), ("#2f6f8f", 240)]) {
        let stair = |(time, rank): (&Duration, usize)| {
            format!("H{}V{}", x(time.as_millis()), 250 - 200 * rank / times.len())
        };
        let stairs: String = times.iter().zip(1..).map(stair).collect();
        writeln!(svg, "<path d='M60 250{stairs}' fill='none' stroke='{colour}' stroke-width='2'/>")?;
        writeln!(
            svg,
            "<text x='554' y='{y}' text-anchor='end' fill='{colour}'>{name}, {} times</text>",
            times.len()
        )?;
    }
    Ok(svg + "</svg>\n")
}

#[test]
fn pgbench_balances_agree_after_kills_and_switchovers() {
    let cluster = Cluster::start(2, &["redoubt.switchover_wait_ms=250"]);
    let (history, port) = (&History::default(), cluster.server.port);
    run_pgbench(port, "-i -q -s 4");
    cluster.connect_writer().with_setup_sql("SET synchronous_commit = remote_apply").run(SCHEMA_SQL);
    let (silences, acknowledged) = std::thread::scope(|scope| {
        let run = move || (!history.is_stopped()).then(|| run_pgbench(port, "-n -M prepared -c 4 -T 2"));
        let load = scope.spawn(move || std::iter::from_fn(run).sum::<i64>());
        (history.run_with_faults(&cluster, &FAULTS[..2]), load.join().expect("no panic"))
    });
    let sums = cluster.connect_writer().run(BALANCE_SUMS_QUERY);
    let numbers: Vec<i64> = sums.split('|').map(|number| number.parse().expect("a number")).collect();
    assert!((1..=numbers[0]).contains(&acknowledged), "{acknowledged} were acknowledged: {sums}");
    assert_eq!(numbers[2..], [numbers[1]; 3]);
    for id in 1..=3 {
        cluster
            .connect_instance(id)
            .with_setup_sql("SET redoubt.read_consistency = session")
            .assert_result(BALANCE_SUMS_QUERY, &sums);
    }
    println!("{acknowledged} transactions of pgbench");
    if let Some(path) = std::env::var_os("REDOUBT_CHART") {
        std::fs::write(path, draw_chart(&silences).expect("a string")).expect("written");
    }
}
