//! Tests that the Helm chart agrees with the code. Cargo runs these tests in the package's directory.

use serde_json::Value;
use std::process::Command;

fn read_file(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

#[test]
fn the_chart_crds_match_the_generated_ones() {
    let printed = Command::new(env!("CARGO_BIN_EXE_redoubt-operator")).arg("crds").output().unwrap().stdout;
    assert!(
        printed == read_file("chart/crds/redoubt.yaml").as_bytes(),
        "run: cargo run -- crds >chart/crds/redoubt.yaml"
    );
}

#[test]
fn chart_operator_and_server_have_one_version() {
    let version = env!("CARGO_PKG_VERSION");
    assert!(
        read_file("chart/Chart.yaml").contains(&format!("\nversion: {version}\nappVersion: {version}\n"))
    );
    assert!(read_file("../Cargo.toml").contains(&format!("\nversion = \"{version}\"\n")));
}

#[test]
fn the_manual_names_every_field_of_a_cluster() {
    let (definitions, manual) = (read_file("chart/crds/redoubt.yaml"), read_file("../docs/kubernetes.md"));
    let cluster: Value = serde_saphyr::from_str(definitions.split("\n---\n").nth(1).unwrap()).unwrap();
    let spec = &cluster["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    for field in spec["properties"].as_object().unwrap().keys() {
        assert!(manual.contains(&format!("`{field}")), "{field}");
    }
}

/// Checks that the server has every metric that the dashboard shows. `make test-kubernetes` also checks that a running
/// writer exports them.
#[test]
fn the_dashboard_shows_metrics_that_the_server_has() {
    let dashboard: Value = serde_json::from_str(&read_file("chart/files/dashboard.json")).unwrap();
    let server = read_file("../src/instance/metrics.rs") + &read_file("../src/backup/archiving.rs");
    for panel in dashboard["panels"].as_array().unwrap() {
        let query = panel["targets"][0]["expr"].as_str().unwrap();
        let name = query.split(['(', '{']).find(|word| word.starts_with("redoubt_")).unwrap();
        assert!(server.contains(&format!("\"{}\"", name.trim_end_matches("_bucket"))), "{name}");
    }
}
