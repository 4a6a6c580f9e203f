//! The `uuid-ossp` extension: UUIDs of versions 1, 3, 4 and 5 (RFC 4122).

use crate::Extension;
use crate::calls::{random_bytes, scalar};
use crate::definition::ExtensionDefinition;
use md5::{Digest, Md5};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Env};
use sha1::Sha1;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(crate) const EXTENSION: Extension = Extension {
    name: "uuid-ossp",
    version: "1.1",
    comment: "UUID generators",
    trusted: true,
    define_objects,
};

/// The number of microseconds from 1582-10-15, the epoch of version 1 UUIDs, to 2000-01-01.
const UUID_EPOCH_OFFSET_US: i64 = 152_384 * 86_400_000_000;

fn define_objects(x: &mut ExtensionDefinition) {
    x.function("uuid_nil() uuid", scalar!(|| Datum::Uuid([0; 16])));
    x.function("uuid_ns_dns() uuid", scalar!(|| namespace_uuid(0)));
    x.function("uuid_ns_url() uuid", scalar!(|| namespace_uuid(1)));
    x.function("uuid_ns_oid() uuid", scalar!(|| namespace_uuid(2)));
    x.function("uuid_ns_x500() uuid", scalar!(|| namespace_uuid(4)));
    x.function("uuid_generate_v1() uuid", |ctx, _| Ok(time_based_uuid(ctx.env, process_node_id()?)))
        .volatile();
    x.function("uuid_generate_v1mc() uuid", |ctx, _| Ok(time_based_uuid(ctx.env, random_bytes()?)))
        .volatile();
    x.function(
        "uuid_generate_v3(namespace uuid, name text) uuid",
        scalar!(|space: &Datum, name: &str| name_based_uuid::<Md5>(3, space, name)),
    );
    x.function("uuid_generate_v4() uuid", scalar!(|| uuid_with_version(4, random_bytes()?))).volatile();
    x.function(
        "uuid_generate_v5(namespace uuid, name text) uuid",
        scalar!(|space: &Datum, name: &str| name_based_uuid::<Sha1>(5, space, name)),
    );
}

fn namespace_uuid(number: u128) -> Datum {
    Datum::Uuid((0x6ba7_b810_9dad_11d1_80b4_00c0_4fd4_30c8 + (number << 96)).to_be_bytes())
}

fn uuid_with_version(version: u8, mut bytes: [u8; 16]) -> Datum {
    bytes[6] = (bytes[6] & 0x0f) | (version << 4);
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    Datum::Uuid(bytes)
}

fn name_based_uuid<D: Digest>(version: u8, space: &Datum, name: &str) -> PgResult<Datum> {
    let Datum::Uuid(space) = space else { return Err(space.type_mismatch_error("uuid")) };
    let hash = D::new().chain_update(space).chain_update(name).finalize();
    Ok(uuid_with_version(version, std::array::from_fn(|at| hash[at])))
}

/// Returns this process's clock sequence and node ID. They are random, rather than based on a MAC address.
fn process_node_id() -> PgResult<[u8; 8]> {
    static NODE_ID: OnceLock<[u8; 8]> = OnceLock::new();
    match NODE_ID.get() {
        Some(node) => Ok(*node),
        None => random_bytes().map(|node| *NODE_ID.get_or_init(|| node)),
    }
}

fn time_based_uuid(env: &dyn Env, mut node: [u8; 8]) -> Datum {
    /// The next timestamp to use, in units of 100 ns. No two calls get the same value.
    static NEXT_TIMESTAMP: AtomicU64 = AtomicU64::new(0);
    NEXT_TIMESTAMP.fetch_max((env.clock_timestamp_us() + UUID_EPOCH_OFFSET_US).unsigned_abs() * 10, Relaxed);
    let tick = NEXT_TIMESTAMP.fetch_add(1, Relaxed);
    let time = (tick << 32) | ((tick >> 16) & 0xffff_0000) | (tick >> 48);
    // Set the multicast and locally administered bits, so that the node ID cannot be a real MAC address.
    node[2] |= 3;
    uuid_with_version(1, ((u128::from(time) << 64) | u128::from(u64::from_be_bytes(node))).to_be_bytes())
}
