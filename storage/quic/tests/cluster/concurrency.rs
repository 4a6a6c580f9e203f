//! Tests of sessions that commit and read at the same time, and so find each other's connections borrowed.

use std::pin::pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use redoubt_client::Volume;
use redoubt_page::{Lsn, PageId};

use crate::model::Model;
use crate::nodes::TestNodes;
use crate::sessions::{check_concurrent_appends, check_interrupted_appends};

/// Runs a test with one thread of each kind in the writer's transport, with a few, and with the most.
fn for_each_machine_size(test: impl Fn(&TestNodes)) {
    for cores in [2, 12, 32] {
        let mut nodes = TestNodes::start();
        nodes.writer_cores = cores;
        test(&nodes);
    }
}

#[test]
fn concurrent_appends_give_the_same_log_as_serial_ones() {
    for_each_machine_size(|nodes| check_concurrent_appends(&nodes.create_volume(), 150));
}

#[test]
fn fencing_during_appends_keeps_every_acknowledged_record() {
    for_each_machine_size(|nodes| check_interrupted_appends(&nodes.create_volume(), || nodes.open_volume()));
}

#[test]
fn a_load_of_many_large_batches_arrives_whole() {
    for_each_machine_size(|nodes| {
        let (volume, mut model) = (nodes.create_volume(), Model::default());
        let pages = Vec::from_iter((0..48).map(PageId::new));
        let last =
            (0..40).map(|round| model.append_text(&volume, &pages, &[round; 5000])).max().expect("some");
        volume.wait_durable_blocking(last).expect("durable");
        model.check_all(&volume, last);
    });
}

/// A waker that reports each call, and blocks its caller until the test drops the other end of `release`.
struct BlockingWaker {
    blocked: Sender<()>,
    release: Mutex<Receiver<()>>,
}

impl Wake for BlockingWaker {
    fn wake(self: Arc<Self>) {
        self.blocked.send(()).expect("the test waits");
        self.release.lock().expect("no panic").recv().expect_err("nothing is sent");
    }
}

/// Commits a record, and calls `check` with its LSN while the receive thread that has delivered its last
/// acknowledgement is blocked.
fn with_blocked_receive_thread(volume: &Volume, model: &mut Model, check: impl FnOnce(&Model, Lsn)) {
    let ((blocked, is_blocked), (_unblock_on_drop, release)) = (channel(), channel());
    let waker = Waker::from(Arc::new(BlockingWaker { blocked, release: release.into() }));
    let lsn = volume.status().next_lsn;
    let mut wait = pin!(volume.wait_durable_without_sending(lsn));
    assert!(wait.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    assert_eq!(model.append_text(volume, &[PageId::new(0)], b"commit"), lsn);
    volume.send_up_to(lsn);
    is_blocked.recv_timeout(Duration::from_secs(60)).expect("the record becomes durable");
    check(model, lsn);
}

#[test]
fn pages_arrive_while_one_receive_thread_is_busy() {
    let nodes = TestNodes::start();
    let volume = nodes.create_volume();
    with_blocked_receive_thread(&volume, &mut Model::default(), |model, lsn| model.check_all(&volume, lsn));
}
