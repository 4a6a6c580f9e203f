//! Scripts in which page stores are damaged. All have tail segments, on hosts 3 to 5, and logs that wrap around.

use redoubt_node::pages::damage::Structure;

use crate::party::Endpoint;
use crate::world::World;

const FULL_HOSTS: [usize; 3] = [0, 1, 2];
const TAIL_HOSTS: [usize; 3] = [3, 4, 5];
/// The timeout for any event that must happen.
const EVENT_TIMEOUT_US: u64 = 15_000_000;

impl World {
    /// Runs until every full segment's store has a tree with several leaves.
    fn run_until_stores_have_trees(&mut self) {
        let has_tree = |world: &World, host: usize| {
            world.structures_of_host(host).iter().any(|(_, kind, _)| *kind == Structure::InnerNode)
        };
        while !FULL_HOSTS.into_iter().all(|host| has_tree(self, host)) {
            assert!(self.now_us < EVENT_TIMEOUT_US, "the stores get no trees");
            self.run_for_duration(100_000);
        }
    }

    /// Restarts some hosts, so that nothing hides their damage, and perhaps the writer too.
    fn restart_hosts_and_maybe_writer(&mut self, hosts: &[usize]) {
        hosts.iter().for_each(|host| self.kill_host_temporarily(*host, 10_000, "host killed"));
        if self.fault_rng.chance_permille(500) {
            self.kill_writer();
        }
        self.run_for_duration(30_000);
        self.expect_commit(EVENT_TIMEOUT_US);
        self.run_for_duration(200_000);
    }

    pub(super) fn flip_a_bit_on_every_host(&mut self) {
        self.run_until_stores_have_trees();
        let kind = self.fault_rng.chance_permille(500).then_some(Structure::Leaf);
        FULL_HOSTS.into_iter().for_each(|host| self.flip_bit(host, kind));
        TAIL_HOSTS.into_iter().for_each(|host| self.flip_bit(host, None));
        self.restart_hosts_and_maybe_writer(&[FULL_HOSTS, TAIL_HOSTS].concat());
    }

    pub(super) fn flip_a_bit_in_the_last_copy(&mut self) {
        self.run_until_stores_have_trees();
        let [last, wiped @ ..] = FULL_HOSTS;
        self.flip_bit(last, Some(Structure::Leaf));
        wiped.into_iter().chain([TAIL_HOSTS[1]]).for_each(|host| self.wipe_disk(host));
        self.restart_hosts_and_maybe_writer(&[last]);
    }

    pub(super) fn lose_page_files(&mut self) {
        self.run_until_stores_have_trees();
        let hosts = match self.fault_rng.next_below(3) {
            0 => TAIL_HOSTS.to_vec(),
            1 => FULL_HOSTS[1..].to_vec(),
            _ => vec![FULL_HOSTS[0], TAIL_HOSTS[0], FULL_HOSTS[1]],
        };
        for host in hosts {
            self.kill_host_temporarily(host, 10_000, "host killed");
            self.trace_major_event(&Endpoint::Host(host), format_args!("loses its page file"));
            self.damage_structures(host, |kind| kind == Structure::Superblock, usize::MAX);
        }
        self.restart_hosts_and_maybe_writer(&[]);
    }
}
