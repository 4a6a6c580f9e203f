//! CUBIC congestion control with a minimum window. In a data centre, packet loss seldom means that the link is
//! saturated.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};

/// The number of packets that QUIC may receive before it must acknowledge them. Usually the acknowledgement is sent
/// earlier, together with a response.
pub(crate) const MAX_UNACKED_PACKETS: u32 = 14;
/// The minimum congestion window. It is larger than `MAX_UNACKED_PACKETS` packets of the largest size. A smaller window
/// could fill before the receiver has to acknowledge, so the sender would wait for a delayed acknowledgement each time.
const MIN_WINDOW_BYTES: u64 = 256 << 10;

pub(crate) struct MinWindowCubicFactory;

impl ControllerFactory for MinWindowCubicFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(MinWindowCubic { cubic: Cubic::new(Arc::new(CubicConfig::default()), now, mtu) })
    }
}

#[derive(Clone)]
struct MinWindowCubic {
    cubic: Cubic,
}

impl Controller for MinWindowCubic {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().max(MIN_WINDOW_BYTES)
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
