//! The writer's lease under one seed: instances stand still and end, messages are late, and clocks differ in rate.

use std::collections::VecDeque;

use redoubt_page::Lsn;
use redoubt_protocol::{LeaseCore, usable_lease_ms};

use crate::readers::ensure;
use crate::rng::Rng;
use crate::run::Wrong;

const LEASE_MS: u64 = 160;
/// Then all is well for as long again.
const FAULTS_MS: u64 = 5000;

#[derive(Default)]
struct Instance {
    /// Of its clock, against the grantor's.
    rate_percent: u64,
    paused_until_ms: u64,
    lease_until_ms: u64,
    is_deposed: bool,
    /// On their way, each with the time at which the heartbeat was sent.
    heartbeats: VecDeque<u64>,
    renewals: VecDeque<u64>,
}

/// Runs a seed.
///
/// # Errors
/// When an instance would answer as the writer after another was appointed, or none does in the end.
#[cfg_attr(not(feature = "planted-bugs"), expect(unused_variables, reason = "planted only"))]
pub fn run_leases(seed: u64, wrong: Wrong) -> Result<(), String> {
    let (mut rng, mut core) = (Rng::new(seed, 0), LeaseCore::new(LEASE_MS));
    #[cfg(feature = "planted-bugs")]
    core.plant(wrong.planted);
    let mut instances: [Instance; 3] = Default::default();
    let mut answered_ms = 0;
    for now_ms in 0..2 * FAULTS_MS {
        let has_faults = now_ms < FAULTS_MS;
        for (id, instance) in (0..).zip(&mut instances) {
            if now_ms == 0 || rng.permille(if instance.is_deposed { 10 } else { has_faults.into() }) {
                core.on_ended(id);
                core.on_joined(id, now_ms);
                *instance = Instance { rate_percent: rng.between(96, 104), ..Instance::default() };
            }
            if has_faults && rng.permille(3) {
                instance.paused_until_ms = now_ms + rng.between(1, 3 * LEASE_MS);
            }
            let own_ms = now_ms * instance.rate_percent / 100;
            if now_ms >= instance.paused_until_ms {
                instance.heartbeats.extend(now_ms.is_multiple_of(LEASE_MS / 8).then_some(own_ms));
                if let Some(sent_ms) = instance.renewals.pop_front_if(|_| rng.permille(300)) {
                    instance.lease_until_ms = sent_ms + usable_lease_ms(LEASE_MS);
                }
            }
            let heard = instance.heartbeats.pop_front_if(|_| rng.permille(300));
            instance.renewals.extend(heard.filter(|_| core.on_heartbeat(id, Lsn::ZERO, now_ms)));
            if own_ms < instance.lease_until_ms {
                ensure(core.holder() == Some(id), "an instance answers that is not the writer")?;
                answered_ms = now_ms;
            }
        }
        if let Some(deposed) = core.poll(now_ms).and_then(|appointment| appointment.deposed) {
            instances[usize::from(deposed)].is_deposed = true;
        }
    }
    ensure(answered_ms + 1 == 2 * FAULTS_MS, "there is no writer in the end")
}
