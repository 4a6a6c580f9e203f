use super::*;
use serde_json::{Value, json};

#[track_caller]
fn assert_diagnosis(writer: Value, verdict: ClusterHealth, problems: &[&str]) {
    let writer: WriterStatus = serde_json::from_value(writer).expect("a writer's report");
    let mut findings = DiagnosisBuilder::new(Path::new("data"), Topology::Embedded);
    findings.check_volume(&writer);
    findings.check_archive(&writer.archiver.clone().unwrap_or_default(), 60);
    findings.check_nodes(&Status { writer: Some(writer), ..Status::default() });
    let found = Vec::from_iter(findings.problems.iter().map(|trouble| trouble.problem.as_str()));
    assert_eq!((findings.verdict, &found[..]), (verdict, problems));
}

#[test]
fn writer_problems_are_listed_and_the_worst_sets_the_verdict() {
    use ClusterHealth::{Degraded, Healthy, Unavailable};
    assert_diagnosis(json!({ "archiver": { "lag_ms": 360_000 } }), Healthy, &[]);
    assert_diagnosis(
        json!({ "archiver": { "lag_ms": 361_000 } }),
        Degraded,
        &["the archive is 361 s behind"],
    );
    assert_diagnosis(
        json!({ "disk_full": true, "groups": [{ "change": {} }, {}] }),
        Unavailable,
        &["the disk is full, and writes fail", "segments are being replaced in 1 of 2 groups"],
    );
    assert_diagnosis(
        json!({ "tolerates": { "writes": -1, "data": 0 } }),
        Unavailable,
        &["there is no write quorum, and commits wait"],
    );
    let group = json!({ "segments": [{ "node": 1, "ready": true }, { "node": 2, "failed": "no space" }] });
    assert_diagnosis(
        json!({ "groups": [group, group] }),
        Degraded,
        &["node 2 does not accept writes: no space"],
    );
}
