//! CUBIC, with a window that always has room for as many packets as the other end waits for before it acknowledges.
//! Below that every window would end in a wait for the delayed acknowledgement.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};

/// So many packets may go unacknowledged by QUIC. Mostly an answer carries the acknowledgement before that.
pub(crate) const UNACKED_PACKETS: u32 = 14;
const LEAST_WINDOW_PACKETS: u64 = UNACKED_PACKETS as u64 + 2;

pub(crate) struct FlooredCubicFactory;

impl ControllerFactory for FlooredCubicFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(FlooredCubic { cubic: Cubic::new(Arc::new(CubicConfig::default()), now, mtu), mtu })
    }
}

#[derive(Clone)]
struct FlooredCubic {
    cubic: Cubic,
    mtu: u16,
}

impl Controller for FlooredCubic {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().max(LEAST_WINDOW_PACKETS * u64::from(self.mtu))
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
