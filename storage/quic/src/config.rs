//! QUIC transport configuration.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn_proto::{AckFrequencyConfig, EndpointConfig, MtuDiscoveryConfig, TransportConfig, VarInt};

use crate::congestion::{MAX_UNACKED_PACKETS, MinWindowCubicFactory};

/// A connection is closed when nothing has been received on it for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The interval of keep-alive packets on an otherwise idle connection. They ensure that a silent connection is a failed
/// one.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The round-trip time assumed until one has been measured. A member that is still starting misses the first packets,
/// and with QUIC's default of 333 ms they would be retransmitted only after one and three seconds.
const INITIAL_RTT: Duration = Duration::from_millis(20);
/// A stream's flow control window. With a larger window, the extra data would only wait in the receiver's memory. A
/// smaller one would leave a fast network idle.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// How many later packets may overtake a packet before it counts as lost. Reordering is common because a writer's
/// threads send concurrently.
const PACKET_REORDER_THRESHOLD: u32 = 16;
/// The largest datagram size that MTU discovery tries. Loopback and jumbo frames support it; on other paths discovery
/// finds a smaller size.
const MAX_DATAGRAM_BYTES: u16 = 16_000;

/// The number of streams per connection.
const STREAMS_PER_CONNECTION: u32 = crate::link::StreamKind::ALL.len() as u32;
/// The maximum delay of an acknowledgement. If the last packet of a burst is lost, it is retransmitted only after this
/// time. Loopback connections lose no packets, so they keep QUIC's default of 25 ms.
const MAX_ACK_DELAY: Duration = Duration::from_millis(2);

/// Returns the transport configuration for a peer. Loopback starts with the largest datagrams, and other paths use MTU
/// discovery.
pub(crate) fn transport_config(other: SocketAddr) -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    let mut mtu = MtuDiscoveryConfig::default();
    mtu.upper_bound(MAX_DATAGRAM_BYTES);
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(MAX_UNACKED_PACKETS.into())
        .reordering_threshold((PACKET_REORDER_THRESHOLD - 1).into());
    acks.max_ack_delay((!other.ip().is_loopback()).then_some(MAX_ACK_DELAY));
    config
        .max_idle_timeout(Some(IDLE_TIMEOUT.try_into().expect("a few seconds can be encoded")))
        .keep_alive_interval(Some(KEEP_ALIVE_INTERVAL))
        .initial_rtt(INITIAL_RTT)
        .max_concurrent_bidi_streams(VarInt::from_u32(STREAMS_PER_CONNECTION))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(STREAMS_PER_CONNECTION * STREAM_WINDOW_BYTES))
        // The send window exceeds the sum of all stream windows, so that records never block reads.
        .send_window(u64::from(2 * STREAMS_PER_CONNECTION * STREAM_WINDOW_BYTES))
        .packet_threshold(PACKET_REORDER_THRESHOLD)
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(Arc::new(MinWindowCubicFactory))
        .datagram_receive_buffer_size(None)
        .mtu_discovery_config(Some(mtu));
    if other.ip().is_loopback() {
        config.initial_mtu(MAX_DATAGRAM_BYTES);
    }
    Arc::new(config)
}

pub(crate) fn endpoint_config() -> EndpointConfig {
    let mut config = EndpointConfig::default();
    config.max_udp_payload_size(MAX_DATAGRAM_BYTES).expect("within what a datagram can be");
    config
}
