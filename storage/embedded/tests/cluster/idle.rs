//! Tests that idle protection groups take no space in the log.

use redoubt_crash_sim::CrashSimStorage;
use redoubt_embedded::{EmbeddedCluster, EmbeddedOptions};
use redoubt_io::{Storage, block_on};
use redoubt_node::{SalvagedShard, SalvagedVolume};
use redoubt_page::{PageId, PgId};
use redoubt_protocol::CopyCount;

use crate::model::{Model, small_options};

/// The number of protection groups in these tests. It is so large that six copies of their segment states would fill
/// more than half a log chunk.
const GROUPS: u64 = 300;

#[test]
fn log_generations_do_not_repeat_the_states_of_idle_groups() {
    for copies in [CopyCount::Six, CopyCount::One] {
        let (storage, mut model) = (CrashSimStorage::new(), Model::default());
        let options = EmbeddedOptions { copies, ..small_options() };
        let (mut volume, mut cluster) =
            EmbeddedCluster::create_on_storage(storage.clone(), options).expect("made");
        for pg in 0..GROUPS {
            volume.set_read_floor(volume.vdl());
            volume
                .wait_durable_blocking(model.append_text(&volume, &[PageId::new(pg * 16)], b"once"))
                .expect("durable");
        }
        for round in 0..2 {
            let recycled = cluster.counters().chunks_recycled;
            while cluster.counters().chunks_recycled < recycled + 10 {
                volume
                    .wait_durable_blocking(model.append_text(&volume, &[PageId::new(1)], &[7; 4000]))
                    .expect("durable");
                volume.set_read_floor(volume.vdl());
                model.prune_old_versions(volume.vdl());
            }
            let last = volume.vdl();
            storage.kill(round);
            drop((volume, cluster));
            let remains = block_on(SalvagedShard::open(storage.clone().into(), None)).expect("read");
            let salvage = block_on(SalvagedVolume::from_shards(&[remains])).expect("a volume");
            assert_eq!(salvage.group_complete_lsn(PgId::new(1)), Some(last), "an idle group lacks nothing");
            drop(salvage);
            (volume, cluster) =
                EmbeddedCluster::open_on_storage(storage.clone(), small_options()).expect("opened");
            assert_eq!((volume.vdl(), volume.status().copies), (last, copies));
            model.check_all(&volume, last);
        }
        cluster.shutdown().expect("a clean end");
        block_on(storage.remove("segments")).expect("there is a checkpoint");
        let error = EmbeddedCluster::open_on_storage(storage, options).err().expect("a refusal").to_string();
        assert!(error.contains("\"segments\" is missing"), "{error}");
    }
}
