//! Simulates balancing page reads over nodes in three zones that become slow or unresponsive and then recover. Each
//! node is modelled as a queue and a latency with jitter.

use std::collections::BTreeSet;

use redoubt_protocol::{NodeId, ReadBalancer, RequestId};

use crate::rng::Rng;
use crate::run::InjectedBugs;

const NEAR_NODE_ROUND_TRIP_US: u64 = 200;
const FAR_NODE_ROUND_TRIP_US: u64 = 1000;
const UNRESPONSIVE_ROUND_TRIP_US: u64 = 1 << 40;
const SERVICE_US_PER_PAGE: u64 = 20;
const READS_PER_PHASE: u64 = 20_000;

struct ReadModel {
    rng: Rng,
    balancer: ReadBalancer,
    now_us: u64,
    request_count: u64,
    busy_until_us: [u64; 3],
    /// The arrival time of each pending response.
    responses: BTreeSet<(u64, RequestId)>,
}

impl ReadModel {
    /// Issues a read of `pages` pages every 100 us on average. Returns the percentage of reads that went to each node,
    /// including probes.
    fn run_reads(&mut self, round_trips_us: [u64; 3], pages: u64) -> [u64; 3] {
        let mut asked = [0; 3];
        for _ in 0..READS_PER_PHASE {
            self.now_us += self.rng.next_interval(100);
            while let Some(&(at_us, request)) =
                self.responses.first().filter(|answer| answer.0 <= self.now_us)
            {
                self.responses.pop_first();
                self.balancer.on_response(request, at_us);
            }
            let (mut nodes, id) = ([0, 1, 2], |node: &usize| NodeId::new(*node as u16));
            nodes.rotate_left(self.rng.next_below(3));
            self.balancer.sort_candidates(&mut nodes, id, self.now_us);
            for node in
                [0].into_iter().chain(self.balancer.choose_probe_target(&nodes, id)).map(|at| nodes[at])
            {
                (self.request_count, asked[node]) = (self.request_count + 1, asked[node] + 1);
                let request = RequestId::new(self.request_count);
                self.balancer.on_request(request, id(&node), pages, self.now_us);
                self.busy_until_us[node] =
                    self.busy_until_us[node].max(self.now_us) + pages * SERVICE_US_PER_PAGE;
                let jitter_us = if self.rng.chance_permille(10) { 3000 } else { self.rng.next_interval(30) };
                self.responses.insert((self.busy_until_us[node] + round_trips_us[node] + jitter_us, request));
            }
        }
        asked.map(|count| count * 100 / READS_PER_PHASE)
    }
}

/// Runs the read balancing simulation for one seed.
///
/// # Errors
/// Describes the first phase in which the first node got too large or too small a share of the reads.
#[cfg_attr(not(feature = "injected-bugs"), expect(unused_variables, reason = "bug only"))]
pub fn run_read_balancing_simulation(seed: u64, bugs: InjectedBugs) -> Result<(), String> {
    let mut zones = ReadModel {
        rng: Rng::new(seed, 0),
        balancer: ReadBalancer::default(),
        now_us: 0,
        request_count: 0,
        busy_until_us: [0; 3],
        responses: BTreeSet::new(),
    };
    #[cfg(feature = "injected-bugs")]
    zones.balancer.inject_bug(bugs.protocol);
    for (phase, trip_us, pages, percent) in [
        ("as far as the others", FAR_NODE_ROUND_TRIP_US, 1, 28..40),
        ("in the own zone", NEAR_NODE_ROUND_TRIP_US, 1, 95..101),
        ("five times slower", 5 * FAR_NODE_ROUND_TRIP_US, 1, 0..2),
        ("recovered", NEAR_NODE_ROUND_TRIP_US, 1, 95..101),
        ("asked for twice what it can serve", NEAR_NODE_ROUND_TRIP_US, 10, 30..52),
        ("relieved", NEAR_NODE_ROUND_TRIP_US, 1, 95..101),
        ("silent", UNRESPONSIVE_ROUND_TRIP_US, 1, 0..2),
    ] {
        let shares = zones.run_reads([trip_us, FAR_NODE_ROUND_TRIP_US, FAR_NODE_ROUND_TRIP_US], pages);
        if !percent.contains(&shares[0]) {
            return Err(format!("the first node is {phase}, and the shares are {shares:?} %"));
        }
    }
    Ok(())
}
