//! Benchmarks one storage node over QUIC under a synthetic load, with varying numbers of shards.
//!
//! `cargo run --release -p redoubt-quic --example node_load -- [seconds] [shards...]`
//!
//! Each client has its own protection group. It alternates between committing a record and reading some of its pages.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use redoubt_client::{
    MemoryMetadata, NodeMessageReceiver, PendingRecord, Volume, VolumeParameters, WriterOptions,
};
use redoubt_embedded::{RunningShards, ShardsConfig};
use redoubt_io::portable::PortableOptions;
use redoubt_io::{DiskStorage, IoMethod};
use redoubt_node::ShardOptions;
use redoubt_page::{Lsn, Op, OpsBuf, PageId, PageKind};
use redoubt_protocol::{LSN_ALLOCATION_LIMIT, NodeId, VolumeId, Zone};
use redoubt_quic::{AddressDirectory, Identity, MemberName, NodeAddress, NodeServer, QuicTransport, tls};

const NODE: NodeId = NodeId::new(1);
const CLIENT_COUNT: u64 = 8;
const SEGMENT_PAGES: u64 = 1024;
const READS_PER_COMMIT: u64 = 8;

#[derive(Default)]
struct SingleNodeAddress(OnceLock<NodeAddress>);

impl AddressDirectory for SingleNodeAddress {
    fn address(&self, _: NodeId) -> Option<NodeAddress> {
        self.0.get().cloned()
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let numbers: Vec<usize> = std::env::args().skip(1).map(|text| text.parse()).collect::<Result<_, _>>()?;
    let seconds = numbers.first().map_or(5, |seconds| *seconds as u64).max(1);
    println!("shards  commits/s  pages/s");
    for shards in numbers.get(1..).filter(|counts| !counts.is_empty()).unwrap_or(&[1, 2]) {
        let commits = measure_node_load(*shards, Duration::from_secs(seconds))? / seconds;
        println!("{shards:>6} {commits:>10} {:>8}", commits * READS_PER_COMMIT);
    }
    Ok(())
}

fn measure_node_load(executor_count: usize, time: Duration) -> Result<u64, Box<dyn std::error::Error>> {
    let home = tempfile::tempdir()?;
    tls::issue_certificates(home.path(), &[MemberName::Writer, MemberName::Node(NODE)])?;
    let storage = DiskStorage::open(
        home.path(),
        IoMethod::Auto.choose()?.backend,
        PortableOptions::for_shards(executor_count),
    )?;
    let (identity, listening) =
        (Identity::load(home.path(), MemberName::Node(NODE))?, Arc::new(SingleNodeAddress::default()));
    let mut server = NodeServer::new(identity, ([127, 0, 0, 1], 0).into(), &[NODE], listening.clone())?;
    let plan = ShardsConfig {
        nodes: vec![NODE],
        executor_count,
        pins_threads_to_cores: false,
        options: ShardOptions::default(),
    };
    let shards = RunningShards::start(
        &storage,
        &plan,
        |shard| server.add_shard(shard).map_err(std::io::Error::other),
        |_| {},
    )?;
    listening.0.get_or_init(|| server.into_address(shards.placement()));

    let (identity, receiver) = (Identity::load(home.path(), MemberName::Writer)?, NodeMessageReceiver::new());
    let transport = QuicTransport::start(&identity, &[NODE], listening, &receiver)?;
    let shape = VolumeParameters {
        has_tail_segments: false,
        copies: redoubt_protocol::CopyCount::Six,
        volume: VolumeId::new([1; 16]),
        segment_pages: SEGMENT_PAGES,
        lsn_allocation_limit: LSN_ALLOCATION_LIMIT,
        base_lsn: redoubt_page::Lsn::ZERO,
        nodes: vec![(NODE, Zone::new(0))],
    };
    let volume = &Volume::create(
        &shape,
        WriterOptions::default(),
        Arc::new(MemoryMetadata::default()),
        transport.clone(),
        &receiver,
    )?;
    volume.ensure_groups_for_pages(PageId::new(CLIENT_COUNT * SEGMENT_PAGES - 1))?;
    let until = Instant::now() + time;
    let commits = std::thread::scope(|scope| {
        let clients: Vec<_> =
            (0..CLIENT_COUNT).map(|group| scope.spawn(move || run_client(volume, group, until))).collect();
        clients.into_iter().map(|client| client.join().expect("a client ends")).sum()
    });
    transport.stop();
    Ok(commits)
}

fn run_client(volume: &Volume, group: u64, until: Instant) -> u64 {
    let page = |number: u64| PageId::new(group * SEGMENT_PAGES + number % SEGMENT_PAGES);
    let (mut lsns, mut commits) = ([Lsn::ZERO; SEGMENT_PAGES as usize], 0);
    while Instant::now() < until {
        let (lsn, mut ops) = (&mut lsns[(commits % SEGMENT_PAGES) as usize], OpsBuf::new());
        ops.push(&Op::Initialise { kind: PageKind::new(1), special: &[7; 400] });
        let room = volume.reserve(1, ops.len_bytes() as u32).expect("there is room");
        *lsn = volume
            .append(room, &mut [PendingRecord { page: page(commits), prev_page_lsn: *lsn, ops }], |_, _| {})
            .cpl;
        volume.wait_durable_blocking(*lsn).expect("durable");
        let pages: Vec<PageId> = (0..READS_PER_COMMIT).map(|read| page(commits * 37 + read * 101)).collect();
        assert!(volume.read_pages(&pages, *lsn).iter().all(Result::is_ok));
        commits += 1;
    }
    commits
}
