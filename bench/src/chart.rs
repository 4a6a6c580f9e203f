//! Draws SVG bar charts. Each benchmark case has one bar per server, with a line from the minimum to the maximum over
//! all rounds.

use crate::peer::ServerKind;
use crate::results::Results;
use crate::statistics::MinMedianMax;
use std::fmt::Write;

const LABELS_WIDTH: f64 = 230.0;
const BARS_WIDTH: f64 = 620.0;
const RIGHT_MARGIN: f64 = 130.0;
const TOP_MARGIN: f64 = 86.0;
const BAR_HEIGHT: f64 = 13.0;
const GROUP_GAP: f64 = 14.0;

/// A chart's name and its SVG text.
type NamedChart = (&'static str, String);

/// Draws all charts of a run.
pub fn draw_all_charts(results: &Results) -> Vec<NamedChart> {
    let tps = |cell: &str, peer| results.ratio(cell, peer, ServerKind::PgSingle, |m| m.tps);
    let cpu = |cell: &str, peer| results.min_median_max(cell, peer, |m| m.cpu_us_per_transaction);
    let log = |cell: &str, peer| results.min_median_max(cell, peer, |m| m.log_bytes_per_transaction);
    let wire = |cell: &str, peer| results.min_median_max(cell, peer, |m| m.wire_bytes_per_transaction);
    let latency = |cell: &str, peer| results.min_median_max(cell, peer, |m| m.latency_ms[2]);
    vec![
        ("tps", draw_chart(results, "Throughput against PostgreSQL alone, in the same round", "x", 2, &tps)),
        ("cpu", draw_chart(results, "Server processor time per transaction", "us", 0, &cpu)),
        ("log", draw_chart(results, "Log per transaction, counted once", "B", 0, &log)),
        (
            "wire",
            draw_chart(results, "Bytes over the network per transaction, clients and copies", "B", 0, &wire),
        ),
        ("p99", draw_chart(results, "Latency that 99 of 100 transactions do not exceed", "ms", 1, &latency)),
    ]
}

fn colour(peer: ServerKind) -> &'static str {
    match peer {
        ServerKind::PgSingle => "#8da2b8",
        ServerKind::PgQuorum => "#4f6d8c",
        ServerKind::Embedded => "#2f8f5b",
        ServerKind::MultiProcess => "#c98a1b",
    }
}

fn draw_chart(
    results: &Results,
    title: &str,
    unit: &str,
    digits: usize,
    figure: &dyn Fn(&str, ServerKind) -> Option<MinMedianMax>,
) -> String {
    let rows: Vec<(String, Vec<(ServerKind, MinMedianMax)>)> = results
        .case_names()
        .into_iter()
        .map(|cell| {
            let bars = ServerKind::ALL.into_iter().filter_map(|peer| Some((peer, figure(&cell, peer)?)));
            let bars = bars.collect::<Vec<_>>();
            (cell, bars)
        })
        .filter(|(_, bars)| !bars.is_empty())
        .collect();
    let bars = rows.iter().flat_map(|(_, bars)| bars);
    let most = bars.clone().map(|(_, spread)| spread.max).fold(f64::MIN_POSITIVE, f64::max);
    let height = TOP_MARGIN + bars.count() as f64 * BAR_HEIGHT + rows.len() as f64 * GROUP_GAP + 20.0;
    let width = LABELS_WIDTH + BARS_WIDTH + RIGHT_MARGIN;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"Helvetica, Arial, sans-serif\">\n<rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n"
    );
    let (commit, version) = results.commit_and_postgres_version();
    draw_text(&mut out, 20.0, 32.0, 18.0, "start", title);
    draw_text(
        &mut out,
        20.0,
        52.0,
        11.0,
        "start",
        &format!("commit {commit}, PostgreSQL {version}; median of the rounds, line from least to greatest"),
    );
    draw_legend(&mut out);
    let mut y = TOP_MARGIN;
    for (cell, bars) in &rows {
        let middle = y + bars.len() as f64 * BAR_HEIGHT / 2.0 + 4.0;
        draw_text(&mut out, LABELS_WIDTH - 10.0, middle, 12.0, "end", cell);
        for (peer, spread) in bars {
            draw_bar(&mut out, y, *peer, spread, most, &format!("{:.digits$} {unit}", spread.median));
            y += BAR_HEIGHT;
        }
        y += GROUP_GAP;
    }
    out.push_str("</svg>\n");
    out
}

fn draw_legend(out: &mut String) {
    let mut x = LABELS_WIDTH;
    for peer in ServerKind::ALL {
        // Writing to a String cannot fail, here and below.
        let _written =
            writeln!(out, "<rect x=\"{x}\" y=\"62\" width=\"10\" height=\"10\" fill=\"{}\"/>", colour(peer));
        draw_text(out, x + 15.0, 71.0, 11.0, "start", peer.as_str());
        x += 150.0;
    }
}

fn draw_bar(out: &mut String, y: f64, peer: ServerKind, spread: &MinMedianMax, most: f64, label: &str) {
    let at = |value: f64| LABELS_WIDTH + BARS_WIDTH * value / most;
    let (width, middle) = (at(spread.median) - LABELS_WIDTH, y + BAR_HEIGHT / 2.0 - 1.0);
    let _written = writeln!(
        out,
        "<rect x=\"{LABELS_WIDTH}\" y=\"{y}\" width=\"{width:.1}\" height=\"{}\" fill=\"{}\"/>\
         <line x1=\"{:.1}\" x2=\"{:.1}\" y1=\"{middle}\" y2=\"{middle}\" stroke=\"#1f2933\"/>",
        BAR_HEIGHT - 2.0,
        colour(peer),
        at(spread.min),
        at(spread.max),
    );
    draw_text(out, at(spread.max) + 6.0, y + BAR_HEIGHT - 3.0, 10.0, "start", label);
}

fn draw_text(out: &mut String, x: f64, y: f64, size: f64, anchor: &str, content: &str) {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    let _written = writeln!(
        out,
        "<text x=\"{x}\" y=\"{y}\" font-size=\"{size}\" text-anchor=\"{anchor}\" fill=\"#1f2933\">{content}</text>"
    );
}
