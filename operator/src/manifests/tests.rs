use super::*;
use crate::api::spec_with_fields;

fn with_manifests<T>(record: &ClusterRecord, look: impl Fn(Manifests) -> T) -> T {
    let mut cluster = Cluster::new("shop", record.spec.clone());
    cluster.metadata.uid = Some("1".into());
    look(Manifests { cluster: &cluster, record })
}

fn record_with_fields(fields: &str) -> ClusterRecord {
    ClusterRecord::new(spec_with_fields(fields), "folder".into())
}

#[test]
fn a_change_restarts_only_the_affected_pods() {
    for (fields, expected) in [
        ("readers: 5, roles: [{name: r}], accessRules: [], settings: {work_mem: 1MB}", [false, false]),
        ("image: next", [true, true]),
        ("nodes: {resources: {limits: {cpu: 2}}}", [true, false]),
        ("tlsSecret: tls", [false, true]),
    ] {
        let of = |fields, kind| {
            with_manifests(&record_with_fields(fields), |manifests| manifests.annotations(kind))
        };
        assert_eq!(
            [MemberKind::Node, MemberKind::Instance].map(|kind| of(fields, kind) != of("", kind)),
            expected,
            "{fields}"
        );
    }
}

#[test]
fn a_restore_target_is_escaped_and_finishing_a_restore_restarts_no_pods() {
    let mut record = record_with_fields(
        "archive: {claim: backups}, source: {restore: {cluster: old, restorePoint: '$(PGDATA)'}}",
    );
    record.origin = record.spec.archive.clone().zip(Some("old".into()));
    let template = |record: &ClusterRecord| {
        with_manifests(record, |manifests| manifests.stateful_sets(true, 1)[3]["spec"]["template"].clone())
    };
    let during = template(&record);
    (record.origin, record.progress.postgres_version) = (None, Some(15));
    let after = template(&record);
    assert!(during["spec"]["initContainers"].to_string().contains("--name=$$(PGDATA)"));
    assert!(after["spec"]["initContainers"].is_null());
    assert_eq!(
        during["metadata"]["annotations"][REVISION_ANNOTATION],
        after["metadata"]["annotations"][REVISION_ANNOTATION]
    );
}

#[test]
fn an_on_demand_clone_copies_nothing_and_releases_its_retention_hold() {
    for (is_on_demand, release) in [(true, r#""backup","release","s""#), (false, r#""snapshot","drop","s""#)]
    {
        let mut record = record_with_fields(&format!(
            "archive: {{claim: c}}, source: {{clone: {{cluster: old, onDemand: {is_on_demand}}}}}"
        ));
        record.origin = record.spec.archive.clone().zip(Some("old".into()));
        record.progress.origin_snapshot = Some("s".into());
        let instances = with_manifests(&record, |manifests| manifests.stateful_sets(true, 1)[3].to_string());
        assert_eq!(instances.contains("--on-demand"), is_on_demand);
        let task = with_manifests(&record, |manifests| manifests.release_source_snapshot_task())
            .unwrap()
            .to_string();
        assert!(task.contains(release), "{task}");
    }
}

#[test]
fn the_pod_disruption_budget_preserves_a_write_quorum() {
    for (fields, expected) in [("copies: 6", 4), ("copies: 3", 2), ("copies: 1", 0)] {
        let objects = with_manifests(&record_with_fields(fields), |manifests| manifests.supporting_objects());
        let budget = objects.iter().find(|object| object["metadata"]["name"] == "shop-node").unwrap();
        assert_eq!(budget["spec"]["minAvailable"], expected);
        assert!(budget["spec"]["maxUnavailable"].is_null());
    }
}

#[test]
fn tasks_have_resource_limits_where_instances_have_them() {
    let small = json!({ "cpu": "50m", "memory": "128Mi" });
    for (limits, requests, of_others, of_imports) in [
        ("{}", &small, json!(null), json!(null)),
        ("{memory: 8Gi}", &small, json!({ "memory": "512Mi" }), json!({ "memory": "8Gi" })),
        ("{cpu: 4}", &small, json!({ "cpu": "500m" }), json!({ "cpu": "4" })),
        (
            "{cpu: 20m}",
            &json!({ "cpu": "20m", "memory": "128Mi" }),
            json!({ "cpu": "20m" }),
            json!({ "cpu": "20m" }),
        ),
    ] {
        let record = record_with_fields(&format!(
            "instances: {{resources: {{limits: {limits}}}}}, archive: {{claim: c}}, source: {{import: {{uriSecret: s, database: d}}}}"
        ));
        let tasks = with_manifests(&record, |manifests| {
            let import = |is_cutover| {
                manifests.import_task(record.spec.import().unwrap(), [127, 0, 0, 1].into(), is_cutover)
            };
            [
                manifests.image_check_task(),
                manifests.init_task(),
                manifests.destroy_archive_task().unwrap(),
                import(false),
                import(true),
            ]
        });
        for (task, expected) in
            tasks.iter().zip([&of_others, &of_others, &of_others, &of_imports, &of_imports])
        {
            let resources = &task["spec"]["containers"][0]["resources"];
            assert_eq!((&resources["requests"], &resources["limits"]), (requests, expected), "{limits}");
        }
    }
}

#[test]
fn cleanup_tasks_access_an_archive_as_the_members_do() {
    for (url, account) in
        [("s3://b?region=r&credentials=role", json!("shop-member")), ("s3://b?region=r", json!(null))]
    {
        let own = record_with_fields(&format!("archive: {{url: '{url}'}}"));
        let mut clone = record_with_fields("");
        (clone.origin, clone.progress.origin_snapshot) =
            (own.spec.archive.clone().zip(Some("old".into())), Some("s".into()));
        for record in [own, clone] {
            let task = with_manifests(&record, |manifests| {
                manifests.destroy_archive_task().or(manifests.release_source_snapshot_task())
            })
            .unwrap();
            assert_eq!(task["spec"]["serviceAccountName"], account);
            assert_eq!(task["spec"]["automountServiceAccountToken"], false);
            let objects = with_manifests(&record, |manifests| manifests.supporting_objects());
            let object = objects.iter().find(|object| object["kind"] == "ServiceAccount").unwrap();
            assert_eq!(object["metadata"]["ownerReferences"].is_null(), !account.is_null());
        }
    }
}

#[test]
fn the_image_check_task_lists_all_formats() {
    assert!(
        with_manifests(&record_with_fields(""), |manifests| manifests.image_check_task())
            .to_string()
            .contains("formats --all")
    );
}
