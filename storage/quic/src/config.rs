//! How connections behave.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn_proto::{AckFrequencyConfig, EndpointConfig, MtuDiscoveryConfig, TransportConfig, VarInt};

use crate::congestion::{FlooredCubicFactory, UNACKED_PACKETS};

/// A connection on which nothing has come for so long is given up.
const IDLE_LIMIT: Duration = Duration::from_secs(4);
/// Something is sent at least this often, so that silence means failure.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// What a round trip is taken for until one has been measured. A member that is still starting hears none of the first
/// packets: with QUIC's default of 333 ms they would be repeated after one and three seconds.
const FIRST_ROUND_TRIP: Duration = Duration::from_millis(20);
/// What a stream may have under way. More would only wait in the other end's memory; less would keep a fast
/// network idle.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// By so many packets one may be overtaken and not count as lost: a writer's threads send side by side.
const REORDERED_PACKETS: u32 = 16;
/// The largest datagram tried. Loopback and large frames take it; elsewhere the search finds less.
const MAX_DATAGRAM_BYTES: u16 = 16_000;

/// Streams of each connection.
const LANES: u32 = crate::link::Lane::ALL.len() as u32;
/// A lost last packet is sent again only after this time. QUIC's 25 ms stay for loopback, which loses none.
const MAX_ACK_DELAY: Duration = Duration::from_millis(2);

/// The loopback interface takes the largest datagrams; on any other path the MTU is searched for.
pub(crate) fn transport(other: SocketAddr) -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    let mut mtu = MtuDiscoveryConfig::default();
    mtu.upper_bound(MAX_DATAGRAM_BYTES);
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(UNACKED_PACKETS.into()).reordering_threshold((REORDERED_PACKETS - 1).into());
    acks.max_ack_delay((!other.ip().is_loopback()).then_some(MAX_ACK_DELAY));
    config
        .max_idle_timeout(Some(IDLE_LIMIT.try_into().expect("a few seconds can be encoded")))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .initial_rtt(FIRST_ROUND_TRIP)
        .max_concurrent_bidi_streams(VarInt::from_u32(LANES))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(LANES * STREAM_WINDOW_BYTES))
        // More than all streams can have under way, so that records never take the room of reads.
        .send_window(u64::from(2 * LANES * STREAM_WINDOW_BYTES))
        .packet_threshold(REORDERED_PACKETS)
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(Arc::new(FlooredCubicFactory))
        .datagram_receive_buffer_size(None)
        .mtu_discovery_config(Some(mtu));
    if other.ip().is_loopback() {
        config.initial_mtu(MAX_DATAGRAM_BYTES);
    }
    Arc::new(config)
}

pub(crate) fn endpoint() -> EndpointConfig {
    let mut config = EndpointConfig::default();
    config.max_udp_payload_size(MAX_DATAGRAM_BYTES).expect("within what a datagram can be");
    config
}
