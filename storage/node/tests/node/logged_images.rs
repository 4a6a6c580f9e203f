//! Compressed images from the log, which become a store's images without being decompressed.

use redoubt_crash_sim::CrashSimStorage;
use redoubt_crypto::Cipher;
use redoubt_io::{Storage, block_on};
use redoubt_node::log::compression::BlockCompressor;
use redoubt_node::pages::error::StoreError;
use redoubt_node::pages::staging::{PageUpdate, StagedUpdates};
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_node::pages::transfer::to_checksummed_page;
use redoubt_page::{
    Lsn, MAX_IMAGE_FRAME_BYTES, Op, OpsBuf, Page, PageId, PageKind, PgId, RecordFlags, RecordHeader, apply,
    apply_op, compress_image, decode_record, encode_record,
};

const ID: PageId = PageId::new(4);

/// A page, and the records that have made it.
struct PageHistory {
    page: Page,
    records: Vec<Vec<u8>>,
}

impl PageHistory {
    /// Initialises the page and fills it, as a load does.
    fn loaded() -> Self {
        let mut history = Self { page: Page::never_written(ID), records: Vec::new() };
        history.log(Op::Initialise { kind: PageKind::new(1), special: &[] });
        history.load(4000);
        history
    }

    fn load(&mut self, len_bytes: u64) {
        let digits = Vec::from_iter((0..len_bytes).map(|at| b'0' + (at * at * at % 1009 % 10) as u8));
        let mut filled = self.page.clone();
        apply_op(&mut filled, &Op::InsertItem { slot: 0, bytes: &digits, shifts_slots: true })
            .expect("it fits");
        self.log(compress_image(&filled, &mut [0; MAX_IMAGE_FRAME_BYTES]).expect("it shrinks"));
    }

    fn insert(&mut self, len_bytes: usize) {
        self.log(Op::InsertItem { slot: 0, bytes: &vec![b'x'; len_bytes], shifts_slots: true });
    }

    fn log(&mut self, op: Op<'_>) {
        let before = self.page.lsn();
        let header = RecordHeader {
            lsn: before.next(),
            page_id: ID,
            pg: PgId::new(0),
            prev_pg_lsn: before,
            prev_page_lsn: if op == Op::Discard { Lsn::ZERO } else { before },
            prev_volume_lsn: before,
            flags: RecordFlags::CPL,
        };
        let (mut ops, mut record) = (OpsBuf::new(), Vec::new());
        ops.push(&op);
        encode_record(&header, ops.as_bytes(), &mut record);
        apply(&mut self.page, &decode_record(&record).expect("a record")).expect("it applies");
        self.records.push(record);
    }

    fn update(&self) -> Option<PageUpdate> {
        PageUpdate::from_logged_image(ID, Lsn::ZERO, &self.records.concat())
    }
}

/// Stores an update, and reads the page back. It is also read as for a peer, which must give the same.
fn store_and_read(update: PageUpdate, cipher: Option<Cipher>) -> Result<Option<Page>, StoreError> {
    block_on(async {
        let device = CrashSimStorage::new().open_pages("pages").await.expect("a file");
        let store = PageStore::create(device, 1, StoreOptions { cipher, ..StoreOptions::default() }).await?;
        let mut staged = StagedUpdates::default();
        store.stage_updates(&mut staged, &[update]).await?;
        store.commit_staged(staged, &[]).await?;
        let mut sent = to_checksummed_page(&store.read_stored_pages(&[ID], Lsn::ZERO).await?[0]);
        sent.iter_mut().for_each(|page| page.verify_and_clear_checksum(ID).expect("it is sealed"));
        let read = store.read(ID).await;
        assert!(read.as_ref().ok().and_then(Option::as_ref) == sent.as_ref());
        read
    })
}

#[test]
fn the_last_image_is_stored_with_the_later_records_as_its_delta() {
    let mut history = PageHistory::loaded();
    let check = |history: &PageHistory| {
        for cipher in [None, Some(Cipher::random())] {
            let read = store_and_read(history.update().expect("an image"), cipher).expect("undamaged");
            assert!(read.as_ref() == Some(&history.page));
        }
    };
    check(&history);
    history.insert(10);
    check(&history);
    history.insert(2000);
    assert!(history.update().is_none(), "the delta is too long");
    history.load(1000);
    check(&history);
    history.log(Op::Discard);
    assert!(history.update().is_none(), "a discarded page takes no space");
}

#[test]
fn an_image_does_not_hide_a_missing_record() {
    for missing in [0, 2] {
        let mut history = PageHistory::loaded();
        history.insert(10);
        history.insert(10);
        history.records.remove(missing);
        assert!(history.update().is_none(), "record {missing}");
    }
}

#[test]
fn an_image_that_was_damaged_before_it_was_logged_is_never_served() {
    let mut history = PageHistory::loaded();
    let at = history.records[1].len() / 2;
    history.records[1][at] ^= 1;
    let read = store_and_read(history.update().expect("it is not opened"), None);
    assert!(matches!(read, Err(StoreError::Corrupt(ID))));
}

#[test]
fn blocks_of_images_are_not_compressed_again() {
    let mut history = PageHistory::loaded();
    history.insert(1000);
    let mut compressor = BlockCompressor::default();
    assert!(compressor.compress(&history.records[1].repeat(30)).is_none());
    assert!(compressor.compress(&history.records[2].repeat(30)).is_some());
}
