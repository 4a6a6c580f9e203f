use super::*;
use crate::api::spec_with;

fn with<T>(record: &Record, look: impl Fn(Manifests) -> T) -> T {
    let mut cluster = Cluster::new("shop", record.spec.clone());
    cluster.metadata.uid = Some("1".into());
    look(Manifests { cluster: &cluster, record })
}

fn record(fields: &str) -> Record {
    Record::new(spec_with(fields), "folder".into())
}

#[test]
fn a_change_restarts_only_the_pods_that_it_concerns() {
    for (fields, expected) in [
        ("readers: 5, roles: [{name: r}], accessRules: [], settings: {work_mem: 1MB}", [false, false]),
        ("image: next", [true, true]),
        ("nodes: {resources: {limits: {cpu: 2}}}", [true, false]),
        ("tlsSecret: tls", [false, true]),
    ] {
        let of = |fields, kind| with(&record(fields), |manifests| manifests.annotations(kind));
        assert_eq!(
            [Kind::Node, Kind::Instance].map(|kind| of(fields, kind) != of("", kind)),
            expected,
            "{fields}"
        );
    }
}

#[test]
fn a_restore_takes_its_target_as_text_and_its_end_restarts_nothing() {
    let mut record =
        record("archive: {claim: backups}, source: {restore: {cluster: old, restorePoint: '$(PGDATA)'}}");
    record.origin = record.spec.archive.clone().zip(Some("old".into()));
    let template = |record: &Record| {
        with(record, |manifests| manifests.stateful_sets(true, 1)[3]["spec"]["template"].clone())
    };
    let during = template(&record);
    (record.origin, record.progress.postgres_version) = (None, Some(15));
    let after = template(&record);
    assert!(during["spec"]["initContainers"].to_string().contains("--name=$$(PGDATA)"));
    assert!(after["spec"]["initContainers"].is_null());
    assert_eq!(during["metadata"]["annotations"][REVISION], after["metadata"]["annotations"][REVISION]);
}

#[test]
fn the_budget_leaves_a_write_quorum() {
    for (fields, expected) in [("copies: 6", 2), ("copies: 3", 1)] {
        let objects = with(&record(fields), |manifests| manifests.surroundings());
        let budget = objects.iter().find(|object| object["metadata"]["name"] == "shop-node").unwrap();
        assert_eq!(budget["spec"]["maxUnavailable"], expected);
    }
}

#[test]
fn an_image_is_asked_for_the_formats_that_it_writes() {
    assert!(with(&record(""), |manifests| manifests.image_task()).to_string().contains("formats --all"));
}
