//! Tests of when a writer's records are encoded.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::Cell;
use redoubt_page::{Lsn, PageId, PgId};
use std::sync::LazyLock;

use super::writer_tables::{append, writer};
use crate::message::Message;
use crate::writer::{NewRecord, OutgoingMessage, SendPacing, WriterCore};

std::thread_local! {
    static ENCODED_BATCH_COUNT: Cell<u32> = const { Cell::new(0) };
}

fn collect_messages(mut core: WriterCore) -> Vec<OutgoingMessage> {
    append(&mut core, &[1, 150, 2]);
    append(&mut core, &[160]);
    let mut messages = Vec::new();
    for pg in [0, 1].map(PgId::new) {
        let due = core.due_segments(pg, SendPacing::All, |_| true);
        core.send_next_messages(due, |_, message| messages.push(message));
    }
    messages
}

#[test]
fn a_deferred_batch_is_encoded_once_and_not_by_the_state_machine() {
    let mut deferring = writer();
    deferring.defer_encoding(|batch| {
        Arc::new(LazyLock::new(move || {
            ENCODED_BATCH_COUNT.set(ENCODED_BATCH_COUNT.get() + 1);
            batch.encode()
        }))
    });
    let (deferred, immediate) = (collect_messages(deferring), collect_messages(writer()));
    assert_eq!((deferred.len(), immediate.len(), ENCODED_BATCH_COUNT.get()), (12, 12, 0));
    for (deferred, immediate) in deferred.into_iter().zip(immediate) {
        let (record_bytes, message) = (deferred.record_bytes(), deferred.finish());
        assert_eq!(message, immediate.finish());
        let Message::Append(append) = message else { panic!("not an append: {message:?}") };
        assert_eq!(append.batch.expect("records").bytes().len(), record_bytes);
    }
    assert_eq!(ENCODED_BATCH_COUNT.get(), 2);
}

#[test]
#[should_panic(expected = "cannot be encoded")]
fn an_invalid_record_is_refused_when_it_is_appended() {
    let mut core = writer();
    let budget = core.reserve_append_budget(1, 10).expect("there is room");
    let record = NewRecord { page: PageId::new(1), prev_page_lsn: Lsn::ZERO, ops: &[] };
    core.append(budget, [record].into_iter(), |_, _| {});
}
