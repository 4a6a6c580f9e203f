use super::*;

/// Builds a healthy cluster with the nodes `n0` to `n5` and `instances` instances, of which `i0` is the writer. Member
/// IDs equal the ordinals. Each comma-separated entry of `deviations` is a prefix of pod names, followed by words that
/// say how those pods differ.
fn observed_state(instances: usize, deviations: &str) -> ObservedState {
    let (mut slots, mut members) = (Vec::new(), Vec::new());
    for (kind, ordinal) in
        (0..6).map(|n| (MemberKind::Node, n)).chain((0..instances).map(|n| (MemberKind::Instance, n)))
    {
        let name = format!("{:.1}{ordinal}", kind.label());
        let mut pod =
            Pod { health: Health::Serving, revision: PodRevision::Current, is_writer: name == "i0" };
        let state = (kind == MemberKind::Node).then_some(NodeState::Active);
        let mut member = Member { kind, id: ordinal as u16, name: Some(name.clone()), state };
        let (mut claim_state, mut has_pod) = (ClaimState::Present, true);
        let own = deviations
            .split(", ")
            .filter_map(|one| one.split_once(' '))
            .filter(|(of, _)| name.starts_with(of));
        for word in own.flat_map(|(_, words)| words.split(' ')) {
            match word {
                "old" => pod.revision = PodRevision::Outdated,
                "other-formats" => pod.revision = PodRevision::IncompatibleFormats,
                "down" => pod.health = Health::Down,
                "behind" => pod.health = Health::Behind,
                "unknown" => pod.health = Health::Unknown,
                "writer" | "reader" => pod.is_writer = word == "writer",
                "gone" => has_pod = false,
                "lost" => claim_state = ClaimState::Lost,
                "deleted" => claim_state = ClaimState::Terminating,
                "unclaimed" => claim_state = ClaimState::Absent,
                "spare" => member.state = Some(NodeState::Spare),
                "active" => member.state = Some(NodeState::Active),
                "then" => {
                    members.push(member.clone());
                    member.id += 10;
                }
                other => panic!("{other}"),
            }
        }
        members.push(member);
        slots.push(PodSlot { name, kind, ordinal, pod: has_pod.then_some(pod), claim_state });
    }
    let instance_replicas =
        slots.iter().filter(|seat| seat.kind == MemberKind::Instance && seat.pod.is_some()).count();
    ObservedState { instance_replicas, slots, members: Some(members) }
}

fn desired_with_readers(readers: usize) -> DesiredState {
    DesiredState { copies: 6, readers, is_restoring: false }
}

/// Checks the decisions for a cluster with two instances. Each row has the cluster's deviations from a healthy state,
/// and the expected replica count and step.
#[track_caller]
fn check_decisions(readers: usize, rows: &[(&str, &str)]) {
    for (deviations, expected) in rows {
        let Decision { instance_replicas, step, .. } =
            decide(desired_with_readers(readers), &observed_state(2, deviations));
        assert_eq!(format!("{instance_replicas} {step:?}").replace('"', ""), *expected, "{deviations}");
    }
}

#[test]
fn an_update_restarts_nodes_then_readers_then_the_writer() {
    check_decisions(
        1,
        &[
            ("n old, i old", "2 Evict(n0)"),
            ("n0 behind, n1 old, i old", "2 Wait(n0 to catch up)"),
            ("n old unknown", "2 Wait(n0 to catch up)"),
            ("n old, i0 reader", "2 Wait(a writer)"),
            ("i old", "2 Evict(i1)"),
            ("i0 old, i1 behind", "2 Wait(i1 to serve)"),
            ("i0 old", "2 SwitchOver(1)"),
            ("i0 old behind", "2 SwitchOver(1)"),
            ("i0 old reader, i1 writer", "2 Evict(i0)"),
            ("", "2 Settled"),
        ],
    );
}

#[test]
fn rollout_of_a_bad_pod_template_stops_at_one_pod_and_can_be_corrected() {
    check_decisions(
        1,
        &[
            ("n0 down, n1 old", "2 Wait(n0 to catch up)"),
            ("n old, n3 down", "2 DeletePod(n3)"),
            ("n old, n3 behind", "2 Evict(n3)"),
            ("n0 gone, n1 gone, n3 old behind", "2 Wait(n0 to catch up)"),
            ("i old down reader", "2 DeletePod(i0)"),
        ],
    );
}

#[test]
fn a_lost_volume_is_replaced_while_the_others_have_a_quorum() {
    check_decisions(
        1,
        &[
            ("n2 lost", "2 DeleteClaim(n2)"),
            ("n2 deleted down", "2 DeletePod(n2)"),
            ("n2 behind then spare", "2 AddNode(12)"),
            ("n2 behind then active", "2 DrainNode(2)"),
            ("n2 spare then active", "2 RemoveNode(2)"),
            ("i1 then", "2 RemoveInstance(1)"),
            ("n lost down", "2 Wait(n0 to catch up)"),
            ("n deleted down", "2 Wait(n0 to catch up)"),
            ("n spare, i reader", "2 Wait(a writer)"),
        ],
    );
}

#[test]
fn scaling_down_never_removes_the_writer() {
    check_decisions(
        0,
        &[
            ("i reader", "2 Wait(a writer)"),
            ("i0 reader, i1 writer", "2 SwitchOver(0)"),
            ("", "1 Wait(i1 to go)"),
            ("i1 gone", "1 DeleteClaim(i1)"),
            ("i1 gone deleted", "1 Wait(i1 to go)"),
            ("i1 gone unclaimed", "1 RemoveInstance(1)"),
        ],
    );
}

#[test]
fn a_writer_without_readers_gets_a_reader_to_switch_over_to_during_an_update() {
    assert_eq!(decide(desired_with_readers(0), &observed_state(1, "i0 old")).instance_replicas, 2);
    check_decisions(0, &[("i0 old", "2 SwitchOver(1)"), ("i0 old reader, i1 writer", "2 Evict(i0)")]);
}

#[test]
fn a_restoring_cluster_runs_only_one_instance() {
    assert_eq!(
        decide(DesiredState { is_restoring: true, ..desired_with_readers(3) }, &ObservedState::default())
            .instance_replicas,
        1
    );
}

#[test]
fn incompatible_formats_stop_instances_and_then_nodes() {
    for (deviations, expected) in [
        ("n other-formats", (true, 0)),
        ("n5 other-formats, i gone", (false, 0)),
        ("n5 other-formats deleted, i gone", (false, 0)),
        ("n other-formats deleted", (true, 2)),
        ("n other-formats deleted, i gone", (true, 0)),
        ("n gone, i gone", (true, 2)),
    ] {
        let decision = decide(desired_with_readers(1), &observed_state(2, deviations));
        assert_eq!((decision.should_run_nodes, decision.instance_replicas), expected, "{deviations}");
    }
}
