//! Scripts in which a group permanently loses its write quorum, or nodes join and leave. Hosts 6 to 11 start without
//! segments, and host `n + 6` is in the same zone as host `n`.

use redoubt_node::SLOTS_FILE_NAME;
use redoubt_node::pages::damage::Structure;
use redoubt_page::PgId;
use redoubt_protocol::ChangeStep;

use crate::layout::node_of_host;
use crate::metadata_store::StoreFaults;
use crate::party::Endpoint;
use crate::world::{NODE_COUNT, World};

const INITIAL_HOSTS: usize = NODE_COUNT as usize;
/// The timeout for any event that must happen.
const EVENT_TIMEOUT_US: u64 = 15_000_000;

impl World {
    /// Randomly splits the six hosts into two sets of three. The first set has both hosts of one zone and one host of a
    /// second zone. The other set has both hosts of the third zone (the one with full segments first), followed by the
    /// remaining host.
    fn pick_one_zone_and_extra_host(&mut self) -> ([usize; 3], [usize; 3]) {
        let (zone, step) = (self.fault_rng.next_below(3), 1 + self.fault_rng.next_below(2));
        let (more, intact) = ((zone + step) % 3 + 3 * self.fault_rng.next_below(2), (zone + 2 * step) % 3);
        ([zone, zone + 3, more], [intact, intact + 3, (more + 3) % INITIAL_HOSTS])
    }

    fn run_for_random_duration(&mut self, max_us: u64) {
        let for_us = self.fault_rng.next_between(0, max_us);
        self.run_for_duration(for_us);
    }

    fn expect_eventually(&mut self, what: &str, condition: impl Fn(&World) -> bool) {
        let end_us = self.now_us + EVENT_TIMEOUT_US;
        while !condition(self) {
            assert!(self.now_us < end_us, "{what} does not come about");
            self.run_for_duration(5_000);
        }
    }

    fn partition_hosts(&mut self, id: u64, hosts: &[usize], others: impl IntoIterator<Item = Endpoint>) {
        for other in others {
            hosts
                .iter()
                .for_each(|host| self.network.block_messages_between(id, Endpoint::Host(*host), other, None));
        }
    }

    /// Cuts hosts off from all other hosts. Returns the ID of the network rules that block their traffic.
    fn isolate_hosts(&mut self, hosts: &[usize]) -> u64 {
        let id = self.network.new_block_rule_id();
        self.partition_hosts(
            id,
            hosts,
            (0..self.host_states.len()).filter(|host| !hosts.contains(host)).map(Endpoint::Host),
        );
        id
    }

    /// Abandons a host as an administrator would: adds another host in its zone, and drains the abandoned host of its
    /// segments.
    fn drain_host(&mut self, host: usize) {
        self.trace_major_event(&"operator", format_args!("drains host {host}"));
        self.metadata.node_pool.active_nodes.extend([node_of_host(host + INITIAL_HOSTS)]);
        self.metadata.node_pool.active_nodes.remove(&node_of_host(host).0);
    }

    /// Cuts `hosts` off and runs briefly, so that only the other four hosts have the newly acknowledged records.
    /// Returns the ID of the network's blocking rules, for lifting the partition.
    fn make_hosts_lag(&mut self, hosts: &[usize]) -> u64 {
        let id = self.isolate_hosts(hosts);
        self.partition_hosts(id, hosts, [Endpoint::Compute(self.metadata.epoch)]);
        self.run_for_duration(30_000);
        id
    }

    fn are_drained(&self, hosts: &[usize]) -> bool {
        let is_changing = |pg| {
            self.computes.last().is_some_and(|c| c.membership_core.change_status(PgId::new(pg)).is_some())
        };
        hosts.iter().all(|host| self.segments_on_host(*host).is_empty())
            && !(0..self.config.group_count).any(is_changing)
    }

    /// Kills a host, overwrites the first `bytes` of each file for which there are any, and starts it again.
    fn restart_with_garbled_files(&mut self, host: usize, bytes: impl Fn(&str, usize) -> usize) {
        self.kill_host(host);
        self.host_states[host].is_damaged = true;
        for address in self.segments_on_host(host) {
            self.ground_truth.mark_damaged(address.segment);
        }
        self.audit_around(|world| {
            let host = &world.host_states[host].host;
            for (name, contents) in host.disk().files() {
                host.storage.damage(&name, 0, &vec![0x77; bytes(&name, contents.len())]);
            }
        });
        self.start_host(host);
    }

    pub(super) fn lose_host_for_good(&mut self) {
        let host = self.fault_rng.next_below(INITIAL_HOSTS);
        // The state is in the slots, and in the first block of every chunk.
        self.restart_with_garbled_files(host, |name, len| match name {
            SLOTS_FILE_NAME => len,
            _ if name.starts_with("log/") => redoubt_io::IO_ALIGNMENT,
            _ => 0,
        });
        self.expect_eventually("the host's refusal to start", |world| world.host_states[host].is_dead);
        self.expect_commit(EVENT_TIMEOUT_US);
    }

    pub(super) fn lose_slots(&mut self) {
        let ([zone @ .., _], [away @ .., _]) = self.pick_one_zone_and_extra_host();
        // A start begins a chunk, whose state has the segments.
        zone.into_iter().for_each(|host| self.kill_host_temporarily(host, 5_000, "host killed"));
        self.run_for_duration(100_000);
        self.start_compute();
        self.run_for_random_duration(20_000);
        for host in zone {
            self.restart_with_garbled_files(host, |name, len| if name == SLOTS_FILE_NAME { len } else { 0 });
        }
        self.run_for_duration(100_000);
        self.expect_eventually("the repair", |world| {
            let mut segments = zone.into_iter().flat_map(|host| world.segments_on_host(host));
            segments.all(|address| world.statuses[&address.segment].is_undamaged)
        });
        away.into_iter().for_each(|host| self.kill_host(host));
        self.start_compute();
        self.expect_commit(EVENT_TIMEOUT_US);
    }

    pub(super) fn corrupt_logs(&mut self) {
        let (damaged, _) = self.pick_one_zone_and_extra_host();
        // A writer would confirm the segments itself.
        let apart = self.network.new_block_rule_id();
        self.partition_hosts(
            apart,
            &Vec::from_iter(0..INITIAL_HOSTS),
            [Endpoint::Compute(self.metadata.epoch)],
        );
        for host in damaged {
            self.restart_with_garbled_files(host, |name, _| match name.starts_with("log/") {
                true => 4 * redoubt_io::IO_ALIGNMENT,
                false => 0,
            });
        }
        self.run_for_duration(1_500_000);
        let mut segments = damaged.into_iter().flat_map(|host| self.segments_on_host(host));
        assert!(segments.all(|address| !self.statuses[&address.segment].is_undamaged), "a corrupt log votes");
        self.start_compute();
        self.expect_commit(EVENT_TIMEOUT_US);
    }

    pub(super) fn lose_zone_plus_one_node(&mut self) {
        let (lost, mut left) = self.pick_one_zone_and_extra_host();
        left.rotate_left(self.fault_rng.next_below(3));
        self.metadata.store.faults = StoreFaults::UNRELIABLE;
        // A replacement may be in progress at any step, either of a host that is about to be lost or of one that
        // survives.
        match self.fault_rng.next_below(4) {
            0 => self.wipe_disk(lost[2]),
            1 => self.drain_host(lost[0]),
            2 => self.drain_host(left[2]),
            _ => {}
        }
        self.run_for_random_duration(150_000);
        let lag = self.make_hosts_lag(&left[1..]);
        for host in lost {
            self.wipe_disk(host);
            if self.fault_rng.chance_permille(400) {
                self.host_states[host].is_dead = true;
                self.drain_host(host);
            }
        }
        self.network.unblock(lag);
        self.interrupt_repair(left);
        for _ in 0..self.fault_rng.next_below(3) {
            self.run_for_random_duration(200_000);
            if self.fault_rng.chance_permille(500) {
                self.kill_writer();
            }
            if self.fault_rng.chance_permille(500) {
                // The only host with all acknowledged records comes up late.
                self.kill_host_temporarily(left[0], 250_000, "host killed");
            }
            self.start_compute();
        }
        self.expect_commit(EVENT_TIMEOUT_US);
        self.run_for_duration(50_000);
    }

    /// Runs until one of the writer's membership changes reaches `step`, or for at most half a second.
    fn run_until_change_step(&mut self, step: ChangeStep) {
        for _ in 0..500 {
            let mut changes = (0..self.config.group_count)
                .filter_map(|pg| self.computes.last()?.membership_core.change_status(PgId::new(pg)));
            if changes.any(|change| change.step == step) {
                return;
            }
            self.run_for_duration(1_000);
        }
    }

    /// Randomly injects a fault at one of the most critical steps of a repair, or does nothing.
    fn interrupt_repair(&mut self, [ahead, lagging @ ..]: [usize; 3]) {
        let (id, writer) = (self.network.new_block_rule_id(), self.metadata.epoch);
        match self.fault_rng.next_below(5) {
            // The repair is published, and the next recovery reaches only segments that lack acknowledged records.
            0 => {
                for pg in (0..self.config.group_count).map(PgId::new) {
                    for other in
                        (0..self.host_states.len()).map(Endpoint::Host).chain([Endpoint::Compute(writer)])
                    {
                        lagging.into_iter().chain([ahead]).for_each(|host| {
                            self.network.block_records_and_pages(id, Endpoint::Host(host), other, pg)
                        });
                    }
                }
                self.run_for_duration(400_000);
                self.partition_hosts(id, &[ahead], [Endpoint::Compute(writer.next())]);
                self.start_compute();
            }
            // The writer is deposed while it publishes the repair, and no segment notifies it.
            1 => {
                self.run_until_change_step(ChangeStep::Publishing);
                self.partition_hosts(
                    id,
                    &Vec::from_iter(0..self.host_states.len()),
                    [Endpoint::Compute(writer.next())],
                );
                self.start_compute();
            }
            2 => {
                self.run_until_change_step(ChangeStep::Publishing);
                self.metadata.store.faults.lost_request_permille = 300;
            }
            _ => return,
        }
        self.run_for_duration(250_000);
        self.metadata.store.faults = StoreFaults::UNRELIABLE;
        self.network.unblock(id);
    }

    pub(super) fn run_three_abandoned_nodes_return_script(&mut self) {
        let (away, left) = self.pick_one_zone_and_extra_host();
        let (backup, pool) = (self.metadata.store.backup(), self.metadata.node_pool.clone());
        let apart = self.isolate_hosts(&away);
        let others: Vec<usize> = (0..self.host_states.len()).filter(|host| !away.contains(host)).collect();
        if self.fault_rng.chance_permille(500) {
            // The old writer keeps running, connected to the abandoned hosts.
            self.partition_hosts(apart, &others, [Endpoint::Compute(self.metadata.epoch)]);
            self.partition_hosts(apart, &away, [Endpoint::Compute(self.metadata.epoch.next())]);
            self.start_compute();
        } else {
            self.partition_hosts(apart, &away, [Endpoint::Compute(self.metadata.epoch)]);
        }
        away.into_iter().for_each(|host| self.drain_host(host));
        self.expect_eventually("the repair", |world| world.are_drained(&away));
        self.expect_commit(EVENT_TIMEOUT_US);
        self.run_for_random_duration(100_000);
        if self.fault_rng.chance_permille(750) {
            self.trace_major_event(&"store", format_args!("goes back"));
            self.metadata.store.restore(backup);
            self.metadata.sync_from_store();
            // Provide enough nodes for a second repair, which would start from the wrong three segments.
            self.metadata.node_pool.active_nodes = pool
                .active_nodes
                .into_iter()
                .chain(left.map(|host| node_of_host(host + INITIAL_HOSTS)))
                .collect();
        }
        // The next recovery reaches the abandoned hosts first, and later one survivor as well.
        let (next, hidden) =
            (Endpoint::Compute(self.metadata.epoch.next()), self.network.new_block_rule_id());
        self.partition_hosts(apart, &left[1..], [next]);
        self.partition_hosts(hidden, &left[..1], [next]);
        self.start_compute();
        for id in [hidden, apart] {
            self.run_for_duration(250_000);
            self.network.unblock(id);
        }
        self.expect_commit(EVENT_TIMEOUT_US);
        self.run_for_duration(200_000);
    }

    pub(super) fn depose_writer_during_replacement(&mut self) {
        self.wipe_disk(0);
        self.run_until_change_step(ChangeStep::Creating);
        self.run_for_random_duration(20_000);
        let (hidden, next) =
            (self.network.new_block_rule_id(), Endpoint::Compute(self.metadata.epoch.next()));
        self.partition_hosts(hidden, &Vec::from_iter(0..INITIAL_HOSTS), [next]);
        self.start_compute();
        self.run_for_duration(100_000);
        self.network.unblock(hidden);
        self.expect_commit(EVENT_TIMEOUT_US);
    }

    pub(super) fn run_four_abandoned_nodes_return_script(&mut self) {
        let (away, [fourth, left @ ..]) = self.pick_one_zone_and_extra_host();
        let lag = self.make_hosts_lag(&left);
        self.kill_writer();
        for host in away.into_iter().chain([fourth]) {
            self.kill_host_temporarily(host, 400_000, "host killed");
            self.drain_host(host);
        }
        self.network.unblock(lag);
        self.run_for_duration(400_000);
        self.expect_commit(EVENT_TIMEOUT_US);
    }

    /// Replaces host 0 while it is away and has the only copy of most pages.
    fn replace_absent_last_copy(&mut self) {
        self.change_every_page();
        self.run_for_duration(1_500_000);
        self.is_workload_stopped = true;
        self.run_for_duration(100_000);
        self.kill_and_disconnect_host(0);
        for host in 1..INITIAL_HOSTS {
            self.kill_host_temporarily(host, 10_000, "host killed");
            self.damage_structures(host, |kind| kind == Structure::Leaf, usize::MAX);
        }
        // The successor inherits the loss.
        self.host_states[INITIAL_HOSTS].has_wrong_bit = true;
        self.drain_host(0);
        self.expect_eventually("the replacement", |world| world.are_drained(&[0]));
        self.run_for_duration(100_000);
        assert!(self.unknown_page_count() > 0, "no page is lost");
    }

    fn unknown_page_count(&self) -> u64 {
        self.host_states.iter().map(|place| place.host.counters().unknown_pages).sum()
    }

    /// The host with the last copy returns, and is asked for new segments before it can reach its peers.
    pub(super) fn displace_last_copy(&mut self) {
        self.replace_absent_last_copy();
        let apart = self.isolate_hosts(&[0]);
        self.start_host(0);
        self.metadata.node_pool.active_nodes.extend([node_of_host(0)]);
        self.metadata.node_pool.active_nodes.remove(&node_of_host(INITIAL_HOSTS).0);
        // The new segments may inherit the loss for a while.
        self.host_states[0].has_wrong_bit = true;
        self.run_for_duration(200_000);
        self.network.unblock(apart);
        self.expect_eventually("the replacement", |world| world.are_drained(&[INITIAL_HOSTS]));
        self.expect_eventually("the return of the lost pages", |world| world.unknown_page_count() == 0);
    }

    /// The host with the last copy returns. It must supply the pages, and then remove its own.
    pub(super) fn replace_last_copy(&mut self) {
        self.replace_absent_last_copy();
        self.start_host(0);
        self.expect_eventually("the return of the lost pages", |world| world.unknown_page_count() == 0);
        self.expect_eventually("the removal of the retired pages", |world| {
            world.host_states[0].host.counters().pages_removed >= world.page_count()
        });
    }

    /// Commits must continue on the four running hosts, and the move must end once the others are back.
    pub(super) fn kill_two_hosts_during_move(&mut self) {
        let drained = self.fault_rng.next_below(INITIAL_HOSTS);
        let mut others = Vec::from_iter((0..INITIAL_HOSTS).filter(|host| *host != drained));
        let away = [(); 2].map(|()| others.swap_remove(self.fault_rng.next_below(others.len())));
        self.run_for_duration(100_000);
        let apart = self.isolate_hosts(&[drained + INITIAL_HOSTS]);
        self.drain_host(drained);
        if self.fault_rng.chance_permille(750) {
            let steps = [
                ChangeStep::Creating,
                ChangeStep::Publishing,
                ChangeStep::Installing,
                ChangeStep::CatchingUp,
            ];
            let step = steps[self.fault_rng.next_below(steps.len())];
            self.run_until_change_step(step);
        }
        away.iter().for_each(|host| self.kill_host(*host));
        if self.fault_rng.chance_permille(300) {
            self.kill_writer();
        }
        for _ in 0..4 {
            self.run_for_duration(100_000);
            self.expect_commit(2_000_000);
        }
        away.iter().for_each(|host| self.start_host(*host));
        self.network.unblock(apart);
        self.expect_eventually("the move", |world| world.are_drained(&[drained]));
    }

    pub(super) fn run_spare_takeover_script(&mut self) {
        let (away, _) = self.pick_one_zone_and_extra_host();
        let away = &away[self.fault_rng.next_below(3)..];
        self.metadata.store.faults = StoreFaults::UNRELIABLE;
        self.metadata.node_pool.spares = (INITIAL_HOSTS..2 * INITIAL_HOSTS).map(node_of_host).collect();
        self.metadata.node_pool.replace_after_ms = Some(50);
        away.iter().for_each(|host| self.kill_host(*host));
        self.expect_eventually("the replacement", |world| {
            world.are_drained(away)
                && away
                    .iter()
                    .all(|host| !world.metadata.node_pool.active_nodes.contains_key(&node_of_host(*host).0))
        });
        self.expect_commit(EVENT_TIMEOUT_US);
        // The hosts return with their old segments, and get their share of segments again.
        self.metadata.node_pool.replace_after_ms = None;
        self.metadata.store.faults = StoreFaults::default();
        away.iter().for_each(|host| self.start_host(*host));
        self.metadata.node_pool.active_nodes.extend(away.iter().copied().map(node_of_host));
        self.expect_eventually("the balance", World::are_segments_balanced);
        self.run_for_duration(300_000);
    }

    /// Whether the segments are balanced: within each zone, the active nodes' segment counts differ by at most one.
    pub(crate) fn are_segments_balanced(&self) -> bool {
        let members = || self.metadata.memberships.iter().flat_map(|membership| membership.members());
        let load = |node| members().filter(|member| member.node == node).count();
        let active = &self.metadata.node_pool.active_nodes;
        members().all(|member| active.contains_key(&member.node))
            && self.are_drained(&[])
            && active
                .iter()
                .all(|(a, zone)| active.iter().all(|(b, of)| of != zone || load(*a) <= load(*b) + 1))
    }
}
