//! Tests that a volume of many small protection groups grows, commits, fails over and repairs a node. `make many-groups`
//! runs the test with 13,000 groups.

use std::time::{Duration, Instant};

use redoubt_client::{SegmentPlacement, Volume, WriterOptions};
use redoubt_node::ShardOptions;
use redoubt_page::PageId;
use redoubt_protocol::NodeId;

use crate::model::Model;
use crate::nodes::{SEGMENT_PAGES, TestNodes, all_node_ids};
use crate::wiped::{is_caught_up, segment_ids_on_node};

/// Runs one step of the test and prints the resources that it used, summed over all seven members.
fn run_measured_step<T>(name: &str, work: impl FnOnce() -> T) -> T {
    let stat = || {
        let text = std::fs::read_to_string("/proc/self/stat").expect("Linux");
        let field =
            |at| text.split(' ').nth(at).and_then(|field| field.parse::<u64>().ok()).expect("a number");
        ((field(13) + field(14)) * 10, field(23) / 256)
    };
    let (begun, (before_ms, _), done, (after_ms, resident_mb)) = (Instant::now(), stat(), work(), stat());
    println!(
        "{name}: {:.1?}, {} ms of processor, then {resident_mb} MB",
        begun.elapsed(),
        after_ms - before_ms
    );
    done
}

/// Waits until `condition` holds. It polls infrequently, because a status call visits every group.
fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(300), "not in time: {what}");
        std::thread::park_timeout(Duration::from_millis(500));
    }
}

fn commit_to_groups(model: &mut Model, volume: &Volume, groups: impl Iterator<Item = u64>) {
    let last = groups.map(|pg| model.append_text(volume, &[PageId::new(pg * SEGMENT_PAGES)], b"row")).max();
    volume.wait_durable_blocking(last.expect("some")).expect("durable");
    volume.set_read_floor(volume.vdl());
}

fn fail_over(nodes: &TestNodes, model: &mut Model) -> Volume {
    let (receiver, transport) = nodes.connect();
    Volume::verify_layout(&[], &*nodes.metadata, &*transport, &receiver).expect("surveyed");
    let volume =
        Volume::open(WriterOptions::default(), nodes.metadata.clone(), transport, &receiver).expect("opened");
    commit_to_groups(model, &volume, 0..1);
    volume
}

#[test]
fn a_volume_of_many_groups_fails_over_and_is_repaired() {
    let groups: u64 = std::env::var("REDOUBT_GROUPS").map_or(300, |text| text.parse().expect("a number"));
    let chunk_bytes = if groups > 1000 { 16 << 20 } else { 1 << 20 };
    let mut nodes = TestNodes::start_with_options(ShardOptions { chunk_bytes, ..ShardOptions::default() });
    nodes.has_tail_segments = true;
    let (first, mut model) = (nodes.create_volume(), Model::default());
    run_measured_step("2,000 commits, one group", || {
        (0..2000).for_each(|_| commit_to_groups(&mut model, &first, 0..1))
    });
    run_measured_step("growth", || {
        first.ensure_groups_for_pages(PageId::new(groups * SEGMENT_PAGES - 1)).expect("grown")
    });
    let full = SegmentPlacement::read(&*nodes.metadata).expect("read").full_segment_counts;
    assert!(all_node_ids().iter().all(|node| full[node].abs_diff(groups as usize / 2) <= 1), "{full:?}");
    for group in first.status().groups {
        let full = group.segments.iter().filter(|segment| segment.is_full_segment);
        let odd = full.filter(|segment| segment.node.get() % 2 == 1).count();
        assert!(odd.is_multiple_of(3), "only two sets of three nodes have all full segments of a group");
    }
    let even = first.status().groups.into_iter().step_by(2).flat_map(|group| group.segments);
    let share = even.filter(|segment| segment.is_full_segment && segment.node.get() == 1).count() as u64;
    assert!((groups / 6..=groups / 3).contains(&share), "one of two shards would have {share} full segments");
    run_measured_step("a change in every group, until all are idle", || {
        commit_to_groups(&mut model, &first, 0..groups);
        wait_until("groups are quiescent", || first.status().active_group_count < 10);
    });
    run_measured_step("2,000 commits, all groups", || {
        (0..2000).for_each(|_| commit_to_groups(&mut model, &first, 0..1))
    });

    let second = run_measured_step("failover", || fail_over(&nodes, &mut model));
    wait_until("the first writer is fenced", || first.terminal_error().is_some());
    let (lost, names) = (NodeId::new(1), segment_ids_on_node(&second, NodeId::new(1)));
    nodes.kill(lost);
    let third = run_measured_step("failover without a node", || fail_over(&nodes, &mut model));
    run_measured_step("repair of that node", || {
        nodes.start_with_empty_disk(lost);
        let is_replaced =
            || segment_ids_on_node(&third, lost).iter().zip(&names).all(|(new, old)| new != old);
        wait_until("it is whole", || is_replaced() && is_caught_up(&third, lost, third.vdl()));
    });
    all_node_ids().into_iter().for_each(|node| nodes.kill(node));
    run_measured_step("start of four killed nodes, one by one", || {
        (1..=4).for_each(|node| nodes.restart(NodeId::new(node)))
    });
    let fourth = run_measured_step("opening", || fail_over(&nodes, &mut model));
    [3, 4].into_iter().for_each(|node| nodes.kill(NodeId::new(node)));
    let is_down = |segment: &redoubt_client::SegmentStatus| {
        segment.node.get() <= 2 || !segment.view.is_connected_and_current
    };
    wait_until("only the repaired zone is left", || fourth.status().groups[0].segments.iter().all(is_down));
    run_measured_step("reading every group", || model.check_all(&fourth, fourth.vdl()));
}
