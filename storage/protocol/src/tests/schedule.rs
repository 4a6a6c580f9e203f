//! Random schedules with a writer, two groups of six segments, kills, recoveries, zombie writers, and a network that
//! drops, duplicates and reorders messages. Each run checks safety, then heals all faults and checks liveness.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::rng::Rng;
use super::world::World;
use crate::injected_bugs::InjectedBug;
use crate::volume_recovery::RecoveryState;

/// The probability weight of each kind of step. They are drawn per seed, because uniform weights hide bugs.
#[derive(Clone, Copy, Debug)]
struct StepWeights {
    deliver_message: usize,
    lose_message: usize,
    duplicate_message: usize,
    flush_log: usize,
    flush_control: usize,
    append: usize,
    send_from_writer: usize,
    tick: usize,
    gossip: usize,
    kill_node: usize,
    restart_node: usize,
    start_recovery: usize,
    kill_writer: usize,
    read: usize,
    change_network_partitions: usize,
    checkpoint: usize,
    fail_log_flush: usize,
    change_membership: usize,
    kill_and_restart_node: usize,
    delay_message: usize,
    coalesce_log: usize,
}

impl StepWeights {
    fn random(rng: &mut Rng) -> StepWeights {
        let mut between = |low: usize, high: usize| low + rng.random_below(high - low + 1);
        StepWeights {
            deliver_message: between(80, 250),
            lose_message: between(0, 40),
            duplicate_message: between(0, 30),
            flush_log: between(20, 120),
            flush_control: between(10, 80),
            append: between(5, 40),
            send_from_writer: between(10, 60),
            tick: between(5, 30),
            gossip: between(0, 12),
            kill_node: between(0, 4),
            restart_node: between(2, 12),
            start_recovery: between(0, 3),
            kill_writer: between(0, 1),
            read: between(0, 12),
            change_network_partitions: between(0, 10),
            checkpoint: between(0, 5),
            fail_log_flush: between(0, 1),
            change_membership: between(0, 24),
            kill_and_restart_node: between(0, 8),
            delay_message: between(0, 30),
            coalesce_log: between(0, 6),
        }
    }

    fn pick_step(&self, rng: &mut Rng) -> usize {
        let weights = [
            self.deliver_message,
            self.lose_message,
            self.duplicate_message,
            self.flush_log,
            self.flush_control,
            self.append,
            self.send_from_writer,
            self.tick,
            self.gossip,
            self.kill_node,
            self.restart_node,
            self.start_recovery,
            self.kill_writer,
            self.read,
            self.change_network_partitions,
            self.checkpoint,
            self.fail_log_flush,
            self.change_membership,
            self.kill_and_restart_node,
            self.delay_message,
            self.coalesce_log,
        ];
        let mut left = rng.random_below(weights.iter().sum());
        for (at, weight) in weights.iter().enumerate() {
            if left < *weight {
                return at;
            }
            left -= weight;
        }
        unreachable!("the weights add up")
    }
}

fn step(world: &mut World, weights: &StepWeights) {
    let action = weights.pick_step(&mut world.rng);
    let node = world.rng.random_below(world.nodes.len());
    // Usually pick the newest writer, and occasionally one that may be fenced without knowing it.
    let newest = world.writers.len() - 1;
    let writer = if world.rng.percent_chance(70) {
        newest
    } else {
        newest - world.rng.random_below(newest.min(3) + 1)
    };
    let alive = world.writers[writer].is_alive;
    assert!(world.messages_in_flight.len() < 50_000, "the network fills up");
    match action {
        0..=2 if world.messages_in_flight.is_empty() => {}
        0 => {
            for _ in 0..world.messages_in_flight.len().min(4) {
                let at = pick_message(world);
                world.deliver(at, false);
            }
        }
        1 => {
            let at = world.rng.random_below(world.messages_in_flight.len());
            world.messages_in_flight.swap_remove(at);
        }
        2 => {
            let at = world.rng.random_below(world.messages_in_flight.len());
            world.deliver(at, true);
        }
        3 if world.nodes[node].is_slow && world.rng.percent_chance(90) => {}
        3 => {
            let count = 1 + world.rng.random_below(8);
            world.flush(node, count);
            world.serve_requests(node);
        }
        4 => world.flush_control_state(node),
        5 if alive => world.append(writer),
        6 => (0..world.nodes.len()).for_each(|n| world.send_from_writer(writer, n)),
        7 => tick(world),
        8 => {
            world.request_missing_from_peer(node);
            world.serve_requests(node);
        }
        9 => world.kill(node),
        10 => world.restart(node),
        11 => start_recovery(world),
        12 => kill_writer_or_recovery(world, writer),
        13 if alive => world.read_page_from_node(writer, node),
        14 => world.change_network_partitions(writer, node),
        15 => world.checkpoint(node),
        16 if world.rng.percent_chance(10) => world.fail_log_flush(node),
        17 => world.change_membership(),
        18 => {
            world.kill(node);
            world.restart(node);
        }
        19 => delay_message(world),
        20 => world.coalesce_log(node),
        _ => {}
    }
}

/// Picks a message to deliver. Older ones are more likely, so that most arrive nearly in order and some very late.
fn pick_message(world: &mut World) -> usize {
    let count = world.messages_in_flight.len();
    let window = if world.rng.percent_chance(80) { count.min(12) } else { count };
    world.rng.random_below(window)
}

fn tick(world: &mut World) {
    for writer in &mut world.writers {
        writer.core.on_tick();
    }
    for at in 0..world.recoveries.len() {
        if world.recoveries[at].is_alive {
            world.recoveries[at].core.on_tick();
            world.send_recovery_output(at);
        }
    }
    for at in 0..world.nodes.len() {
        world.serve_requests(at);
    }
    let idle = world.rng.percent_chance(20);
    if let Some(writer) = world.writers.last_mut().filter(|_| idle) {
        let vdl = writer.core.vdl();
        if vdl > writer.core.read_floor() {
            writer.core.set_read_floor(vdl);
        }
        writer.core.announce_lsns();
    }
}

/// Delays a message for a long time, or releases a delayed one.
fn delay_message(world: &mut World) {
    if world.delayed_messages.len() > 200
        || (world.rng.percent_chance(40) && !world.delayed_messages.is_empty())
    {
        let at = world.rng.random_below(world.delayed_messages.len());
        let late = world.delayed_messages.swap_remove(at);
        world.messages_in_flight.insert(0, late);
    } else if !world.messages_in_flight.is_empty() {
        let at = world.rng.random_below(world.messages_in_flight.len());
        let message = world.messages_in_flight.remove(at);
        world.delayed_messages.push(message);
    }
}

/// Starts a recovery, usually only if no other is running. Recoveries that always supersede each other would never
/// finish.
fn start_recovery(world: &mut World) {
    let busy = world
        .recoveries
        .iter()
        .any(|o| o.is_alive && !matches!(o.core.state(), RecoveryState::Fenced(_) | RecoveryState::Open));
    if !busy || world.rng.percent_chance(4) {
        world.start_recovery();
    }
}

/// Kills a writer or the newest recovery.
fn kill_writer_or_recovery(world: &mut World, writer: usize) {
    if world.rng.percent_chance(50) {
        world.writers[writer].is_alive = false;
    } else if let Some(opener) = world.recoveries.last_mut() {
        opener.is_alive = false;
    }
}

/// Stops all faults. A recovery must then complete, the new writer's records must be acknowledged, and all segments
/// must converge.
fn heal_all_faults(world: &mut World) {
    world.blocked_network_links.clear();
    let late = core::mem::take(&mut world.delayed_messages);
    world.messages_in_flight.extend(late);
    for writer in &mut world.writers {
        writer.is_alive = false;
    }
    for opener in &mut world.recoveries {
        opener.is_alive = false;
    }
    for at in 0..world.nodes.len() {
        world.restart(at);
    }
    world.start_recovery();
    world.blocked_network_links.clear();
    let last = world.recoveries.len() - 1;
    for round in 0.. {
        assert!(round < 300, "recovery does not finish: {:#?}", world.recoveries[last].core);
        fault_free_round(world, None);
        if *world.recoveries[last].core.state() == RecoveryState::Open {
            break;
        }
    }
    let writer = world.writers.len() - 1;
    for round in 0..60 {
        if round < 8 {
            world.append(writer);
        }
        fault_free_round(world, Some(writer));
    }
    world.ground_truth.check_all_acknowledged(world.epoch);
    world.ground_truth.check_converged(&world.nodes, &world.memberships);
}

fn fault_free_round(world: &mut World, writer: Option<usize>) {
    for node in 0..world.nodes.len() {
        for _ in 0..4 {
            writer.into_iter().for_each(|w| world.send_from_writer(w, node));
        }
        world.request_missing_from_peer(node);
    }
    let mut delivered = 0;
    while !world.messages_in_flight.is_empty() {
        delivered += 1;
        assert!(delivered < 20_000, "messages beget messages without end");
        world.deliver(0, false);
        for node in 0..world.nodes.len() {
            world.flush(node, 100);
            world.flush_control_state(node);
            world.serve_requests(node);
        }
    }
    for writer in &mut world.writers {
        writer.core.on_tick();
    }
    for at in 0..world.recoveries.len() {
        if world.recoveries[at].is_alive {
            world.recoveries[at].core.on_tick();
            world.send_recovery_output(at);
        }
    }
}

struct Outcome {
    acknowledged_records: usize,
    recovery_decisions: usize,
    completed_recoveries: usize,
    served_reads: usize,
    membership_changes: usize,
    page_transfers: usize,
}

fn run(seed: u64, bug: InjectedBug, per_node_checks: bool, steps: usize) -> Outcome {
    let mut world = World::new(seed, bug, per_node_checks);
    let weights = StepWeights::random(&mut world.rng);
    for _ in 0..steps {
        step(&mut world, &weights);
    }
    if std::env::var("REDOUBT_TRACE").is_ok() {
        std::println!(
            "network {} writers {} openers {:?} {weights:?}",
            world.messages_in_flight.len(),
            world.writers.len(),
            world.recoveries.iter().map(|o| o.core.state().clone()).collect::<alloc::vec::Vec<_>>()
        );
    }
    heal_all_faults(&mut world);
    Outcome {
        acknowledged_records: world.ground_truth.acknowledged_count(),
        recovery_decisions: world.ground_truth.decision_count,
        completed_recoveries: world.writers.len(),
        served_reads: world.ground_truth.served_read_count,
        membership_changes: world.membership_change_count,
        page_transfers: world.page_transfer_count,
    }
}

fn seed_count() -> u64 {
    std::env::var("REDOUBT_SEEDS").ok().and_then(|s| s.parse().ok()).unwrap_or(150)
}

#[test]
fn random_event_schedules_lose_no_acknowledged_records() {
    let first = std::env::var("REDOUBT_SEED").ok().and_then(|s| s.parse().ok()).unwrap_or(1);
    let mut total = Outcome {
        acknowledged_records: 0,
        recovery_decisions: 0,
        completed_recoveries: 0,
        served_reads: 0,
        membership_changes: 0,
        page_transfers: 0,
    };
    for seed in first..first + seed_count() {
        std::println!("seed {seed}");
        let outcome = run(seed, InjectedBug::None, true, 6_000);
        total.acknowledged_records += outcome.acknowledged_records;
        total.recovery_decisions += outcome.recovery_decisions;
        total.completed_recoveries += outcome.completed_recoveries;
        total.served_reads += outcome.served_reads;
        total.membership_changes += outcome.membership_changes;
        total.page_transfers += outcome.page_transfers;
    }
    std::println!(
        "{} records acknowledged, {} recoveries decided, {} volumes opened, {} reads served, {} membership steps, {} segments given images",
        total.acknowledged_records,
        total.recovery_decisions,
        total.completed_recoveries,
        total.served_reads,
        total.membership_changes,
        total.page_transfers
    );
    // A schedule that makes no progress proves nothing.
    assert!(
        total.acknowledged_records as u64 > 20 * seed_count() && total.served_reads as u64 > seed_count()
    );
    assert!(total.completed_recoveries as u64 > 2 * seed_count());
    assert!(
        total.membership_changes as u64 > 2 * seed_count() && total.page_transfers as u64 > seed_count() / 10
    );
}

/// The first seed at which an injected bug is detected.
fn first_detecting_seed(bug: InjectedBug, per_node_checks: bool, limit: u64) -> Option<u64> {
    (1..=limit).find(|seed| {
        let attempt = AssertUnwindSafe(|| run(*seed, bug, per_node_checks, 6_000));
        catch_unwind(attempt).is_err()
    })
}

#[test]
fn injected_bugs_are_detected() {
    let table = [
        (InjectedBug::ReadQuorumTreatedAsWriteQuorum, false),
        (InjectedBug::SclSkipsGaps, false),
        (InjectedBug::AckBeforeFlush, false),
        (InjectedBug::RecoveryUsesLowestScl, false),
        (InjectedBug::TruncationHistoriesMerged, false),
        (InjectedBug::EarlierTruncationsDropped, false),
        (InjectedBug::TruncateOnlySeenLsns, false),
        (InjectedBug::LaggingSegmentServesReads, false),
        (InjectedBug::VdlIgnoresCpl, false),
    ];
    let limit = std::env::var("REDOUBT_SEEDS").ok().and_then(|s| s.parse().ok()).unwrap_or(400);
    let mut missed = alloc::vec::Vec::new();
    for (bug, per_node_checks) in table {
        match first_detecting_seed(bug, per_node_checks, limit) {
            Some(seed) => std::println!("{bug:?} noticed at seed {seed}"),
            None => missed.push(bug),
        }
    }
    assert!(missed.is_empty(), "not noticed: {missed:?}");
}
