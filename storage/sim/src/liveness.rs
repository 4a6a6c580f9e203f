//! Checks that every commit and every repair finishes in bounded time while a write quorum is up and has disk space.
//!
//! The check follows the random faults. It restarts nothing that is running, because a restart would hide a process that
//! is stuck. As many hosts as the volume can spare may stay away, links stay slow, and the workload continues.

use redoubt_page::Lsn;
use redoubt_protocol::Address;

use crate::metadata_store::StoreFaults;
use crate::world::World;

/// The longest time that a commit may take once the segments of a write quorum have caught up.
const COMMIT_DEADLINE_US: u64 = 300_000;
/// The time within which the volume must be open and the repairs complete, apart from the time for pages to cross links.
const REPAIR_DEADLINE_US: u64 = 6_000_000;
/// How long commits are checked at least, if logs are small. The smallest log lasts about half as long.
const SMALL_LOG_CHECK_US: u64 = 700_000;
const STEP_US: u64 = 5_000;

impl World {
    /// Stops the faults, and checks that commits and repairs finish in time.
    pub(crate) fn check_liveness(&mut self) {
        if self.is_beyond_promise {
            return;
        }
        self.trace_major_event(&"world", format_args!("keeps a write quorum up"));
        let away = self.keep_write_quorum_up();
        // A repair may need a second transfer, and a message has two pages.
        let deadline_us = self.now_us + REPAIR_DEADLINE_US + self.page_count() * self.network.page_message_us;
        let min_end_us = self.now_us + if self.fault_plan.has_small_logs { SMALL_LOG_CHECK_US } else { 0 };
        let mut commit: Option<(Lsn, u64)> = None;
        let mut commit_count = 0;
        let mut tails = None;
        while !self.is_beyond_promise {
            let is_repaired = tails.as_deref().is_some_and(|tails| self.are_repairs_complete(&away, tails));
            if is_repaired && commit_count >= 3 && self.now_us >= min_end_us {
                self.coverage.count_event("liveness checked");
                break;
            }
            let what = if is_repaired || tails.is_none() {
                "commits do not resume"
            } else {
                "a repair does not end"
            };
            assert!(
                self.now_us < deadline_us,
                "{what} without hosts {away:?}: {}",
                self.describe_lagging_segments()
            );
            self.run_until(self.now_us + STEP_US);
            let Some(writer) = self.computes.last().filter(|c| c.is_alive).and_then(|c| c.writer.as_ref())
            else {
                commit = None;
                continue;
            };
            let (lsn, began_us) = *commit.get_or_insert((writer.next_lsn(), self.now_us));
            if writer.vdl() >= lsn {
                commit = None;
                commit_count += 1;
                let groups = (0..self.config.group_count).map(redoubt_page::PgId::new);
                tails.get_or_insert_with(|| Vec::from_iter(groups.filter_map(|pg| writer.pg_tail(pg))));
            }
            assert!(
                commit_count < 3 || self.now_us - began_us <= COMMIT_DEADLINE_US,
                "a commit waits although a write quorum is up, without hosts {away:?}: {}",
                self.describe_lagging_segments()
            );
            // A damaged host may turn out to be unable to start.
            self.is_beyond_promise |= self.absent_node_count() > self.max_damaged_hosts();
        }
        away.into_iter().for_each(|host| self.host_states[host].is_dead = false);
    }

    /// Ends all faults, except that some hosts stay away. Returns those.
    fn keep_write_quorum_up(&mut self) -> Vec<usize> {
        self.is_in_fault_free_phase = true;
        self.network.stop_faults();
        self.metadata.store.faults = StoreFaults::default();
        let hosts = 0..self.host_states.len();
        let is_hurt = |host: &usize| {
            self.is_damaged_or_wiped(*host)
                || self.has_unfilled_segment(*host)
                || self.host_states[*host].has_wrong_bit
        };
        let (hurt, mut sound): (Vec<usize>, Vec<usize>) = hosts.clone().partition(is_hurt);
        let node_count = |world: &World, host: usize| world.host_states[host].host.nodes.len();
        let mut missing_count: usize = hurt.iter().map(|host| node_count(self, *host)).sum();
        let mut away = Vec::new();
        while !sound.is_empty() && self.fault_rng.chance_permille(700) {
            let host = sound.swap_remove(self.fault_rng.next_below(sound.len()));
            missing_count += node_count(self, host);
            if missing_count <= self.max_damaged_hosts() {
                self.kill_and_disconnect_host(host);
                self.host_states[host].is_dead = true;
                away.push(host);
            }
        }
        for host in hosts {
            self.host_states[host].flush_slowdown_factor = 1;
            self.host_states[host].is_paused = false;
            self.free_disk_space(host);
            self.start_host(host);
            self.run_host(host);
        }
        away
    }

    fn absent_node_count(&self) -> usize {
        self.host_states.iter().filter(|place| place.is_dead).map(|place| place.host.nodes.len()).sum()
    }

    /// Whether lost segments are replaced, no page is unknown that has a copy, and every segment has reached its group's
    /// entry in `tails`.
    fn are_repairs_complete(&self, away: &[usize], tails: &[Lsn]) -> bool {
        let is_away =
            |address: &Address| self.host_of_segment(*address).is_some_and(|host| away.contains(&host));
        let has_records =
            |address: &Address| self.segment_scl(address.segment) >= Some(tails[address.pg.get() as usize]);
        let has_pages = |host: usize| {
            let place = &self.host_states[host];
            place.is_damaged || !self.lost_pages.is_empty() || place.host.counters().unknown_pages == 0
        };
        self.undamaged_members().iter().all(|address| is_away(address) || has_records(address))
            && (0..self.host_states.len())
                .all(|host| away.contains(&host) || self.is_repaired(host) && has_pages(host))
    }
}
