//! Injects faults into a running simulation.

use std::collections::BTreeSet;
use std::ops::Range;

use redoubt_crash_sim::Fault as DiskFault;
use redoubt_node::pages::damage::Structure;
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::NodeId;

use crate::disk::SimDisk;
use crate::faults::Fault;
use crate::host::Host;
use crate::party::Endpoint;
use crate::rng::Rng;
use crate::world::{Event, World, ZONE_COUNT};

impl World {
    /// Injects a fault now, and schedules the next fault of the same kind.
    pub(crate) fn inject_fault(&mut self, fault: Fault) {
        if self.is_in_fault_free_phase {
            return;
        }
        if let Some(mean_us) = self.fault_plan.mean_interval_us(fault) {
            let delay_us = self.fault_rng.next_interval(mean_us);
            self.schedule(delay_us, Event::InjectFault(fault));
        }
        let host = self.fault_rng.next_below(self.host_states.len());
        let for_us = self.fault_rng.next_between(20_000, 200_000);
        match fault {
            Fault::Loss | Fault::Duplicate | Fault::Delay => {}
            Fault::Partition => self.partition_network(for_us),
            Fault::OneWay => self.block_one_way(host, for_us),
            Fault::Kill => self.kill_host_temporarily(host, for_us / 4, "host killed"),
            Fault::ZoneLoss => self.lose_zone(for_us),
            Fault::Slow => {
                self.host_states[host].flush_slowdown_factor = self.fault_rng.next_between(5, 60);
                self.trace_major_event(&Endpoint::Host(host), format_args!("is slow"));
                self.schedule(for_us, Event::EndSlowdown { host });
            }
            Fault::Pause => self.pause(host, for_us),
            Fault::FlushError => self.inject_disk_fault(host, DiskFault::Flush),
            Fault::WriteError => self.inject_disk_fault(host, DiskFault::Write),
            Fault::ReadError => self.inject_disk_fault(host, DiskFault::Read),
            Fault::Rot => self.corrupt_sector(host),
            Fault::DiskFull => self.fill_disk(host, for_us),
            Fault::WriterKill => self.kill_writer(),
            Fault::Takeover => self.start_competing_writer(),
            Fault::Wipe => self.wipe_disk_if_tolerable(host),
            Fault::WrongBit => self.flip_bit_if_first(host),
        }
    }

    fn partition_network(&mut self, for_us: u64) {
        let id = self.network.new_block_rule_id();
        let count = 1 + self.fault_rng.next_below((self.host_states.len() / 2).max(1));
        let apart: Vec<usize> =
            (0..count).map(|_| self.fault_rng.next_below(self.host_states.len())).collect();
        self.trace_major_event(&"network", format_args!("hosts {apart:?} are cut off"));
        let parties: Vec<Endpoint> = (0..self.host_states.len())
            .filter(|host| !apart.contains(host))
            .map(Endpoint::Host)
            .chain(self.computes.iter().filter(|c| c.is_alive).map(|c| Endpoint::Compute(c.epoch)))
            .collect();
        for host in apart {
            parties.iter().for_each(|other| {
                self.network.block_messages_between(id, Endpoint::Host(host), *other, None)
            });
        }
        self.schedule(for_us, Event::Unblock(id));
    }

    fn block_one_way(&mut self, host: usize, for_us: u64) {
        let id = self.network.new_block_rule_id();
        let computes: Vec<Endpoint> =
            self.computes.iter().filter(|c| c.is_alive).map(|c| Endpoint::Compute(c.epoch)).collect();
        let peer = Endpoint::Host(self.fault_rng.next_below(self.host_states.len()));
        let other =
            self.fault_rng.pick(&computes).copied().filter(|_| self.host_states.len() < 3).unwrap_or(peer);
        let other = if self.fault_rng.chance_permille(700) {
            computes.last().copied().unwrap_or(other)
        } else {
            other
        };
        let (mut from, mut to) = (Endpoint::Host(host), other);
        if self.fault_rng.chance_permille(500) {
            std::mem::swap(&mut from, &mut to);
        }
        self.trace_major_event(&"network", format_args!("{to} does not hear {from}"));
        self.network.block_one_way(id, from, to, None);
        self.schedule(for_us, Event::Unblock(id));
    }

    /// Randomly cuts a recovering process off from some segments, while the old writer can still reach them and remains
    /// unaware of the recovery. The worst case is to cut it off from the segments with the most records.
    pub(crate) fn partition_recovery(&mut self, epoch: redoubt_page::VolumeEpoch) {
        let is_on = self.fault_plan.strength(Fault::Partition) + self.fault_plan.strength(Fault::OneWay) > 0;
        if self.is_in_fault_free_phase || !is_on || self.fault_rng.chance_permille(300) {
            return;
        }
        let id = self.network.new_block_rule_id();
        let by_progress = self.fault_rng.chance_permille(500);
        let hides = self.fault_rng.chance_permille(700);
        let older = self.computes.iter().rev().find(|c| c.is_alive && c.epoch < epoch).map(|c| c.epoch);
        for (pg, membership) in (0_u32..).map(PgId::new).zip(self.metadata.memberships.clone()) {
            // Group 0 needs promises from a write quorum, and the other groups from a read quorum.
            let most = if pg == PgId::new(0) { 2 } else { 3 };
            let mut order: Vec<_> = membership.members().to_vec();
            for at in (1..order.len()).rev() {
                order.swap(at, self.fault_rng.next_below(at + 1));
            }
            if by_progress {
                let scl = |m: &redoubt_protocol::GroupMember| self.statuses.get(&m.segment).map(|s| s.scl);
                order.sort_by_key(|m| std::cmp::Reverse(scl(m)));
            }
            let count = self.fault_rng.next_below(most + 1);
            for (at, member) in order.iter().enumerate() {
                let host = Endpoint::Host(self.host_of_node(member.node));
                if at < count {
                    self.network.block_messages_between(id, Endpoint::Compute(epoch), host, Some(pg));
                } else if let Some(older) = older.filter(|_| hides) {
                    self.network.block_messages_between(id, Endpoint::Compute(older), host, Some(pg));
                }
            }
        }
        self.trace_major_event(&"network", format_args!("writer e{epoch} reaches a part of the segments"));
        let for_us = self.fault_rng.next_between(20_000, 300_000);
        self.schedule(for_us, Event::Unblock(id));
    }

    pub(crate) fn kill_host_temporarily(&mut self, host: usize, away_us: u64, why: &'static str) {
        if !self.host_states[host].host.is_up() {
            return;
        }
        self.coverage.count_event(why);
        self.trace_major_event(&Endpoint::Host(host), format_args!("is killed"));
        self.kill_host(host);
        self.schedule(away_us, Event::StartHost { host });
    }

    fn lose_zone(&mut self, for_us: u64) {
        let zone = self.fault_rng.next_below(usize::from(ZONE_COUNT)) as u16;
        let is_in = |nodes: &[NodeId]| nodes.iter().any(|n| n.get() % ZONE_COUNT == zone);
        let hosts: Vec<usize> =
            (0..self.host_states.len()).filter(|host| is_in(&self.host_states[*host].host.nodes)).collect();
        if hosts.len() == self.host_states.len() && hosts.len() > 1 {
            return;
        }
        self.coverage.count_event("zone lost");
        for host in hosts {
            self.kill_host_temporarily(host, for_us, "host killed with its zone");
        }
    }

    fn pause(&mut self, host: usize, for_us: u64) {
        if !self.host_states[host].host.is_running() || self.host_states[host].is_paused {
            return;
        }
        self.coverage.count_event("host paused");
        self.trace_major_event(&Endpoint::Host(host), format_args!("is paused"));
        self.host_states[host].is_paused = true;
        self.schedule(for_us, Event::Resume { host });
    }

    fn inject_disk_fault(&mut self, host: usize, fault: DiskFault) {
        let files = self.host_states[host].host.disk().files();
        // The target should be the log being written, but the last changed file is not known, so choose any non-empty
        // file.
        let used: Vec<&String> =
            files.iter().filter(|(_, b)| b.iter().any(|b| *b != 0)).map(|(n, _)| n).collect();
        let Some(name) = self.fault_rng.pick(&used) else { return };
        self.trace_major_event(&Endpoint::Host(host), format_args!("will fail its next {fault:?} of {name}"));
        self.host_states[host].host.storage.inject_fault(name, fault);
    }

    /// Returns the maximum number of single-node hosts whose disks may be damaged in one run. The volume must keep
    /// working with that many damaged hosts.
    pub(crate) fn max_damaged_hosts(&self) -> usize {
        (self.fault_plan.copy_count.count() - 1) / 2
    }

    /// Returns the number of hosts that are damaged, or were wiped and have not got their new segments yet.
    fn damaged_host_count(&self) -> usize {
        (0..self.host_states.len()).filter(|host| self.is_damaged_or_wiped(*host)).count()
    }

    pub(crate) fn is_damaged_or_wiped(&self, host: usize) -> bool {
        self.host_states[host].is_damaged || !self.is_repaired(host)
    }

    /// Notes whether damage to one more host exceeds what the volume promises to survive. A host that is still being
    /// filled counts as damaged.
    fn check_promise_before_damaging(&mut self, host: usize) {
        let is_hurt = |other: &usize| {
            *other == host || self.is_damaged_or_wiped(*other) || self.has_unfilled_segment(*other)
        };
        let is_alone = self.host_states[host].host.nodes.len() == 1;
        if is_alone && (0..self.host_states.len()).filter(is_hurt).count() > self.max_damaged_hosts() {
            self.coverage.count_event("host damaged during a refill");
            self.is_beyond_promise = true;
        }
    }

    /// Whether a host has a new segment that has not caught up yet. A repair makes such segments members in one step,
    /// while they are still empty.
    pub(crate) fn has_unfilled_segment(&self, host: usize) -> bool {
        let nodes = &self.host_states[host].host.nodes;
        let members = self.metadata.memberships.iter().flat_map(|membership| membership.members());
        members
            .filter(|member| nodes.contains(&member.node) && member.join_lsn > Lsn::ZERO)
            .any(|member| !self.statuses.get(&member.segment).is_some_and(|status| status.has_caught_up_once))
    }

    /// Whether all segments that a host lost in a wipe have been replaced. True if it was never wiped.
    pub(crate) fn is_repaired(&self, host: usize) -> bool {
        let place = &self.host_states[host];
        if !place.was_wiped {
            return true;
        }
        let on_new_disk = place.host.requested_segments();
        let is_settled =
            |pg: PgId| self.metadata.memberships[pg.get() as usize].quorum_alternatives().len() == 1;
        self.segments_on_host(host).iter().all(|a| on_new_disk.contains(&a.segment) && is_settled(a.pg))
    }

    fn corrupt_sector(&mut self, host: usize) {
        let is_alone = self.host_states[host].host.nodes.len() == 1;
        let is_new = !self.host_states[host].is_damaged;
        if is_alone
            && is_new
            && (self.damaged_host_count() >= self.max_damaged_hosts() || !self.is_repaired(host))
        {
            return;
        }
        // Nodes that share a disk store their copies next to each other. Corrupt at most two sectors, so that four
        // copies stay intact.
        if !is_alone && self.corruption_count() >= self.max_damaged_hosts() as u64 {
            return;
        }
        let files = self.host_states[host].host.disk().files();
        let Some((name, bytes)) = self.fault_rng.pick(&files) else { return };
        let sectors = bytes.len() / 512;
        let is_used = |sector: usize| bytes[sector * 512..][..512].iter().any(|b| *b != 0);
        let Some(sector) =
            (0..200).map(|_| self.fault_rng.next_below(sectors.max(1))).find(|s| *s < sectors && is_used(*s))
        else {
            return;
        };
        let mut noise = Rng::new(self.fault_rng.next(), 9);
        let rotten: Vec<u8> = (0..64).map(|_| noise.next() as u8).collect();
        let offset = (sector * 512 + self.fault_rng.next_below(448)) as u64;
        self.check_promise_before_damaging(host);
        self.audit_around(|world| world.host_states[host].host.storage.damage(name, offset, &rotten));
        self.host_states[host].is_damaged = true;
        self.coverage.count_event("sector rotted");
        self.trace_major_event(&Endpoint::Host(host), format_args!("rots: {name} at {offset}"));
        let mut segments = self.host_states[host].host.requested_segments();
        segments.extend(self.segments_on_host(host).iter().map(|address| address.segment));
        segments.into_iter().for_each(|segment| self.ground_truth.mark_damaged(segment));
    }

    fn corruption_count(&self) -> u64 {
        self.coverage.event_count("sector rotted") + self.coverage.event_count("bit flipped")
    }

    /// Changes a bit on a host with one node, unless it has a wrong one already. Any number of such hosts may have one.
    /// The stores of a host with several nodes repair only each other, so one of them stays intact.
    fn flip_bit_if_first(&mut self, host: usize) {
        let place = &self.host_states[host];
        let may_flip = match place.host.nodes.len() {
            1 => !place.has_wrong_bit,
            2 => !place.has_wrong_bit && !place.is_damaged,
            _ => self.corruption_count() < self.max_damaged_hosts() as u64,
        };
        if may_flip {
            self.flip_bit(host, None);
            self.is_beyond_promise |= !self.lost_pages.is_empty();
        }
    }

    /// Changes one bit in a structure of a host's page stores. Without a `kind`, every kind is equally likely.
    pub(crate) fn flip_bit(&mut self, host: usize, kind: Option<Structure>) {
        let kinds = BTreeSet::from_iter(self.structures_of_host(host).into_iter().map(|(_, kind, _)| kind));
        let kind = kind.or_else(|| self.fault_rng.pick(&Vec::from_iter(kinds)).copied());
        self.damage_structures(host, |other| Some(other) == kind, 1);
    }

    /// Changes one bit in each of up to `count` structures of a host's page stores.
    pub(crate) fn damage_structures(
        &mut self,
        host: usize,
        is_wanted: impl Fn(Structure) -> bool,
        count: usize,
    ) {
        let mut structures = self.structures_of_host(host);
        structures.retain(|(_, kind, _)| is_wanted(*kind));
        self.assert_no_last_copy_deleted();
        for _ in 0..count.min(structures.len()) {
            let (name, kind, bytes) = structures.swap_remove(self.fault_rng.next_below(structures.len()));
            let offset = bytes.start + self.fault_rng.next() % (bytes.end - bytes.start);
            let storage = &self.host_states[host].host.storage;
            let byte = storage.durable_contents(&name).expect("it was just read")[offset as usize];
            storage.damage(&name, offset, &[byte ^ 1 << self.fault_rng.next_below(8)]);
            self.host_states[host].has_wrong_bit = true;
            self.coverage.count_event("bit flipped");
            self.trace_major_event(
                &Endpoint::Host(host),
                format_args!("has a wrong bit: {kind:?} of {name} at {offset}"),
            );
        }
        self.is_audited = true;
        self.note_lost_pages();
    }

    /// Returns the file, kind and bytes of every durable structure in a host's page stores.
    pub(crate) fn structures_of_host(&self, host: usize) -> Vec<(String, Structure, Range<u64>)> {
        let mut found = Vec::new();
        for (name, store) in self.open_stores(host, &self.host_states[host].host.disk().durable_copy()) {
            let structures = redoubt_io::block_on(store.structures()).expect("a copy has no faults");
            found.extend(structures.into_iter().map(|(kind, bytes)| (name.clone(), kind, bytes)));
        }
        found
    }

    fn fill_disk(&mut self, host: usize, for_us: u64) {
        let storage = &self.host_states[host].host.storage;
        storage.set_capacity_bytes(Some(storage.used_bytes()));
        self.host_states[host].is_disk_full = true;
        self.trace_major_event(&Endpoint::Host(host), format_args!("has no more space"));
        self.schedule(for_us, Event::FreeDiskSpace { host });
    }

    pub(crate) fn free_disk_space(&mut self, host: usize) {
        let place = &mut self.host_states[host];
        if std::mem::take(&mut place.is_disk_full) {
            place.host.storage.set_capacity_bytes(None);
        }
    }

    pub(crate) fn kill_writer(&mut self) {
        let Some(compute) = self.computes.last_mut().filter(|c| c.is_alive) else { return };
        compute.is_alive = false;
        let (epoch, was_open) = (compute.epoch, compute.writer.is_some());
        if was_open {
            self.coverage.count_event("writer killed");
        }
        self.trace_major_event(&Endpoint::Compute(epoch), format_args!("is killed"));
    }

    fn start_competing_writer(&mut self) {
        if self.computes.last().is_some_and(|c| c.is_alive && c.writer.is_some()) {
            self.coverage.count_event("writer overtaken");
        }
        self.start_compute();
    }

    /// Wipes a host's disk, unless too many hosts are damaged already. Its node restarts empty.
    pub(crate) fn wipe_disk_if_tolerable(&mut self, host: usize) {
        let place = &self.host_states[host];
        let may = place.host.nodes.len() == 1 && !place.is_damaged && self.is_repaired(host);
        if may && self.damaged_host_count() < self.max_damaged_hosts() {
            self.check_promise_before_damaging(host);
            self.wipe_disk(host);
        }
    }

    /// Wipes a host's disk, regardless of how many hosts are damaged already. Its node restarts empty.
    pub(crate) fn wipe_disk(&mut self, host: usize) {
        self.coverage.count_event("disk wiped");
        self.trace_major_event(&Endpoint::Host(host), format_args!("loses its disk"));
        self.kill_host(host);
        let (hosts, options) =
            (self.host_states[host].host.nodes_by_host(), self.host_states[host].host.options());
        let disk = SimDisk::new(self.flush_bug);
        disk.inner().pause_flushes();
        self.audit_around(|world| world.host_states[host].host = Host::new(disk, host, hosts, options));
        self.host_states[host].was_wiped = true;
        let away_us = self.fault_rng.next_between(1_000, 50_000);
        self.schedule(away_us, Event::StartHost { host });
    }
}
